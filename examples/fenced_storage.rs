//! A store that uses fencing tokens to keep a paused holder from losing an update.
//!
//! `cargo run -p redlock-examples --example fenced_storage`
//!
//! Two processes lock the same account on three local masters, and each withdraws 10 from 100. The
//! first process reads the balance, and is paused for longer than its lease lasts. The second
//! process acquires the lock and reads. Then the first process resumes and writes, and the second
//! writes too.
//!
//! The store has two tables. In one, a read stamps the row with the token; in the other, only a
//! write does. The exit code is 0 only if the first table is correct and the second has lost an
//! update.

use std::env;
use std::error::Error;
use std::fmt;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::Duration;

use redlock_quorum::Redlock;
use redlock_quorum::testing::LocalCluster;
use rusqlite::Connection;
use rustix::process::{Pid, Signal, kill_process};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// The lock's TTL, which is short to keep the demo short. A crashed holder blocks other clients for
/// at most one TTL.
const TTL: Duration = Duration::from_secs(1);
const LOCK: &str = "lock:account:7";

/// Without arguments, runs the demo, which starts this program twice more as the two holders. With
/// arguments, acts as a holder.
fn main() -> Result<()> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let runtime = tokio::runtime::Runtime::new()?;
    match arguments.as_slice() {
        [] => run_demo(),
        [store, nodes @ ..] => runtime.block_on(withdraw(Path::new(store), nodes)),
    }
}

fn run_demo() -> Result<()> {
    let cluster = LocalCluster::start(3)?;
    let directory = tempfile::tempdir()?;
    let path = directory.path().join("store.sqlite");
    let store = Store::create(&path)?;
    println!("Three masters are up. An account of 100 is kept in two tables.\n");

    let mut first = Holder::start(&path, &cluster)?;
    println!("first:  {}", first.read_line()?);
    first.signal(Signal::STOP)?;
    println!("        (It is stopped by SIGSTOP, as by a frozen host. Its lease expires.)");

    let mut second = Holder::start(&path, &cluster)?;
    println!("second: {}", second.read_line()?);

    // When the first process resumes, the word "write" is already in its pipe.
    first.send_line("write")?;
    first.signal(Signal::CONT)?;
    println!("        (The first continues. It does not know that time has passed.)");
    println!("first:  {}", first.read_line()?);
    println!("        {}", first.read_line()?);
    first.end()?;
    second.send_line("write")?;
    println!("second: {}", second.read_line()?);
    println!("        {}", second.read_line()?);
    second.end()?;

    let fenced = store.totals("fenced")?;
    let flawed = store.totals("flawed")?;
    println!("\nWhere reads stamp too: {fenced}.");
    println!("Where only writes stamp: {flawed}.");
    if !fenced.add_up() || flawed.add_up() {
        return Err("That is NOT how it should have gone.".into());
    }
    Ok(())
}

/// Acts as a typical service: acquires the lock, reads the balance, checks the lock, and writes.
/// The demo pauses the process between the check and the write.
async fn withdraw(store: &Path, nodes: &[String]) -> Result<()> {
    let store = Store::open(store)?;
    let redlock = Redlock::connect(nodes).await?;
    let guard = redlock.lock(LOCK).ttl(TTL).await?;
    let token = guard.fence();
    let balance = store.read(token)?;
    let unstamped_balance = store.totals("flawed")?.balance;
    guard.check()?;
    println!("I hold the lock, with token {token}, and have read {balance}.");
    // The demo pauses the process here; in practice a pause can happen anywhere.
    std::io::stdin().read_line(&mut String::new())?;
    let verdict = |is_accepted| if is_accepted { "accepted" } else { "REFUSED" };
    let fenced = verdict(store.write(token, balance - 10)?);
    let flawed = verdict(store.write_flawed(token, unstamped_balance - 10)?);
    println!("I write. Where reads stamp too: {fenced}; where only writes stamp: {flawed}.");
    match guard.finish().await {
        Ok(()) => println!("I finish, and have held the lock throughout."),
        Err(_) => println!("I finish, and learn only now that I have lost the lock."),
    }
    redlock.shutdown().await;
    Ok(())
}

