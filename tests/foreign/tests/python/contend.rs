//! All implementations at once, while the nodes are restarted one after the other.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{BuildHasher as _, Hasher as _, RandomState};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use redlock_quorum::testing::history::{Section, Sharing, check};
use redlock_quorum::testing::support::eventually;
use redlock_quorum::testing::{Data, LocalCluster, Reply};
use redlock_quorum::{LockError, Redlock, RedlockBuilder, Retry};

use crate::client::{Foreign, LIBRARIES, nanos, now};
use crate::{LONG, NODES, RESOURCE, SLACK, environment, ours, values};

/// The number of sections that every client must have had before the next node is restarted, and before the
/// end.
pub(crate) const SECTIONS: usize = 2;

/// The bound for a client that starves. A run takes a few seconds, so that a busy machine does not reach the
/// bound.
const STARVED_AFTER: Duration = Duration::from_mins(2);

/// Foreign clients may leave keys behind until their TTL has passed, even on a quorum; see client.py.
const THEIR_TTL: Duration = Duration::from_secs(1);

/// The TTL of locks that are not released in time.
const SHORT: Duration = Duration::from_millis(120);
const SHORT_ONE_IN: u64 = 4;

const HOLD_MAX: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(50);
const FIRST_PAUSE: Duration = Duration::from_millis(1);

/// The wait of one call by our clients.
const MAX_WAIT: Duration = Duration::from_secs(1);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn python_and_rust_clients_exclude_each_other_and_progress_during_node_restarts() {
    if environment::python().is_none() {
        return;
    }
    let cluster = LocalCluster::start(NODES).unwrap();
    let theirs = LIBRARIES.map(|library| Foreign::start(library, &cluster.urls()));
    let theirs = theirs.into();
    play(&cluster, &ours(&cluster), theirs, THEIR_TTL, async |run| {
        for node in 0..NODES {
            run.everybody_has((node + 1) * SECTIONS).await;
            cluster.restart(node, Data::Kept).unwrap();
        }
        run.everybody_has((NODES + 1) * SECTIONS).await;
    })
    .await;
}

/// Lets all clients contend while `faults` are injected, and checks what they held.
pub(crate) async fn play(
    cluster: &LocalCluster,
    ours: &RedlockBuilder,
    theirs: Vec<Foreign>,
    their_ttl: Duration,
    faults: impl AsyncFnOnce(&Run),
) {
    let run = Arc::new(Run {
        // Our two clients use different wait strategies.
        clients: theirs.len() + 2,
        ..Run::default()
    });
    let mut our_clients = Vec::new();
    // A foreign release notifies no waiter. Clients in FIFO order therefore check at intervals; the other
    // client polls all the time.
    for (name, retry) in [
        ("ours in order", Retry::fifo()),
        ("ours that polls", Retry::exponential(FIRST_PAUSE, HOLD_MAX)),
    ] {
        let redlock = ours.clone().retry(retry).max_wait(MAX_WAIT);
        let redlock = redlock.connect().await.unwrap();
        our_clients.push(tokio::spawn(contend(redlock, name, Arc::clone(&run))));
    }
    let mut their_clients = Vec::new();
    for client in theirs {
        let run = Arc::clone(&run);
        // A thread instead of a task, because the runtime of a failing test would wait for a task's end.
        their_clients.push(thread::spawn(move || {
            contend_foreign(client, their_ttl, &run);
        }));
    }
    faults(&run).await;
    run.is_over.store(true, Ordering::Relaxed);

    for client in our_clients {
        client.await.unwrap();
    }
    for client in their_clients {
        // Each waits for answers from servers that may run in this runtime.
        let ended = tokio::task::spawn_blocking(|| client.join().unwrap());
        ended.await.unwrap();
    }
    println!("sections of each client: {run:?}");
    check(&run.sections.lock().unwrap()).assert_ok();
    // A leaked key of ours would stay for a minute.
    let is_clean = || values(cluster).iter().all(|value| *value == Reply::Nil);
    eventually(THEIR_TTL + SLACK, "no key is left on any node", is_clean).await;
}

async fn contend(redlock: Redlock, name: &str, run: Arc<Run>) {
    while run.goes_on() {
        let is_short = below(SHORT_ONE_IN) == 0;
        let ttl = if is_short { SHORT } else { LONG };
        let mutex = redlock.mutex(RESOURCE).unwrap().ttl(ttl).keep_alive(false);
        let requested_at = now();
        let guard = match mutex.lock().await {
            Ok(guard) => guard,
            Err(LockError::Timeout { .. }) => continue,
            Err(error) => panic!("{error}"),
        };
        // The time is read before the remaining validity, so that a pause in between does not make the
        // deadline later than it is.
        let acquired_at = now();
        let deadline = acquired_at + nanos(guard.remaining());
        if is_short {
            guard.lost().await;
        } else {
            tokio::time::sleep(up_to(HOLD_MAX)).await;
        }
        run.record(Section {
            client: name.to_owned(),
            resource: RESOURCE.to_owned(),
            sharing: Sharing::Exclusive,
            requested_at,
            acquired_at,
            deadline,
            ended_at: Some(now()),
            fencing_token: Some(guard.fencing_token().get()),
        });
        // The result does not matter: a release is unconfirmed while nodes are restarted, and too late after
        // a loss.
        drop(guard.release().await);
        tokio::time::sleep(up_to(PAUSE_MAX)).await;
    }
    redlock.shutdown().await;
}

fn contend_foreign(mut client: Foreign, ttl: Duration, run: &Run) {
    while run.goes_on() {
        let is_short = below(SHORT_ONE_IN) == 0;
        if let Some(mut section) = client.lock(if is_short { SHORT } else { ttl }) {
            if is_short {
                // Sleeps until another client may hold the lock.
                let left = Duration::from_nanos(section.deadline.saturating_sub(now()));
                thread::sleep(left + PAUSE_MAX);
            }
            thread::sleep(up_to(HOLD_MAX));
            section.ended_at = Some(client.unlock());
            run.record(section);
        }
        thread::sleep(up_to(PAUSE_MAX));
    }
}

/// The state of the run that all clients share.
#[derive(Default)]
pub(crate) struct Run {
    clients: usize,
    is_over: AtomicBool,
    sections: Mutex<Vec<Section>>,
}

impl Run {
    fn goes_on(&self) -> bool {
        !self.is_over.load(Ordering::Relaxed)
    }

    fn record(&self, section: Section) {
        self.sections.lock().unwrap().push(section);
    }

    /// How often each client has held the lock.
    fn counts(&self) -> BTreeMap<String, usize> {
        let mut counts = BTreeMap::new();
        for section in &*self.sections.lock().unwrap() {
            *counts.entry(section.client.clone()).or_default() += 1;
        }
        counts
    }

    /// Returns when each client has held the lock so often.
    pub(crate) async fn everybody_has(&self, sections: usize) {
        let everybody = || {
            let counts = self.counts();
            counts.len() == self.clients && counts.values().all(|count| *count >= sections)
        };
        eventually(STARVED_AFTER, self, everybody).await;
    }
}

impl fmt::Debug for Run {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.counts().fmt(f)
    }
}

/// Without a seed, which could not repeat what the scheduler does.
fn below(bound: u64) -> u64 {
    RandomState::new().build_hasher().finish() % bound
}

fn up_to(longest: Duration) -> Duration {
    Duration::from_nanos(below(nanos(longest)))
}
