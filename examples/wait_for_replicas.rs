//! A demonstration that `WAIT` does not make a lock on one master with replicas safe.
//!
//! `cargo run -p redlock-examples --example wait_for_replicas`
//!
//! One master has two replicas. A client locks with `SET NX PX`, and `WAIT` confirms that a replica
//! has the lock. Then the master dies, the replica with the lock becomes unreachable, and the other
//! replica is promoted. A second client tries to lock on the new master, both with redlock-quorum
//! and with `SET NX PX`. The exit code is 0 only if `SET NX PX` gave the lock to the second client
//! as well, and redlock-quorum did not.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use redlock_quorum::Redlock;
use redlock_quorum::testing::LocalCluster;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const MASTER: usize = 0;
const SYNCED: usize = 1;
const BEHIND: usize = 2;
const TRIES: u32 = 1000;

/// How long the demo waits for its local nodes. The default is too short for a busy machine.
const NODE_TIMEOUT: Duration = Duration::from_secs(2);

#[tokio::main]
async fn main() -> Result<()> {
    let nodes = LocalCluster::start(3)?;
    for replica in [SYNCED, BEHIND] {
        nodes.command(
            replica,
            &["REPLICAOF", "127.0.0.1", &nodes.port(MASTER).to_string()],
        )?;
    }
    await_replicas(&nodes)?;
    println!("A master has two replicas. One of them hangs for a moment.\n");
    nodes.pause(BEHIND)?;
    // Otherwise the `SET` would wait in the paused replica's socket, and be applied when the
    // replica resumes.
    nodes.command(MASTER, &["CLIENT", "KILL", "TYPE", "replica"])?;

    let [set, one, both] = send_commands(
        &nodes,
        MASTER,
        [
            "SET lock:job first NX PX 20000",
            "WAIT 1 5000",
            "WAIT 2 500",
        ],
    )?;
    println!("first:  SET lock:job first NX PX 20000   {set}");
    println!("        WAIT 1 5000                      {one}: one replica has the lock");
    println!(
        "        WAIT 2 500                       {both}: to ask for both is to have no lock while one is away"
    );

    nodes.kill(MASTER)?;
    nodes.pause(SYNCED)?;
    nodes.resume(BEHIND)?;
    nodes.command(BEHIND, &["REPLICAOF", "NO", "ONE"])?;
    println!(
        "\nThe master's rack loses power, with the replica that has the lock. The other replica is promoted.\n"
    );

    // Try redlock-quorum first: the key of the plain `SET` would block it.
    let redlock = Redlock::builder()
        .nodes([nodes.url(BEHIND)])
        .node_timeout(NODE_TIMEOUT)
        .connect_timeout(NODE_TIMEOUT)
        .connect()
        .await?;
    let ours = redlock
        .try_lock("lock:job")
        .ttl(Duration::from_secs(20))
        .await;
    let [plain] = send_commands(&nodes, BEHIND, ["SET lock:job second NX PX 20000"])?;
    println!("second: SET lock:job second NX PX 20000  {plain}: both hold the lock");
    let refused = ours.err().ok_or("second: redlock-quorum has the lock")?;
    println!("second: redlock-quorum                   {refused}");
    redlock.shutdown().await;
    if plain != "+OK" {
        return Err("That is NOT how it should have gone.".into());
    }
    Ok(())
}

/// Sends commands over one connection, because `WAIT` only covers the writes of its own connection.
fn send_commands<const N: usize>(
    nodes: &LocalCluster,
    node: usize,
    commands: [&str; N],
) -> Result<[String; N]> {
    let mut connection = BufReader::new(TcpStream::connect(("127.0.0.1", nodes.port(node)))?);
    let mut answers = [const { String::new() }; N];
    for (command, answer) in commands.iter().zip(&mut answers) {
        connection
            .get_mut()
            .write_all(format!("{command}\r\n").as_bytes())?;
        connection.read_line(answer)?;
        answer.truncate(answer.trim_end().len());
    }
    Ok(answers)
}

/// Waits until both replicas acknowledge writes from the master.
fn await_replicas(nodes: &LocalCluster) -> Result<()> {
    for _ in 0..TRIES {
        let [_, replicas] = send_commands(nodes, MASTER, ["SET ready yes PX 1000", "WAIT 2 1000"])?;
        if replicas == ":2" {
            return Ok(());
        }
    }
    Err("the replicas do not follow their master".into())
}
