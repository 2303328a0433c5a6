//! The shop's database, which all instances share, and the check of its invariants.

use std::env;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use rusqlite::{Connection, OptionalExtension as _, Transaction, TransactionBehavior};

/// How long to wait for an instance that was paused within a transaction.
const BUSY_TIMEOUT: Duration = Duration::from_secs(60);
const BREACHES_SHOWN: usize = 5;

const SCHEMA: &str = "
    PRAGMA synchronous = OFF;
    BEGIN IMMEDIATE;
    CREATE TABLE IF NOT EXISTS stock AS SELECT 100000 AS items, 0 AS fence;
    CREATE TABLE IF NOT EXISTS sales (item INTEGER, instance TEXT);
    CREATE TABLE IF NOT EXISTS mails (edition INTEGER, instance TEXT);
    COMMIT;";

const SOLD_TWICE: &str = "
    SELECT format('item %d was sold %d times: by %s', item, count(*), group_concat(instance, ', then by '))
    FROM (SELECT rowid AS sale, * FROM sales ORDER BY rowid)
    GROUP BY item HAVING count(*) > 1 ORDER BY min(sale)";

/// An edition is the fencing token of its lock, so a mail is late if a larger edition came before.
const SENT_LATE: &str = "
    SELECT format('%s sent %d mails of newsletter %d after another instance had taken the lock',
                  instance, count(*), edition)
    FROM (SELECT *, max(edition) OVER (ORDER BY rowid) AS newest FROM mails)
    WHERE edition < newest GROUP BY edition HAVING count(*) > 1 ORDER BY edition";

pub(crate) struct Books {
    database: Connection,
    /// The name of this instance.
    instance: String,
}

impl Books {
    pub(crate) fn open(path: &str) -> Result<Self> {
        let database = Connection::open(path)?;
        database.busy_timeout(BUSY_TIMEOUT)?;
        database.execute_batch(SCHEMA)?;
        let instance = env::var("REDLOCK_INSTANCE").or_else(|_| env::var("HOSTNAME"));
        let instance = format!("instance {}", instance.unwrap_or_default());
        Ok(Self { database, instance })
    }

    /// Reads the stock without a lock, as for a product page.
    pub(crate) fn stock(&self) -> Result<i64> {
        self.number("SELECT items FROM stock")
    }

    /// Records the fencing token and reads the stock, in one statement. Returns `None` if a later
    /// holder has been there.
    pub(crate) fn stamp_and_read_stock(&self, token: i64) -> Result<Option<i64>> {
        let sql = "UPDATE stock SET fence = ?1 WHERE fence <= ?1 RETURNING items";
        let stock = self.database.query_one(sql, [token], |row| row.get(0));
        Ok(stock.optional()?)
    }

    /// Sells the last item of `stock` items. Returns whether the database accepted the token.
    pub(crate) fn sell(&self, stock: i64, token: Option<i64>) -> Result<bool> {
        let sale = Transaction::new_unchecked(&self.database, TransactionBehavior::Immediate)?;
        let sql = "UPDATE stock SET items = ?1 - 1 WHERE ?2 IS NULL OR fence = ?2";
        if sale.execute(sql, (stock, token))? == 0 {
            return Ok(false);
        }
        sale.execute("INSERT INTO sales VALUES (?1, ?2)", (stock, &self.instance))?;
        sale.commit()?;
        Ok(true)
    }

    /// Stands in for the mail server and its log. It accepts every mail.
    pub(crate) fn record_mail(&self, edition: i64) -> Result<()> {
        let sql = "INSERT INTO mails VALUES (?1, ?2)";
        self.database.execute(sql, (edition, &self.instance))?;
        Ok(())
    }

    /// Prints the first breaches of the invariants. Also fails if the shop has done nothing, because
    /// empty books prove nothing.
    pub(crate) fn check(&self) -> Result<ExitCode> {
        let mut breaches = Vec::<String>::new();
        for query in [SOLD_TWICE, SENT_LATE] {
            for breach in self
                .database
                .prepare(query)?
                .query_map([], |row| row.get(0))?
            {
                breaches.push(breach?);
            }
        }
        for breach in breaches.iter().take(BREACHES_SHOWN) {
            println!("{breach}");
        }
        let sales = self.number("SELECT count(*) FROM sales")?;
        let mails = self.number("SELECT count(*) FROM mails")?;
        match breaches.len() {
            0 => println!("{sales} sales and {mails} mails"),
            count => println!(
                "an invariant was broken {count} times, in {sales} sales and {mails} mails"
            ),
        }
        let is_sound = breaches.is_empty() && sales > 0 && mails > 0;
        Ok(ExitCode::from(u8::from(!is_sound)))
    }

    fn number(&self, query: &str) -> Result<i64> {
        Ok(self.database.query_one(query, [], |row| row.get(0))?)
    }
}
