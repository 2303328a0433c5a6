//! The present library on nodes that a killed client of an earlier release has used. `scripts/released.sh` runs this
//! program with the builds of `leave.rs` for the first release, the last release and today as its arguments.

use std::collections::BTreeSet;
use std::error::Error;
use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;

use redlock_quorum::testing::{LocalCluster, Reply};
use redlock_quorum::{LeaderState, LockError, LockState, Redlock};

const NODES: usize = 5;
/// The owner label of `leave.rs`.
const OWNER: &str = "the one before";
/// On a busy machine, a waiter writes its keys late.
const POLLS_MAX: usize = 30;
const POLL_INTERVAL: Duration = Duration::from_secs(1);

type Result<T> = std::result::Result<T, Box<dyn Error>>;

#[tokio::main]
async fn main() -> Result<()> {
    let [first, last, present] = &std::env::args().skip(1).collect::<Vec<_>>()[..] else {
        return Err(
            "arguments: the clients of the first release, the last release and today".into(),
        );
    };
    // The tokens of the first release have no timestamp, which tells ours from application data.
    take_over(first, "another program").await?;
    take_over(last, OWNER).await?;
    println!(
        "released: the locks, tokens and records of the first and the last release are understood"
    );
    let keys = compare_keys(last, present)?;
    println!("released: both versions write the keys {keys:?}");
    Ok(())
}

/// A running `leave.rs`, which is killed when this value is dropped.
struct Client {
    process: Child,
    node_ids: String,
    fencing_token: u64,
}

impl Client {
    fn start(program: &str, cluster: &LocalCluster) -> Result<Self> {
        let mut command = Command::new(program);
        let mut process = command
            .args(cluster.urls())
            .stdout(Stdio::piped())
            .spawn()?;
        let mut line = String::new();
        let output = process.stdout.take().ok_or("it has an output")?;
        BufReader::new(output).read_line(&mut line)?;
        let (ids, token) = line
            .trim_end()
            .split_once(' ')
            .ok_or("the client has failed")?;
        Ok(Self {
            process,
            node_ids: ids.to_owned(),
            fencing_token: token.parse()?,
        })
    }

    fn kill(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.kill();
    }
}

async fn take_over(program: &str, shown_owner: &str) -> Result<()> {
    let cluster = LocalCluster::start(NODES)?;
    let mut earlier = Client::start(program, &cluster)?;
    earlier.kill();
    let redlock = Redlock::connect(cluster.urls()).await?;
    recognize_locks(&redlock, shown_owner).await?;
    let token = redlock.mutex("left")?.lock().await?.fencing_token();
    if token.get() <= earlier.fencing_token {
        return Err(format!(
            "the token {token} is not larger than {}",
            earlier.fencing_token
        )
        .into());
    }
    let nodes = redlock.nodes();
    let ids: Vec<&str> = nodes
        .iter()
        .map(|node| node.id().unwrap_or("none"))
        .collect();
    if ids.join(",") != earlier.node_ids {
        return Err(format!("the nodes' ids were {}, and are {ids:?}", earlier.node_ids).into());
    }
    redlock.shutdown().await;
    Ok(())
}

async fn recognize_locks(redlock: &Redlock, shown_owner: &str) -> Result<()> {
    let mutex = redlock.inspect("left").await?.state();
    let index = redlock.inspect("left index").await?.state();
    let slots = redlock.inspect_semaphore("left exports", 2).await?;
    let permits = slots
        .iter()
        .filter(|slot| matches!(slot.state(), LockState::Held(_)));
    let leader = redlock.election("left scheduler")?.leader().await;
    let taken = redlock.mutex("left")?.try_lock().await;
    let are_known = [
        matches!(mutex, LockState::Held(holder) if holder.owner() == shown_owner
            && holder.token().is_some_and(|token| token.starts_with(OWNER))),
        matches!(index, LockState::HeldByReaders(readers) if readers.len() == 1),
        permits.count() == 2,
        matches!(leader, LeaderState::Leads(leader) if leader.value() == "10.0.0.7:80"),
        matches!(taken, Err(LockError::Contended { .. })),
    ];
    if are_known != [true; 5] {
        return Err(format!(
            "mutex, reader, permit, leader, and that the mutex is taken: {are_known:?}"
        )
        .into());
    }
    Ok(())
}

/// Checks that the present client writes each key that the released one writes, and returns those keys. Contention does not
/// show every renamed key: with two sets of fencing tokens, for example, the clocks still keep the tokens in order.
fn compare_keys(released: &str, present: &str) -> Result<BTreeSet<String>> {
    let cluster = LocalCluster::start(NODES)?;
    let client = Client::start(released, &cluster)?;
    let expected = keys(&cluster)?;
    drop(client);
    let cluster = LocalCluster::start(NODES)?;
    let _client = Client::start(present, &cluster)?;
    let mut missing = expected.clone();
    for _ in 0..POLLS_MAX {
        missing = &missing - &keys(&cluster)?;
        if missing.is_empty() {
            return Ok(expected);
        }
        thread::sleep(POLL_INTERVAL);
    }
    Err(format!("the present client does not write the keys {missing:?}").into())
}

/// The keys of all nodes, with `PORT` for a node's own port.
fn keys(cluster: &LocalCluster) -> Result<BTreeSet<String>> {
    let mut keys = BTreeSet::new();
    for node in 0..NODES {
        let port = cluster.port(node).to_string();
        let Reply::Array(names) = cluster.command(node, &["KEYS", "*"])? else {
            return Err("a node has refused KEYS".into());
        };
        let names = names.iter().filter_map(Reply::text);
        keys.extend(names.map(|key| key.replace(&port, "PORT")));
    }
    Ok(keys)
}
