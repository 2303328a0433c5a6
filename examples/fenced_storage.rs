//! A store that uses fencing tokens to reject a holder that writes too late.
//!
//! `cargo run -p redlock-examples --example fenced_storage`
//!
//! Two processes lock the same account on three local masters. The first process is paused between
//! its last validity check and its write, for longer than its lease lasts. The second process
//! acquires the lock and writes. Then the first process resumes and also writes, too late. The
//! store has two tables: one checks the fencing token, and the other does not. The exit code is 0
//! only if the first table refused the late write and the second table accepted it.

use std::env;
use std::error::Error;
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
const ACCOUNT: &str = "account:7";

/// Without arguments, runs the demo, which starts this program twice more as the two holders. With
/// arguments, acts as a holder.
fn main() -> Result<()> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let runtime = tokio::runtime::Runtime::new()?;
    match arguments.as_slice() {
        [] => run_demo(),
        [name, store, nodes @ ..] => runtime.block_on(hold(name, Path::new(store), nodes)),
        [_] => Err("no arguments are expected".into()),
    }
}

fn run_demo() -> Result<()> {
    let cluster = LocalCluster::start(3)?;
    let directory = tempfile::tempdir()?;
    let path = directory.path().join("store.sqlite");
    let store = Store::create(&path)?;
    println!(
        "Three masters are up. {ACCOUNT} is kept in two tables, one of which checks fencing tokens.\n"
    );

    let mut first = Holder::start("first", &path, &cluster)?;
    let smaller: i64 = first.read_line()?.parse()?;
    println!("first:  I hold the lock, with token {smaller}. It is valid; I am about to write.");
    first.signal(Signal::STOP)?;
    println!(
        "        (It is stopped: SIGSTOP. A long garbage collection or a frozen host would do the same.)"
    );

    let mut second = Holder::start("second", &path, &cluster)?;
    println!(
        "second: I want the lock, and wait until the lease of the first is over, {TTL:?} at most."
    );
    let larger: i64 = second.read_line()?.parse()?;
    println!("second: I hold the lock, with token {larger}, which is larger.");
    second.send_line("write")?;
    let on_time = second.read_line()?;
    println!("second: I write. {on_time}");
    second.end()?;

    // When the first process resumes, the word "write" is already in its pipe.
    first.send_line("write")?;
    first.signal(Signal::CONT)?;
    println!("        (The first goes on: SIGCONT. It does not know that time has passed.)");
    let late = first.read_line()?;
    println!("first:  I write. {late}");
    first.end()?;

    let checked = store.last_writer("checked")?;
    let unchecked = store.last_writer("unchecked")?;
    println!("\nThe table with the check says that the last write was by the {checked}: right.");
    println!("The table without it says {unchecked}: the second's write is lost.");
    let as_told = smaller < larger && checked == "second" && unchecked == "first";
    if !as_told {
        return Err("That is NOT how it should have gone.".into());
    }
    Ok(())
}

/// Acts as a typical service: acquires the lock, checks its validity, and writes with the fencing
/// token. The demo pauses the process between the check and the write.
async fn hold(name: &str, store: &Path, nodes: &[String]) -> Result<()> {
    let store = Store::open(store)?;
    let redlock = Redlock::connect(nodes).await?;
    let guard = redlock.lock(ACCOUNT).ttl(TTL).await?;
    let token = guard.fence();
    if guard.is_valid() {
        println!("{token}");
        // The demo pauses the process here; in practice a pause can happen anywhere.
        std::io::stdin().read_line(&mut String::new())?;
        println!(
            "{}; {}",
            store.write_checked(name, token)?,
            store.write_unchecked(name)?
        );
    }
    // The lease may have expired by now, which is not an error here.
    let _ = guard.release().await;
    redlock.shutdown().await;
    Ok(())
}

/// The resource that the lock protects: an SQLite database.
struct Store(Connection);

impl Store {
    fn create(path: &Path) -> Result<Self> {
        let store = Self::open(path)?;
        store.0.execute_batch(&format!(
                "CREATE TABLE checked (account TEXT PRIMARY KEY, written_by TEXT, token INTEGER NOT NULL);
                 CREATE TABLE unchecked (account TEXT PRIMARY KEY, written_by TEXT);
                 INSERT INTO checked VALUES ('{ACCOUNT}', 'nobody', 0);
                 INSERT INTO unchecked VALUES ('{ACCOUNT}', 'nobody');",
            ))?;
        Ok(store)
    }

    fn open(path: &Path) -> Result<Self> {
        let connection = Connection::open(path)?;
        connection.busy_timeout(Duration::from_secs(10))?;
        Ok(Self(connection))
    }

    /// Writes with a fencing check. The check and the write are one statement, so that no other
    /// write can come between them. An equal token is accepted, because a holder may write more
    /// than once.
    fn write_checked(&self, name: &str, token: i64) -> Result<&'static str> {
        let sql =
            "UPDATE checked SET written_by = ?1, token = ?2 WHERE account = ?3 AND token <= ?2";
        match self.0.execute(sql, (name, token, ACCOUNT))? {
            1 => Ok("With the check: accepted"),
            _ => Ok("With the check: REFUSED, for a larger token was seen"),
        }
    }

    fn write_unchecked(&self, name: &str) -> Result<&'static str> {
        self.0.execute(
            "UPDATE unchecked SET written_by = ?1 WHERE account = ?2",
            [name, ACCOUNT],
        )?;
        Ok("without: accepted")
    }

    fn last_writer(&self, table: &str) -> Result<String> {
        let sql = format!("SELECT written_by FROM {table} WHERE account = ?1");
        Ok(self.0.query_row(&sql, [ACCOUNT], |row| row.get(0))?)
    }
}

/// A child process that runs [`hold`]. Dropping this value kills the process if it is still
/// running.
struct Holder {
    process: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl Holder {
    fn start(name: &str, store: &Path, cluster: &LocalCluster) -> Result<Self> {
        let mut process = Command::new(env::current_exe()?)
            .arg(name)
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
