//! Test helpers: inspecting servers, bounded waits, and seeded randomness.

use std::panic::Location;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

#[cfg(feature = "tls")]
use redlock_quorum::testing::TlsFiles;
use redlock_quorum::testing::support::command_counts;
pub(crate) use redlock_quorum::testing::support::{Random, eventually};
use redlock_quorum::testing::{LocalCluster, NodeState, Reply};
use redlock_quorum::{
    Guard, LockError, Loss, NodeFailure, NodeOptions, NodeVote, QuarantineCause, Redlock,
    RedlockBuilder, Released, Votes,
};
use tokio::runtime::{Builder, Handle, Runtime};

/// Longer than any test runs, so that a key that is gone was removed and did not expire.
pub(crate) const LONG: Duration = Duration::from_mins(1);

/// How much longer than the protocol promises anything may take on a machine that is busy or pauses
/// for a while.
pub(crate) const SLACK: Duration = Duration::from_secs(15);

/// Longer than a pause of the machine, because a node that answers in time must never count as
/// silent.
pub(crate) const NODE_TIMEOUT: Duration = Duration::from_secs(5);

/// The value of another owner's key.
pub(crate) const FOREIGN: &str = "somebody else";

#[expect(
    clippy::disallowed_methods,
    reason = "measures real servers, which no simulation can stand in for"
)]
pub(crate) fn now() -> Instant {
    Instant::now()
}

/// Nanoseconds since the first call: one clock for all clients, as histories need.
pub(crate) fn origin() -> u64 {
    static ORIGIN: std::sync::OnceLock<Instant> = std::sync::OnceLock::new();
    let origin = *ORIGIN.get_or_init(now);
    u64::try_from(origin.elapsed().as_nanos()).unwrap()
}

/// Servers for one test.
#[track_caller]
pub(crate) fn servers(nodes: usize) -> LocalCluster {
    LocalCluster::start(nodes).unwrap()
}

/// Whether `make matrix` runs the tests on Kvrocks.
pub(crate) fn is_kvrocks() -> bool {
    let server = PathBuf::from(std::env::var_os("REDIS_SERVER").unwrap_or_default());
    let name = server.file_name().unwrap_or_default();
    name.as_encoded_bytes().starts_with(b"kvrocks")
}

/// The default settings, except for the timeouts, and the one without which Kvrocks has no vote.
pub(crate) fn default_builder() -> RedlockBuilder {
    Redlock::builder()
        .node_timeout(NODE_TIMEOUT)
        .connect_timeout(NODE_TIMEOUT)
        .dangerous_allow_lost_writes(is_kvrocks())
}

/// A client whose locks outlive the test.
pub(crate) async fn client(cluster: &LocalCluster) -> Redlock {
    client_of(cluster.urls()).await
}

pub(crate) async fn client_of(nodes: impl IntoIterator<Item = impl Into<NodeOptions>>) -> Redlock {
    builder_of(nodes).connect().await.unwrap()
}

pub(crate) fn builder(cluster: &LocalCluster) -> RedlockBuilder {
    builder_of(cluster.urls())
}

pub(crate) fn builder_of(
    nodes: impl IntoIterator<Item = impl Into<NodeOptions>>,
) -> RedlockBuilder {
    // Without automatic renewals, because these tests are about single commands. `keep_alive.rs`
    // and `renewer.rs` test renewals.
    default_builder()
        .nodes(nodes)
        .ttl(LONG)
        .max_ttl(LONG * 2)
        .keep_alive(false)
}

/// A client whose leases last for this long at most, and quarantines for two seconds more.
pub(crate) fn leases_of(ttl: Duration) -> RedlockBuilder {
    default_builder()
        .ttl(ttl)
        .max_ttl(ttl)
        .node_timeout(NODE_TIMEOUT.min(ttl * 3 / 4))
        .min_validity(Duration::ZERO)
}

/// A runtime for tests that end one, or have several.
pub(crate) fn runtime() -> Runtime {
    Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .unwrap()
}

/// A runtime that runs only while something blocks on it.
pub(crate) fn on_one_thread() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

/// The tasks of this runtime.
pub(crate) fn tasks() -> usize {
    Handle::current().metrics().num_alive_tasks()
}

/// A client at rest has a supervisor and a connection for each node.
pub(crate) const TASKS_PER_NODE: usize = 2;

/// Waits until the runtime's only client is at rest, and returns its number of tasks. The task of a
/// closed probe connection can outlive `connect`.
pub(crate) async fn tasks_at_rest(redlock: &Redlock) -> usize {
    all_up(redlock).await;
    let at_rest = TASKS_PER_NODE * redlock.nodes().len();
    eventually(SLACK, "the client is at rest", || tasks() == at_rest).await;
    at_rest
}

pub(crate) async fn try_lock(redlock: &Redlock, name: impl AsRef<str>) -> Result<Guard, LockError> {
    redlock.mutex(name).unwrap().try_lock().await
}

