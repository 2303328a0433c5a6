//! Scenarios with candidates that campaign in the background, and with attempts that need two
//! rounds to a distant quorum.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join;
use tokio::time::{sleep, timeout};

use crate::verification::simulation::rig::clock::ClientEnv;
use crate::verification::simulation::rig::fleet::{Fleet, NODES};
use crate::{Campaign, Drained, FencingToken, LockError, Redlock, Role};

const SECOND: Duration = Duration::from_secs(1);
/// The default TTL.
const TTL: Duration = Duration::from_secs(10);
/// Longer than the quarantine of new nodes.
const LONG: Duration = Duration::from_mins(2);
/// Long enough for the few round trips of a hand-over, and shorter than any poll interval.
const ROUND_TRIPS: Duration = Duration::from_millis(100);

/// Starts a campaign, and gives it time to win or to join the queue.
async fn campaign(redlock: &Redlock) -> Campaign {
    redlock.ready(LONG).await.unwrap();
    let campaign = redlock.election("mails").unwrap().spawn().unwrap();
    sleep(SECOND * 5).await;
    campaign
}

fn term(role: Role) -> Option<FencingToken> {
    match role {
        Role::Leader(leader) => Some(leader.term()),
        Role::Follower => None,
    }
}

fn set_nodes_paused(fleet: &Fleet, is_paused: bool) {
    for server in fleet.network.servers() {
        server.set_paused(is_paused);
    }
}

#[tokio::test(start_paused = true)]
async fn the_leadership_passes_on_at_a_resignation_and_a_drop() {
    let fleet = Fleet::new();
    let first = campaign(&fleet.connect(0).await).await;
    let second = campaign(&fleet.connect(1).await).await;
    let third = campaign(&fleet.connect(2).await).await;
    sleep(TTL * 3).await;
    let first_term = term(first.role()).unwrap();
    assert_eq!([second.role(), third.role()].map(term), [None, None]);

    let mut terms = first.subscribe();
    assert_eq!(terms.changed().await.map(term), Ok(Some(first_term)));
    first.resign().await;
    assert_matches!(first.role(), Role::Follower);
    assert_eq!(terms.changed().await.map(term), Ok(None));
    assert_eq!(terms.changed().await.map(term), Err(LockError::Resigned));
    sleep(ROUND_TRIPS).await;
    assert!(term(second.role()) > Some(first_term));

    let terms = second.subscribe();
    drop(second);
    sleep(ROUND_TRIPS).await;
    assert_matches!(terms.role(), Role::Follower);
    assert_matches!(third.role(), Role::Leader(_));
}

#[derive(Clone, Copy, Debug)]
enum End {
    Stop,
    Resign,
    Drop,
}

