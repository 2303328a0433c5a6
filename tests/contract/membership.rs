//! Membership changes while locks are held.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use redlock_quorum::testing::LocalCluster;
use redlock_quorum::testing::history::{Section, check};
use redlock_quorum::{ChangeProgress, LeaderState, LockError, LockState, NodeFailure, Redlock};

use crate::stress::{has_begun, see};
use crate::support::{
    SLACK, builder, default_builder, eventually, give_back, leases_of, origin, servers, try_lock,
};
use crate::waiting::{queued, waits};

const KEY: &str = "job";
/// The change takes this long, its drift and a few seconds. Renewals come in time even if the
/// machine pauses for a while.
const TTL: Duration = Duration::from_secs(6);
/// How long a change takes after its last client of the old list: `membership_in_use_period` of
/// [`TTL`], and an observation.
const CHANGE: Duration = Duration::from_secs(13);
const CLIENTS: usize = 4;
/// Much longer than a handover, so that a wrong grant almost always meets a holder.
const HOLD: Duration = Duration::from_millis(40);
/// A restarted service that gets no lock for this long is locked out. On a starved machine, each
/// turn of another service can take a whole [`TTL`]. The simulation checks that there is no delay.
const LOCKOUT: Duration = Duration::from_mins(3);

/// A client's node lists, chosen from five nodes.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Lists {
    Old,
    Both,
    New,
}

async fn client(cluster: &LocalCluster, lists: Lists) -> Redlock {
    let urls = cluster.urls();
    let old = &urls[..3];
    let new = &urls[2..];
    let builder = leases_of(TTL);
    let builder = match lists {
        Lists::Old => builder.nodes(old),
        Lists::New => builder.nodes(new),
        Lists::Both => builder.nodes(old).next_nodes(new),
    };
    builder.connect().await.unwrap()
}

/// The bug: clients of both lists waited on any of the five nodes, where releases by clients of the old list
/// notify nobody.
#[tokio::test(flavor = "multi_thread")]
async fn a_release_reaches_waiters_on_old_and_transitional_node_lists() {
    let cluster = servers(5);
    let holder = client(&cluster, Lists::Old).await;
    let old = client(&cluster, Lists::Old).await;
    let both = client(&cluster, Lists::Both).await;
    for name in ["a", "b", "c", "d", "e", "f"] {
        let guard = holder.lock(name).await.unwrap();
        let waiting = [&old, &both].map(|redlock| waits(redlock.lock(name)));
        queued(&cluster, name, 2).await;
        give_back(guard).await;
        for waiter in waiting {
            waiter.await.unwrap();
        }
    }
}

/// A monitor queries each node separately, and queries a membership change that has not begun. Then
/// the first service starts, with the next list. The bug: the service had no votes, because it
/// mistook the monitor for clients of other nodes and of both lists.
#[tokio::test(flavor = "multi_thread")]
async fn a_monitoring_client_does_not_record_its_node_list_on_the_nodes() {
    let cluster = servers(5);
    let urls = cluster.urls();
    let alone = urls.iter().map(|url| default_builder().nodes([url]));
    let change = default_builder().nodes(&urls[..3]).next_nodes(&urls[2..]);
    for builder in alone.chain([change]) {
        let monitor = builder.read_only().connect().await.unwrap();
        let surveys = monitor.survey().await;
        for node in surveys.iter().map(redlock_quorum::NodeSurvey::status) {
            assert_eq!((node.failure(), node.lists()), (None, &[][..]), "{node:?}");
        }
    }
    let service = client(&cluster, Lists::New).await;
    give_back(try_lock(&service, KEY).await.unwrap()).await;
}

/// A job of three nodes has just ended, so that its list is still in use. A client that names one of
/// the nodes is refused, and leaves no list in the record.
#[tokio::test(flavor = "multi_thread")]
async fn a_client_with_a_subset_of_the_nodes_is_refused_and_blocks_no_other_client() {
    let cluster = servers(3);
    let job = client(&cluster, Lists::Old).await;
    give_back(try_lock(&job, KEY).await.unwrap()).await;
    job.shutdown().await;

    let newcomer = leases_of(TTL).nodes(&cluster.urls()[..1]);
    let newcomer = newcomer.connect().await.unwrap();
    let refused = try_lock(&newcomer, KEY).await.unwrap_err();
    let (_, failure) = refused.votes().unwrap().failures().next().unwrap();
    assert_eq!(*failure, NodeFailure::NodesLeftOut);

    let job = client(&cluster, Lists::Old).await;
    give_back(try_lock(&job, KEY).await.unwrap()).await;
    let nodes = job.nodes();
    let lists = nodes[0].lists();
    assert!(lists.iter().all(|list| list.is_ours), "{lists:?}");
    job.shutdown().await;

    newcomer.dangerous_forget_clients().await[0]
        .result()
        .unwrap();
    give_back(newcomer.lock(KEY).await.unwrap()).await;
}

