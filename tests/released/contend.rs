//! Clients of a released library and of the present one on the same nodes. `scripts/released.sh` builds and
//! runs this program with the two builds of `client.rs` as its arguments.
//!
//! Clients of both versions contend while nodes are killed and restarted, with and without their data; and once more
//! with leases of a minute, as in a rolling deployment of a service that has such. The exit code is 0 only if no two of
//! them held a lock at the same time, fencing tokens grew, no tick ran twice, and each version had each kind of lock.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fs::{self, File};
use std::path::Path;
use std::process::{Child, Command, ExitCode};
use std::thread;
use std::time::Duration;

use redlock_quorum::testing::history::{Section, Sharing, check};
use redlock_quorum::testing::{Data, LocalCluster};

const VERSIONS: [&str; 2] = ["released", "present"];
/// The kinds of locks, as `client.rs` prints them.
const KINDS: [&str; 7] = [
    "mutex", "writer", "reader", "permit", "leader", "token", "job",
];
const NODES: usize = 5;
/// The clients of each version.
const CLIENTS: usize = 2;
/// Each round kills a node. In one of [`ROUNDS_TO_FORGET`] rounds the node loses its data. Its quarantine is
/// over when the next node loses its own, so that at most two nodes have no vote at a time.
const ROUNDS: usize = 40;
const ROUNDS_TO_FORGET: usize = 6;
/// The same with leases of [`LONG`] seconds. Only the first node loses its data, because its quarantine
/// outlasts the rounds.
const LONG_ROUNDS: usize = ROUNDS_TO_FORGET;
const LONG: u64 = 60;
const DOWN: Duration = Duration::from_millis(300);
const UP: Duration = Duration::from_millis(600);

type Result<T> = std::result::Result<T, Box<dyn Error>>;

fn main() -> Result<ExitCode> {
    let [released, present] = &std::env::args().skip(1).collect::<Vec<_>>()[..] else {
        return Err(
            "arguments: the client of the released library, and that of the present one".into(),
        );
    };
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
fn play(cluster: &LocalCluster, programs: [&str; 2], rounds: usize, seconds: u64) -> Result<bool> {
    println!("released: leases of {seconds} s");
    let duration = (DOWN + UP) * u32::try_from(rounds)?;
    let mut clients = Vec::new();
    for i in 0..CLIENTS {
        for (version, program) in VERSIONS.into_iter().zip(programs) {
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
    let mut holds = Vec::new();
    for (mut client, name) in clients {
        let status = client.wait()?;
        if !status.success() {
            return Err(format!("{name} ended with {status}").into());
        }
        let history = fs::read_to_string(history(cluster, &name))?;
        for line in history.lines() {
            holds.push(parse_hold(line).ok_or_else(|| format!("{name} printed {line:?}"))?);
        }
    }
    let verdicts = [
        is_exclusive(&holds),
        has_each_version_each_kind(&holds),
        has_no_repeated_tick(&holds),
    ];
    Ok(verdicts == [true; 3])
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
        .args([name, &duration.as_millis().to_string()])
        .arg(seconds.to_string())
        .args(cluster.urls());
    Ok(client
        .stdout(File::create(history(cluster, name))?)
        .spawn()?)
}

fn history(cluster: &LocalCluster, client: &str) -> impl AsRef<Path> {
    cluster.directory().join(client)
}

/// One line of a client.
struct Hold {
    kind: String,
    /// The tick for which a periodic job ran.
    tick: Option<String>,
    section: Section,
}

fn parse_hold(line: &str) -> Option<Hold> {
    let [
        client,
        kind,
        resource,
        requested,
        acquired,
        deadline,
        ended,
        token,
    ] = line.split(' ').collect::<Vec<_>>()[..]
    else {
        return None;
    };
    let section = Section {
        client: client.to_owned(),
        resource: resource.to_owned(),
        sharing: if kind == "reader" {
            Sharing::Shared
        } else {
            Sharing::Exclusive
        },
        requested_at: requested.parse().ok()?,
        acquired_at: acquired.parse().ok()?,
        deadline: deadline.parse().ok()?,
        ended_at: Some(ended.parse().ok()?),
        fencing_token: Some(token.parse().ok()?),
    };
    let mut parts = kind.split(':').map(str::to_owned);
    Some(Hold {
        kind: parts.next()?,
        tick: parts.next(),
        section,
    })
}

fn is_exclusive(holds: &[Hold]) -> bool {
    let sections: Vec<Section> = holds.iter().map(|hold| hold.section.clone()).collect();
    let verdict = check(&sections);
    println!("{verdict}");
    verdict.is_ok()
}

fn has_each_version_each_kind(holds: &[Hold]) -> bool {
    let mut has_all = true;
    for version in VERSIONS {
        let mut counts = BTreeMap::from(KINDS.map(|kind| (kind, 0)));
        for hold in holds {
            if hold.section.client.starts_with(version) {
                *counts.entry(&hold.kind).or_default() += 1;
            }
        }
        println!("released: the {version} clients had {counts:?}");
        has_all &= counts.values().all(|count| *count > 0);
    }
    has_all
}

fn has_no_repeated_tick(holds: &[Hold]) -> bool {
    let mut seen = BTreeSet::new();
    let ticks = holds.iter().filter_map(|hold| hold.tick.as_ref());
    let repeated = ticks.filter(|tick| !seen.insert(*tick)).count();
    println!("released: {} ticks, {repeated} repeated runs", seen.len());
    repeated == 0
}
