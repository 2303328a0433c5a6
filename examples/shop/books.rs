//! The shop's database, which all instances share, and the check of its invariants.

use std::env;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use rusqlite::{Connection, Transaction, TransactionBehavior};

/// How long to wait for an instance that was paused within a transaction.
const BUSY_TIMEOUT: Duration = Duration::from_mins(1);
const BREACHES_SHOWN: usize = 5;

const SCHEMA: &str = "
    PRAGMA synchronous = OFF;
    BEGIN IMMEDIATE;
    CREATE TABLE IF NOT EXISTS stock AS
        SELECT column1 AS product, 1 AS next_item, 0 AS fence FROM (VALUES (1), (2));
    CREATE TABLE IF NOT EXISTS sales (
        product INTEGER, item INTEGER, instance TEXT, at REAL DEFAULT (unixepoch('subsec')));
    CREATE TABLE IF NOT EXISTS mails (term INTEGER, instance TEXT);
    COMMIT;";

const SOLD_TWICE: &str = "
    SELECT format('item %d of product %d was sold %d times: by %s at %s',
                  item, product, count(*), group_concat(instance, ', then by '),
                  strftime('%Y-%m-%dT%H:%M:%fZ', max(at), 'unixepoch'))
    FROM (SELECT rowid AS sale, * FROM sales ORDER BY rowid)
    GROUP BY product, item HAVING count(*) > 1 ORDER BY min(sale)";

/// A term is the fencing token of a leader, so a mail is late if a larger term came before.
const SENT_LATE: &str = "
    SELECT format('%s sent %d mails in term %d after another instance had taken the lock',
                  instance, count(*), term)
    FROM (SELECT *, max(term) OVER (ORDER BY rowid) AS newest FROM mails)
    WHERE term < newest GROUP BY term HAVING count(*) > 1 ORDER BY term";

/// An item that is about to be sold.
pub(crate) struct Item {
    pub(crate) product: i64,
    pub(crate) number: i64,
    /// The fencing token that the database checks. Without one, it accepts the sale.
    pub(crate) token: Option<i64>,
}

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

    pub(crate) fn next_item(&self, product: i64) -> Result<Item> {
        let sql = "SELECT next_item FROM stock WHERE product = ?1";
        let number = self.database.query_one(sql, [product], |row| row.get(0))?;
        Ok(Item {
            product,
            number,
            token: None,
        })
    }

    /// Records a fencing token, unless a later holder has been there.
    pub(crate) fn stamp(&self, product: i64, token: i64) -> Result<()> {
        let sql = "UPDATE stock SET fence = max(fence, ?2) WHERE product = ?1";
        self.database.execute(sql, (product, token))?;
        Ok(())
    }

    /// Sells all items or none. Returns whether the database accepted their tokens.
    pub(crate) fn sell(&self, items: &[Item]) -> Result<bool> {
        let sale = Transaction::new_unchecked(&self.database, TransactionBehavior::Immediate)?;
        for item in items {
            let sql = "UPDATE stock SET next_item = ?2 + 1, fence = coalesce(?3, fence)
                       WHERE product = ?1 AND fence <= coalesce(?3, fence)";
            if sale.execute(sql, (item.product, item.number, item.token))? == 0 {
                return Ok(false);
            }
            let sql = "INSERT INTO sales (product, item, instance) VALUES (?1, ?2, ?3)";
            sale.execute(sql, (item.product, item.number, &self.instance))?;
        }
        sale.commit()?;
        Ok(true)
    }

    /// Stands in for the mail server and its log. It accepts every mail.
    pub(crate) fn record_mail(&self, term: i64) -> Result<()> {
        let sql = "INSERT INTO mails VALUES (?1, ?2)";
        self.database.execute(sql, (term, &self.instance))?;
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