#[tokio::test]
async fn a_monitoring_client_cannot_acquire_any_lock() {
    let cluster = servers(1);
    let monitor = builder(&cluster).read_only().connect().await.unwrap();
    let refused = [
        monitor.lock(KEY).await.err(),
        try_lock(&monitor, KEY).await.err(),
        monitor.lock_all([KEY, "another"]).await.err(),
        monitor.lock_shared(KEY).await.err(),
        monitor.rwlock(KEY).unwrap().write().await.err(),
        monitor.permit(KEY, 2).await.err(),
        monitor.election(KEY).unwrap().campaign().await.err(),
    ];
    assert_eq!(refused, [const { Some(LockError::ReadOnlyClient) }; 7]);
    assert_eq!(cluster.keys(0).unwrap(), Vec::<String>::new());
    let state = monitor.inspect(KEY).await.unwrap().state();
    assert_eq!(state, LockState::NotHeld);
    let leader = monitor.election(KEY).unwrap().leader().await;
    assert_eq!(leader, LeaderState::Vacant);
}

/// The services of an installation are restarted one by one, twice, while they take the lock again and again.
#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_node_list_change_under_load_preserves_mutual_exclusion() {
    let cluster = Arc::new(servers(5));
    let stop = Arc::new(AtomicBool::new(false));
    let services: Vec<_> = (0..CLIENTS)
        .map(|number| {
            let (lists, given) = tokio::sync::watch::channel(Lists::Old);
            let (last_held_with, held_with) = tokio::sync::watch::channel(Lists::Old);
            let service = Service {
                number,
                cluster: Arc::clone(&cluster),
                given,
                stop: Arc::clone(&stop),
                last_held_with,
            };
            (lists, held_with, tokio::spawn(service.run()))
        })
        .collect();
    for lists in [Lists::Both, Lists::New] {
        for (given, held_with, _) in &services {
            given.send_replace(lists);
            let has_held = || *held_with.borrow() == lists;
            eventually(LOCKOUT, ("the service gets the lock with", lists), has_held).await;
        }
        if lists == Lists::Both {
            let observer = client(&cluster, Lists::Both).await;
            eventually(CHANGE + SLACK, "the change is done", || {
                let nodes = observer.nodes();
                let mut ours = nodes
                    .iter()
                    .map(|node| node.lists().iter().find(|list| list.is_ours));
                ours.all(|list| {
                    list.is_some_and(|list| list.progress == Some(ChangeProgress::Done))
                })
            })
            .await;
        }
    }
    stop.store(true, Ordering::Relaxed);
    let mut sections = Vec::new();
    for (_, _, service) in services {
        sections.extend(service.await.unwrap());
    }
    check(&sections).assert_ok();
}

struct Service {
    number: usize,
    cluster: Arc<LocalCluster>,
    given: tokio::sync::watch::Receiver<Lists>,
    stop: Arc<AtomicBool>,
    last_held_with: tokio::sync::watch::Sender<Lists>,
}

impl Service {
    async fn run(mut self) -> Vec<Section> {
        let mut sections = Vec::new();
        while !self.stop.load(Ordering::Relaxed) {
            let lists = *self.given.borrow_and_update();
            let redlock = client(&self.cluster, lists).await;
            while !self.stop.load(Ordering::Relaxed) && !self.given.has_changed().unwrap() {
                let requested_at = origin();
                let guard = match redlock.lock(KEY).max_wait(TTL).await {
                    Ok(guard) => guard,
                    Err(error @ LockError::Timeout { .. }) => {
                        // The votes distinguish a lockout from a slow machine.
                        eprintln!("service {} {lists:?}: {error}", self.number);
                        continue;
                    }
                    Err(error) => panic!("{error}"),
                };
                let client = format!("service {} {lists:?}", self.number);
                let mut section = has_begun(client, requested_at, &guard);
                tokio::time::sleep(HOLD).await;
                see(&guard, &mut section);
                section.ended_at = Some(origin());
                let _ = guard.release().await;
                sections.push(section);
                self.last_held_with.send_replace(lists);
            }
            redlock.shutdown().await;
        }
        sections
    }
}