/// Why the grants of a node do not count.
pub(crate) fn quarantine(redlock: &Redlock, node: usize) -> Option<QuarantineCause> {
    match redlock.nodes()[node].failure() {
        Some(NodeFailure::Quarantined { cause, .. }) => Some(*cause),
        _ => None,
    }
}

/// How long servers may take on a busy machine to detect a dead master, to agree, and to promote a
/// replica. Sentinels before Redis 7 do nothing for thirty seconds after the machine was paused for
/// two.
pub(crate) const FAILOVER: Duration = Duration::from_secs(90);

/// Waits until the first node, whose master has changed, is in quarantine.
#[track_caller]
pub(crate) fn in_quarantine(redlock: &Redlock, cause: QuarantineCause) -> impl Future<Output = ()> {
    eventually(FAILOVER, cause, move || {
        quarantine(redlock, 0) == Some(cause)
    })
}

/// Waits until the first node votes. It does so at once if it was declared new, and after its quarantine
/// otherwise.
#[track_caller]
pub(crate) fn votes_after_failover(redlock: &Redlock) -> impl Future<Output = ()> {
    eventually(FAILOVER, "the node votes", || {
        redlock.nodes()[0].failure().is_none()
    })
}

/// `master` or `slave`; nothing if the server does not answer.
pub(crate) fn role(cluster: &LocalCluster, node: usize) -> String {
    match cluster.command(node, &["ROLE"]) {
        Ok(Reply::Array(role)) => role[0].text().unwrap().to_owned(),
        _ => String::new(),
    }
}

/// Releases a lock, which must be held until then.
#[track_caller]
pub(crate) fn give_back(guard: impl Into<Guard>) -> impl Future<Output = ()> {
    let caller = Location::caller();
    async move {
        let released = guard.into().release().await;
        assert_eq!(released, Ok(Released::InTime), "given back at {caller}");
    }
}

/// Why nodes failed.
pub(crate) fn failures(error: &LockError) -> Vec<&NodeFailure> {
    let failures = error.votes().unwrap().failures();
    failures.map(|(_, failure)| failure).collect()
}

/// The nodes that failed, by their numbers.
pub(crate) fn failed(votes: &Votes) -> Vec<usize> {
    let votes = votes.iter().enumerate();
    let failed = votes.filter(|(_, (_, vote))| matches!(vote, NodeVote::Unknown(_)));
    failed.map(|(node, _)| node).collect()
}

/// Waits until the node has a vote.
#[track_caller]
pub(crate) fn node_up(redlock: &Redlock, node: usize) -> impl Future<Output = ()> {
    eventually(SLACK * 2, ("it has a vote", node), move || {
        redlock.nodes()[node].failure().is_none()
    })
}

/// Waits until the client reports a failure of the node.
#[track_caller]
pub(crate) fn node_down(redlock: &Redlock, node: usize) -> impl Future<Output = ()> {
    eventually(SLACK * 2, ("it is missed", node), move || {
        redlock.nodes()[node].failure().is_some()
    })
}

/// Waits until all nodes have votes.
#[track_caller]
pub(crate) fn all_up(redlock: &Redlock) -> impl Future<Output = ()> {
    eventually(SLACK, "all nodes have votes", || {
        redlock.nodes().iter().all(|node| node.failure().is_none())
    })
}

/// Waits until no running node has a lock, long before the locks would expire.
#[track_caller]
pub(crate) fn no_keys(cluster: &LocalCluster) -> impl Future<Output = ()> {
    eventually(SLACK * 2, "no key is left", || {
        (0..cluster.len())
            .filter(|node| cluster.state(*node) == NodeState::Running)
            .all(|node| cluster.keys(node).is_ok_and(|keys| keys.is_empty()))
    })
}

/// Waits until the node has the key. A lock is won with a quorum, and the other nodes may set its key later.
#[track_caller]
pub(crate) fn key_set(
    cluster: &LocalCluster,
    node: usize,
    key: impl AsRef<str>,
) -> impl Future<Output = ()> {
    eventually(SLACK, ("the key is set", node), move || {
        let exists = ["EXISTS", key.as_ref()];
        cluster.command(node, &exists).unwrap().int() == Some(1)
    })
}

/// Waits until every connected node has replied to the client's earlier commands. A call returns on
/// a quorum, so a fault or another client could otherwise overtake the call on the remaining nodes.
pub(crate) async fn all_replied(redlock: &Redlock) {
    // An inspection awaits every node, and each node replies in order.
    redlock.inspect("any").await.unwrap();
}

/// Runs a command that the node must not refuse.
#[track_caller]
pub(crate) fn run(cluster: &LocalCluster, node: usize, command: &[&str]) {
    let reply = cluster.command(node, command).unwrap();
    assert!(!matches!(reply, Reply::Error(_)), "{command:?}: {reply:?}");
}

#[track_caller]
pub(crate) fn everywhere(cluster: &LocalCluster, command: &[&str]) {
    (0..cluster.len()).for_each(|node| run(cluster, node, command));
}

