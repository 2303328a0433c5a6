//! The futures that wait for an event, as branches of a busy `select!` loop. Such a loop cancels
//! its call before the nodes can reply, and then makes a new one.

use std::assert_matches;
use std::time::Duration;

use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
use redlock_quorum::testing::InProcessCluster;
use redlock_quorum::{LeaderState, Redlock, Role};
use tokio::time::{sleep, timeout};

const KEY: &str = "job";
const ROUND_TRIP: Duration = Duration::from_millis(10);
const CANCELLED_AFTER: Duration = Duration::from_millis(4);
/// How long a call waits before its event happens.
const EVENT_DELAY: Duration = Duration::from_secs(1);
/// Longer than any call takes that is not cancelled.
const LIMIT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug)]
enum Call {
    LeaderChanged,
    LeaderNextState,
    TermChanged,
    Lost,
    Draining,
    Resign,
    Shutdown,
}

#[tokio::test(start_paused = true)]
async fn cancelled_waits_finish_without_a_flood_of_requests() {
    for call in [
        Call::LeaderChanged,
        Call::LeaderNextState,
        Call::TermChanged,
        Call::Lost,
        Call::Draining,
        Call::Resign,
        Call::Shutdown,
    ] {
        let calm = count_round_trips(call, LIMIT).await;
        let busy = count_round_trips(call, CANCELLED_AFTER).await;
        assert!(calm > 0, "{call:?}");
        // The factor allows for the client's periodic requests, whose times are random.
        assert!(busy <= 2 * calm, "{call:?}: {busy} instead of {calm}");
    }
}

/// Prepares the event of `call`, and waits for it in a loop that cancels each call after `patience`.
async fn count_round_trips(call: Call, patience: Duration) -> u64 {
    let recorder = PrometheusBuilder::new().build_recorder();
    let _recorder = metrics::set_default_local_recorder(&recorder);
    let cluster = InProcessCluster::new();
    let redlock = cluster.connect().await;
    cluster.delay(ROUND_TRIP);
    let before = round_trips(&recorder.handle());
    let waiting = wait_for_event(call, &cluster, &redlock, patience);
    let finished = timeout(LIMIT, waiting).await;
    assert!(finished.is_ok(), "{call:?}, cancelled after {patience:?}");
    round_trips(&recorder.handle()) - before
}

async fn wait_for_event(
    call: Call,
    cluster: &InProcessCluster,
    redlock: &Redlock,
    patience: Duration,
) {
    let election = redlock.election(KEY).unwrap();
    let elect = async {
        sleep(EVENT_DELAY).await;
        election.campaign().await.unwrap()
    };
    match call {
        Call::LeaderChanged => {
            let mut watch = election.watch();
            assert_eq!(watch.changed().await, None);
            let waiting = in_loop(patience, async || watch.changed().await);
            let (leader, leadership) = tokio::join!(waiting, elect);
            assert_eq!(leader.unwrap().term(), leadership.term());
        }
        Call::LeaderNextState => {
            let mut watch = election.watch();
            assert_eq!(watch.next_state().await, LeaderState::Vacant);
            let waiting = in_loop(patience, async || watch.next_state().await);
            let (state, _leadership) = tokio::join!(waiting, elect);
            assert_matches!(state, LeaderState::Leads(_));
        }
        Call::TermChanged => {
            let predecessor = election.campaign().await.unwrap();
            let campaign = election.spawn().unwrap();
            let mut terms = campaign.subscribe();
            assert_matches!(terms.changed().await, Ok(Role::Follower));
            let step_down = async {
                sleep(EVENT_DELAY).await;
                predecessor.finish().await.unwrap();
            };
            let waiting = in_loop(patience, async || terms.changed().await);
            let (role, ()) = tokio::join!(waiting, step_down);
            assert_matches!(role, Ok(Role::Leader(_)));
        }
        Call::Lost => {
            let guard = redlock.lock(KEY).await.unwrap();
            cluster.remove(KEY);
            let loss = in_loop(patience, async || guard.lost().await).await;
            assert_eq!(loss.kind(), "denied");
        }
        Call::Draining => {
            let guard = redlock.lock(KEY).await.unwrap();
            let drain = async {
                sleep(EVENT_DELAY).await;
                redlock.drain(LIMIT).await
            };
            let work = async move {
                in_loop(patience, async || guard.draining().await).await;
                guard.finish().await.unwrap();
            };
            tokio::join!(work, drain);
        }
        Call::Resign => {
            let campaign = election.spawn().unwrap();
            let mut terms = campaign.subscribe();
            while let Role::Follower = terms.changed().await.unwrap() {}
            in_loop(patience, async || campaign.resign().await).await;
            assert_eq!(election.leader().await, LeaderState::Vacant);
        }
        Call::Shutdown => {
            let _guard = redlock.lock(KEY).await.unwrap();
            in_loop(patience, async || redlock.shutdown().await).await;
            let nodes = redlock.stats().nodes;
            assert!(nodes.iter().all(|node| node.releases_pending == 0));
        }
    }
}

async fn in_loop<T>(patience: Duration, mut call: impl AsyncFnMut() -> T) -> T {
    loop {
        if let Ok(result) = timeout(patience, call()).await {
            return result;
        }
    }
}

/// The round trips to all nodes. A connection that is never idle has 100 a second.
fn round_trips(page: &PrometheusHandle) -> u64 {
    let page = page.render();
    page.lines()
        .filter(|line| line.starts_with("redlock_round_trip_seconds_count"))
        .map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap())
        .sum()
}