/// The campaign ends while a step has its guard, and the step continues for three TTLs.
#[tokio::test(start_paused = true)]
async fn the_end_of_a_campaign_ends_the_term_at_once_and_the_lock_with_the_last_guard() {
    for end in [End::Stop, End::Resign, End::Drop] {
        let fleet = Fleet::new();
        let redlock = fleet.connect(0).await;
        let first = campaign(&redlock).await;
        let next = campaign(&fleet.connect(1).await).await;
        let mut terms = first.subscribe();
        let Ok(Role::Leader(leader)) = terms.changed().await else {
            panic!("the first candidate leads");
        };
        let began = fleet.time.now();
        let step = async {
            leader.draining().await;
            assert!(leader.is_draining(), "{end:?}");
            assert_matches!(terms.role(), Role::Follower, "{end:?}");
            assert_matches!(terms.changed().await, Ok(Role::Follower));
            let reason = terms.changed().await.unwrap_err();
            assert_eq!(reason == LockError::ShutDown, matches!(end, End::Stop));
            assert!(fleet.time.now() - began < ROUND_TRIPS, "{end:?}");
            sleep(TTL * 3).await;
            leader.check().unwrap();
            assert_matches!(next.role(), Role::Follower, "{end:?}");
            drop(leader);
        };
        let ending = async {
            match end {
                End::Stop => {
                    assert_eq!(redlock.drain_after(LONG, async {}).await, Drained::InTime);
                    let refused = redlock.election("mails").unwrap().spawn();
                    assert_eq!(refused.unwrap_err(), LockError::ShutDown);
                }
                End::Resign => first.resign().await,
                End::Drop => drop(first),
            }
        };
        timeout(LONG, join(step, ending)).await.unwrap();
        sleep(ROUND_TRIPS).await;
        assert_matches!(next.role(), Role::Leader(_), "{end:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_dropped_campaign_ends_its_lease_although_its_task_does_not_run() {
    let fleet = Fleet::new();
    let env = fleet.new_env(0);
    let settings = Fleet::builder().settings_or_first_error().unwrap();
    let sockets = fleet.new_sockets(0);
    let redlock = settings.connect_via(Arc::<ClientEnv>::clone(&env), &sockets);
    let first = campaign(&redlock.await).await;
    let lease = match first.role() {
        Role::Leader(leader) => leader.lease(),
        Role::Follower => panic!("the only candidate leads"),
    };
    env.block_runtime();
    drop(first);
    assert!(!lease.is_valid());
}

#[tokio::test(start_paused = true)]
async fn a_candidate_campaigns_again_after_an_outage() {
    let fleet = Fleet::new();
    let candidate = campaign(&fleet.connect(0).await).await;
    let mut terms = candidate.subscribe();
    let first_term = term(terms.changed().await.unwrap()).unwrap();
    set_nodes_paused(&fleet, true);
    assert_eq!(terms.changed().await.map(term), Ok(None));
    sleep(LONG).await;
    set_nodes_paused(&fleet, false);
    assert!(term(terms.changed().await.unwrap()) > Some(first_term));
}

/// Neither the campaign's task nor the renewer runs, and the watchdog reaches no node.
#[tokio::test(start_paused = true)]
async fn a_leader_whose_runtime_is_blocked_ceases_to_lead_at_its_deadline() {
    let fleet = Fleet::new();
    let env = fleet.new_env(0);
    let settings = Fleet::builder().settings_or_first_error().unwrap();
    let sockets = fleet.new_sockets(0);
    let redlock = settings.connect_via(Arc::<ClientEnv>::clone(&env), &sockets);
    let leader = campaign(&redlock.await).await;
    let mut terms = leader.subscribe();
    assert!(term(terms.changed().await.unwrap()).is_some());
    env.block_runtime();
    set_nodes_paused(&fleet, true);
    let blocked_at = fleet.time.now();
    assert_eq!(terms.changed().await.map(term), Ok(None));
    assert_matches!(leader.role(), Role::Follower);
    assert!(fleet.time.now() - blocked_at < TTL);
}

#[tokio::test(start_paused = true)]
async fn an_invalid_ttl_fails_spawn_and_a_timeout_is_reported_to_subscribers() {
    let fleet = Fleet::new();
    let redlock = fleet.connect(0).await;
    let _leader = campaign(&redlock).await;
    let election = redlock.election("mails").unwrap();
    let refused = election.clone().ttl(LONG).spawn();
    assert_matches!(refused, Err(LockError::Invalid(_)));
    let impatient = election.max_wait(SECOND).spawn().unwrap();
    let mut terms = impatient.subscribe();
    assert_eq!(terms.changed().await.map(term), Ok(None));
    assert!(terms.changed().await.unwrap_err().is_timeout());
    impatient.resign().await;
}

/// Connects a client whose round trip fits into the default `node_timeout` once, but not twice.
async fn connect_distant(fleet: &Fleet) -> Redlock {
    for node in 0..NODES {
        let route = fleet.network.route((0, node));
        route.modify(|route| route.extra_reply_delay = SECOND / 5);
    }
    let redlock = fleet.connect(0).await;
    redlock.ready(LONG).await.unwrap();
    redlock
}

/// The bug: reading the term and acquiring shared one `node_timeout`, so no attempt succeeded.
#[tokio::test(start_paused = true)]
async fn a_candidate_is_elected_although_two_round_trips_exceed_the_node_timeout() {
    let fleet = Fleet::new();
    let redlock = connect_distant(&fleet).await;
    let election = redlock.election("mails").unwrap().max_wait(SECOND);
    drop(election.campaign().await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn a_distant_candidate_gives_up_within_max_wait_but_its_try_gets_whole_rounds() {
    const TIMER_RESOLUTION: Duration = Duration::from_millis(2);
    let fleet = Fleet::new();
    let redlock = connect_distant(&fleet).await;
    let node_timeout = redlock.coordinator.settings().node_timeout();
    let max_wait = Duration::from_millis(300);
    let election = redlock.election("mails").unwrap().max_wait(max_wait);

    let began = fleet.time.now();
    assert!(election.campaign().await.unwrap_err().is_timeout());
    assert!(fleet.time.now() - began <= max_wait + TIMER_RESOLUTION);

    let began = fleet.time.now();
    drop(election.try_campaign().await.unwrap());
    assert!(fleet.time.now() - began <= node_timeout * 2);
}

/// The first round picks a slot at random, and its denials name the free slot. The bug: the second
/// round always timed out, so the waiter needed a lucky first pick.
#[tokio::test(start_paused = true)]
async fn distant_waiter_gets_the_last_free_permit() {
    let fleet = Fleet::new();
    let distant = connect_distant(&fleet).await;
    let near = fleet.connect(1).await;
    near.ready(LONG).await.unwrap();
    let semaphore = near.semaphore("workers", 32).unwrap();
    let mut permits = Vec::new();
    for _ in 0..31 {
        permits.push(semaphore.acquire().await.unwrap());
    }
    let semaphore = distant.semaphore("workers", 32).unwrap().max_wait(SECOND);
    drop(semaphore.acquire().await.unwrap());
}
