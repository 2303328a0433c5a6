//! Clients of a released library and of the present one on the same nodes. `scripts/released.sh` builds and
//! runs this program with the two builds of `client.rs` as its arguments.
//!
//! First a released client leaves locks behind, which the present library has to understand. Then clients of
//! both contend while nodes are killed and restarted, with and without their data; and once more with leases of a
//! minute, as in a rolling deployment of a service that has such. The exit code is 0 only if no two of them held
//! a lock at the same time, fencing tokens grew, and each had each lock.

use std::collections::BTreeMap;
use std::error::Error;
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, ExitCode, Stdio};
use std::thread;
use std::time::Duration;

use redlock_quorum::testing::history::{Section, Sharing, check};
use redlock_quorum::testing::{Data, LocalCluster};
use redlock_quorum::{LeaderState, LockError, LockState, Redlock};

const NODES: usize = 5;
/// The clients of each version.
const CLIENTS: usize = 2;
/// Each round kills a node. In one of [`ROUNDS_TO_FORGET`] rounds the node loses its data. Its quarantine is
/// over when the next node loses its own, so that at most two nodes have no vote at a time.
const ROUNDS: usize = 40;
const ROUNDS_TO_FORGET: usize = 6;
/// The same with leases of [`LONG`] seconds. Only the first node loses its data, because released clients count no
/// vote of such a node for as long as the longest lease may last.
const LONG_ROUNDS: usize = ROUNDS_TO_FORGET;
const LONG: u64 = 60;
const DOWN: Duration = Duration::from_millis(300);
const UP: Duration = Duration::from_millis(600);

type Result<T> = std::result::Result<T, Box<dyn Error>>;