/// The resource that the lock protects: an SQLite database.
struct Store(Connection);

impl Store {
    fn create(path: &Path) -> Result<Self> {
        let store = Self::open(path)?;
        for table in ["fenced", "flawed"] {
            store.0.execute_batch(&format!(
                "CREATE TABLE {table} (balance INTEGER, withdrawals INTEGER, fence INTEGER NOT NULL);
                 INSERT INTO {table} VALUES (100, 0, 0);"
            ))?;
        }
        Ok(store)
    }

    fn open(path: &Path) -> Result<Self> {
        let connection = Connection::open(path)?;
        connection.busy_timeout(Duration::from_secs(10))?;
        Ok(Self(connection))
    }

    /// Reads the balance and stamps the row, in one statement. From then on, the row refuses all
    /// earlier holders. Fails if a later holder has stamped the row.
    fn read(&self, token: i64) -> Result<i64> {
        let sql = "UPDATE fenced SET fence = ?1 WHERE fence <= ?1 RETURNING balance";
        Ok(self.0.query_row(sql, [token], |row| row.get(0))?)
    }

    /// Writes the balance if the stamp is still ours. Returns whether it was.
    fn write(&self, token: i64, balance: i64) -> Result<bool> {
        let sql = "UPDATE fenced SET balance = ?2, withdrawals = withdrawals + 1 WHERE fence = ?1";
        Ok(self.0.execute(sql, [token, balance])? == 1)
    }

    /// Do not copy this: without a stamp at the read, the check comes too late.
    fn write_flawed(&self, token: i64, balance: i64) -> Result<bool> {
        let sql = "UPDATE flawed SET balance = ?2, withdrawals = withdrawals + 1, fence = ?1
                   WHERE fence <= ?1";
        Ok(self.0.execute(sql, [token, balance])? == 1)
    }

    fn totals(&self, table: &str) -> Result<Totals> {
        let sql = format!("SELECT balance, withdrawals FROM {table}");
        let (balance, withdrawals) = self.0.query_row(&sql, [], |row| row.try_into())?;
        Ok(Totals {
            balance,
            withdrawals,
        })
    }
}

/// The balance in a table, and the number of withdrawals that the table has accepted.
struct Totals {
    balance: i64,
    withdrawals: i64,
}

impl Totals {
    fn add_up(&self) -> bool {
        self.balance == 100 - 10 * self.withdrawals
    }
}

impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = if self.add_up() {
            "correct"
        } else {
            "an update is LOST"
        };
        write!(
            f,
            "{} accepted, balance {}: {verdict}",
            self.withdrawals, self.balance
        )
    }
}

/// A child process that runs [`withdraw`]. Dropping this value kills the process if it is still
/// running.
struct Holder {
    process: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl Holder {
    fn start(store: &Path, cluster: &LocalCluster) -> Result<Self> {
        let mut process = Command::new(env::current_exe()?)
            .arg(store)
            .args(cluster.urls())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let input = process.stdin.take().ok_or("it has an input")?;
        let output = BufReader::new(process.stdout.take().ok_or("it has an output")?);
        Ok(Self {
            process,
            input,
            output,
        })
    }

    fn send_line(&mut self, word: &str) -> Result<()> {
        Ok(writeln!(self.input, "{word}")?)
    }

    fn read_line(&mut self) -> Result<String> {
        let mut line = String::new();
        self.output.read_line(&mut line)?;
        if line.is_empty() {
            Err("a holder ended early".into())
        } else {
            Ok(line.trim_end().to_owned())
        }
    }

    fn signal(&self, signal: Signal) -> Result<()> {
        Ok(kill_process(Pid::from_child(&self.process), signal)?)
    }

    fn end(mut self) -> Result<()> {
        let status = self.process.wait()?;
        if status.success() {
            Ok(())
        } else {
            Err(format!("a holder ended with {status}").into())
        }
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        // The process is still running only if the demo failed.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