/// The deadline of the lease. Takes the latest of several readings, because a preempted reading is
/// too early.
pub(crate) fn deadline(guard: &Guard) -> Instant {
    (0..10).map(|_| guard.deadline()).max().unwrap()
}

#[track_caller]
pub(crate) fn contended(result: Result<Guard, LockError>) -> LockError {
    match result {
        Err(error @ LockError::Contended { .. }) => error,
        other => panic!("Contended expected: {other:?}"),
    }
}

#[track_caller]
pub(crate) fn no_quorum(result: Result<Guard, LockError>) -> LockError {
    match result {
        Err(error @ LockError::NoQuorum { .. }) => error,
        other => panic!("NoQuorum expected: {other:?}"),
    }
}

/// The reason for the loss of the lease.
///
/// # Panics
///
/// If the lease is not lost within [`LONG`]. A test of a loss that does not happen has to fail
/// instead of waiting forever.
pub(crate) async fn lost(guard: &Guard) -> Loss {
    tokio::time::timeout(LONG, guard.lost())
        .await
        .expect("the lease is lost within a minute")
}

/// Sets a key as another owner would, even if it exists.
#[track_caller]
pub(crate) fn plant(cluster: &LocalCluster, node: usize, key: &str) {
    run(cluster, node, &["SET", key, FOREIGN]);
}

#[track_caller]
pub(crate) fn value(cluster: &LocalCluster, node: usize, key: &str) -> Option<String> {
    cluster
        .command(node, &["GET", key])
        .unwrap()
        .text()
        .map(str::to_owned)
}

#[track_caller]
pub(crate) fn pttl(cluster: &LocalCluster, node: usize, key: &str) -> Duration {
    let millis = cluster
        .command(node, &["PTTL", key])
        .unwrap()
        .int()
        .unwrap();
    Duration::from_millis(u64::try_from(millis).unwrap_or(0))
}

/// A number that a node reports about itself.
#[track_caller]
pub(crate) fn info(cluster: &LocalCluster, node: usize, name: &str) -> u64 {
    let reply = cluster.command(node, &["INFO"]).unwrap();
    let fields = reply.text().unwrap().lines();
    let mut values = fields.filter_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    values.next().unwrap().parse().unwrap()
}

/// For how many whole seconds a node has been running.
pub(crate) fn uptime(cluster: &LocalCluster, node: usize) -> u64 {
    info(cluster, node, "uptime_in_seconds")
}

/// A client with these files.
#[cfg(feature = "tls")]
pub(crate) fn with_tls(builder: RedlockBuilder, files: TlsFiles) -> RedlockBuilder {
    builder
        .tls_ca_file(files.ca)
        .tls_cert_file(files.certificate)
        .tls_key_file(files.key)
}

/// Creates or updates the user `locks`, which has all permissions except as these rules specify.
#[track_caller]
pub(crate) fn set_user(cluster: &LocalCluster, rules: &[&str]) {
    let user = [
        "ACL", "SETUSER", "locks", "on", ">secret", "~*", "&*", "+@all",
    ];
    everywhere(cluster, &[&user, rules].concat());
}

pub(crate) fn as_user(cluster: &LocalCluster) -> RedlockBuilder {
    builder(cluster).username("locks").password("secret")
}

/// The queues of waiters on a node; none if the node does not answer.
pub(crate) fn queues(cluster: &LocalCluster, node: usize) -> Vec<String> {
    let Ok(Reply::Array(keys)) = cluster.command(node, &["KEYS", "*redlock-quorum:queue:*"]) else {
        return Vec::new();
    };
    keys.iter()
        .filter_map(Reply::text)
        .map(str::to_owned)
        .collect()
}

/// How often a node has executed a command since it started. Redis 6.2 does not count subcommands separately,
/// so `script|load` there means any `script`.
#[track_caller]
pub(crate) fn calls(cluster: &LocalCluster, node: usize, command: &str) -> u64 {
    let counts = command_counts(cluster, node).unwrap();
    let parent = || counts.get(command.split('|').next()?);
    counts
        .get(command)
        .or_else(parent)
        .map_or(0, |calls| *calls as u64)
}

/// The command that runs the named test in another process.
pub(crate) fn own_process(test: &str) -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", test, "--nocapture"]);
    command
}

/// Memory of this process with all tests that run in it; 0 if the system does not report it.
pub(crate) fn resident_bytes() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kilobytes: Option<usize> =
        resident.and_then(|text| text.trim().trim_end_matches(" kB").parse().ok());
    kilobytes.unwrap_or(0) * 1024
}

/// `host:port`, as errors name a node.
pub(crate) fn name(cluster: &LocalCluster, node: usize) -> String {
    format!("127.0.0.1:{}", cluster.port(node))
}

/// The numbers of the seed in `REDLOCK_TEST_SEED`, or of seed 0. The seed is printed, and so is shown when the
/// test fails.
pub(crate) fn random_from_environment() -> Random {
    let seed = std::env::var("REDLOCK_TEST_SEED").map_or(0, |text| text.parse().unwrap());
    println!("REDLOCK_TEST_SEED={seed}");
    Random::new(seed)
}