#[tokio::main]
async fn main() -> Result<ExitCode> {
    let [released, present] = &std::env::args().skip(1).collect::<Vec<_>>()[..] else {
        return Err(
            "arguments: the client of the released library, and that of the present one".into(),
        );
    };
    let cluster = LocalCluster::start(NODES)?;
    understand_what_is_left(&cluster, released).await?;
    println!("released: locks, tokens and records that a released client has left are understood");

    // New nodes, because the TTL of those locks would lengthen each quarantine.
    let cluster = LocalCluster::start(NODES)?;
    let short = play(&cluster, [released, present], ROUNDS, 1)?;
    // New nodes, because the others have lost their data a moment ago.
    let cluster = LocalCluster::start(NODES)?;
    let long = play(&cluster, [released, present], LONG_ROUNDS, LONG)?;
    Ok(if short && long {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// Lets clients of both versions contend, with leases of so many seconds. Returns whether all was well.
fn play(
    cluster: &LocalCluster,
    [released, present]: [&str; 2],
    rounds: usize,
    seconds: u64,
) -> Result<bool> {
    println!("released: leases of {seconds} s");
    let duration = (DOWN + UP) * u32::try_from(rounds)?;
    let mut clients = Vec::new();
    for i in 0..CLIENTS {
        for (version, program) in [("released", released), ("present", present)] {
            let name = format!("{version}-{i}");
            let client = start(program, cluster, &name, duration, seconds)?;
            clients.push((client, name));
        }
    }
    for round in 0..rounds {
        let data = if round % ROUNDS_TO_FORGET == 0 {
            Data::Lost
        } else {
            Data::Kept
        };
        cluster.kill(round % NODES)?;
        thread::sleep(DOWN);
        cluster.restart(round % NODES, data)?;
        thread::sleep(UP);
    }
    let mut sections = Vec::new();
    for (mut client, name) in clients {
        let status = client.wait()?;
        if !status.success() {
            return Err(format!("{name} ended with {status}").into());
        }
        let history = fs::read_to_string(history(cluster, &name))?;
        sections.extend(
            history
                .lines()
                .map(section)
                .collect::<Option<Vec<_>>>()
                .ok_or("no history")?,
        );
    }
    Ok(is_well(&sections))
}

/// A process whose locks are its output.
fn start(
    program: &str,
    cluster: &LocalCluster,
    name: &str,
    duration: Duration,
    seconds: u64,
) -> Result<Child> {
    let mut client = Command::new(program);
    client
        .args(["contend", name, &duration.as_millis().to_string()])
        .arg(seconds.to_string())
        .args(cluster.urls());
    Ok(client
        .stdout(File::create(history(cluster, name))?)
        .spawn()?)
}

fn history(cluster: &LocalCluster, client: &str) -> impl AsRef<Path> {
    cluster.directory().join(client)
}

async fn understand_what_is_left(cluster: &LocalCluster, released: &str) -> Result<()> {
    let mut client = Command::new(released)
        .arg("leave")
        .args(cluster.urls())
        .stdout(Stdio::piped())
        .spawn()?;
    let mut line = String::new();
    let output = client.stdout.take().ok_or("it has an output")?;
    BufReader::new(output).read_line(&mut line)?;
    client.kill()?;
    client.wait()?;
    let (ids, token) = line
        .trim_end()
        .split_once(' ')
        .ok_or("the client has failed")?;

    let redlock = Redlock::builder()
        .nodes(cluster.urls())
        .max_ttl(Duration::from_secs(2));
    let redlock = redlock.ttl(Duration::from_secs(1)).connect().await?;
    let (left, index) = (
        redlock.inspect("left").await?.state(),
        redlock.inspect("left index").await?.state(),
    );
    let slots = redlock.inspect_semaphore("left exports", 2).await?;
    let leader = redlock.election("left scheduler")?.leader().await;
    let taken = redlock.mutex("left")?.try_lock().await;
    let are_known = [
        matches!(left, LockState::Held(holder) if holder.owner() == "the one before"),
        matches!(index, LockState::HeldByReaders(readers) if readers.len() == 1),
        slots
            .iter()
            .any(|slot| matches!(slot.state(), LockState::Held(_))),
        matches!(leader, LeaderState::Leads(leader) if leader.value() == "10.0.0.7:80"),
        matches!(taken, Err(LockError::Contended { .. })),
    ];
    if are_known != [true; 5] {
        return Err(format!(
            "mutex, reader, permit, leader, and that the mutex is taken: {are_known:?}"
        )
        .into());
    }
    let next = redlock.mutex("left")?.lock().await?.fencing_token();
    if next.get() <= token.parse()? {
        return Err(format!("the token {next} is not larger than {token}").into());
    }
    let known: Vec<_> = redlock
        .nodes()
        .iter()
        .map(|node| node.id().unwrap_or("none").to_owned())
        .collect();
    if known.join(",") != ids {
        return Err(format!("the nodes' records were {ids}, and are {known:?}").into());
    }
    redlock.shutdown().await;
    Ok(())
}

/// Reads a line of a client; `None` if it is none.
fn section(line: &str) -> Option<Section> {
    let [
        client,
        resource,
        sharing,
        requested,
        acquired,
        deadline,
        ended,
        token,
    ] = line.split(' ').collect::<Vec<_>>()[..]
    else {
        return None;
    };
    Some(Section {
        client: client.to_owned(),
        resource: resource.to_owned(),
        sharing: if sharing == "shared" {
            Sharing::Shared
        } else {
            Sharing::Exclusive
        },
        requested_at: requested.parse().ok()?,
        acquired_at: acquired.parse().ok()?,
        deadline: deadline.parse().ok()?,
        ended_at: Some(ended.parse().ok()?),
        fencing_token: Some(token.parse().ok()?),
    })
}

fn is_well(sections: &[Section]) -> bool {
    let mut held: BTreeMap<(&str, String), usize> = BTreeMap::new();
    for section in sections {
        let version = section.client.split('-').next().unwrap_or_default();
        *held
            .entry((
                version,
                format!("{} {:?}", section.resource, section.sharing),
            ))
            .or_default() += 1;
    }
    for ((version, lock), times) in &held {
        println!("released: {lock}: the {version} clients had it {times} times");
    }
    let verdict = check(sections);
    println!("{verdict}");
    // The mutex, the writer and the reader, for each version.
    verdict.is_ok() && held.len() == 6
}
