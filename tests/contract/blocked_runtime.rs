//! Locks of services whose threads are busy with synchronous work.

use std::assert_matches;
use std::sync::Mutex;
use std::time::Duration;

use redlock_quorum::testing::Data;
use redlock_quorum::{Guard, Loss, Released};
use tracing::{Event, Metadata, Subscriber, span};

use crate::keep_alive::{KEY, TTL, hold, renewing_client};
use crate::support::{
    SLACK, all_replied, eventually, give_back, info, lost, no_keys, node_down, on_one_thread,
    own_process, run, servers, value,
};

/// Longer than a lease that nobody renews.
const WORK: Duration = TTL.saturating_mul(2);

/// One node hangs, another restarts empty. The bug: renewals waited for the only thread of the runtime, and another process
/// got the lock.
#[tokio::test]
async fn all_kinds_of_locks_outlast_synchronous_work_on_the_only_thread() {
    let cluster = servers(5);
    let redlock = renewing_client(&cluster).await;
    let permit = redlock.permit("exports", 2).await.unwrap();
    let leadership = redlock.election("reports").unwrap().campaign().await;
    let guards: [Guard; 5] = [
        hold(&redlock).await,
        redlock.lock_all(["account:3", "account:7"]).await.unwrap(),
        redlock.lock_shared("index").await.unwrap(),
        permit,
        leadership.unwrap().into(),
    ];
    all_replied(&redlock).await;
    cluster.pause(0).unwrap();
    cluster.kill(1).unwrap();
    cluster.restart(1, Data::Lost).unwrap();
    std::thread::sleep(WORK);
    for guard in &guards {
        assert_eq!(guard.check(), Ok(()));
    }
    cluster.resume(0).unwrap();
    for guard in guards {
        assert_eq!(guard.release().await, Ok(Released::InTime));
    }
    no_keys(&cluster).await;
}

/// The client notices that its node is down, the only thread begins to work, and the node comes back. The bug: the node was
/// left out for as long as the work lasted.
#[tokio::test]
async fn a_lock_is_renewed_on_a_node_that_comes_back_during_synchronous_work() {
    let cluster = servers(1);
    let redlock = renewing_client(&cluster).await;
    let guard = hold(&redlock).await;
    run(&cluster, 0, &["SAVE"]);
    cluster.kill(0).unwrap();
    node_down(&redlock, 0).await;
    cluster.restart(0, Data::Kept).unwrap();
    std::thread::sleep(WORK);
    assert_eq!(guard.check(), Ok(()));
}

/// One of two threads works, and the other one is idle.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_tasks_keep_their_locks_beside_one_that_blocks_its_thread() {
    let cluster = servers(1);
    let redlock = renewing_client(&cluster).await;
    let others = (0..50).map(|i| redlock.lock(format!("other-{i}")));
    let others = futures::future::try_join_all(others).await.unwrap();
    let connections = || info(&cluster, 0, "connected_clients");
    let before = connections();
    let working = tokio::spawn(async move {
        let guard = hold(&redlock).await;
        std::thread::sleep(WORK);
        guard
    });
    let guard = working.await.unwrap();
    for guard in others.into_iter().chain([guard]) {
        assert_eq!(guard.check(), Ok(()));
        give_back(guard).await;
    }
    eventually(SLACK, "no further connection is left", || {
        connections() <= before
    })
    .await;
}

/// The bug: renewals asked for a whole TTL until the last moment.
#[tokio::test]
async fn keys_expire_at_max_hold_while_the_holder_blocks_the_runtime() {
    let cluster = servers(3);
    let max_hold = TTL * 3 / 2;
    let lock = renewing_client(&cluster).await.lock(KEY).max_hold(max_hold);
    let guard = lock.await.unwrap();
    std::thread::sleep(max_hold + TTL / 6);
    for node in 0..3 {
        assert_eq!(value(&cluster, node, KEY), None);
    }
    assert_matches!(lost(&guard).await, Loss::MaxHold { .. });
}

/// The bug: the loss blamed the process, although the node had refused the watchdog's connection.
#[tokio::test]
async fn a_loss_on_a_blocked_runtime_reports_that_the_node_is_at_maxclients() {
    let cluster = servers(1);
    let guard = hold(&renewing_client(&cluster).await).await;
    run(&cluster, 0, &["CONFIG", "SET", "maxclients", "1"]);
    std::thread::sleep(TTL);
    let loss = guard.check().unwrap_err().to_string();
    assert!(loss.contains("too many clients"), "{loss}");
}

/// Stands for the lock of stdout.
static OUTPUT: Mutex<()> = Mutex::new(());

/// A logger and a metrics recorder that need [`OUTPUT`].
struct NeedsOutput;

impl Subscriber for NeedsOutput {
    fn enabled(&self, _: &Metadata<'_>) -> bool {
        true
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn event(&self, _: &Event<'_>) {
        drop(OUTPUT.lock());
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

#[cfg(feature = "metrics")]
mod recorder {
    use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, SharedString, Unit};

    use super::{NeedsOutput, OUTPUT};

    impl metrics::Recorder for NeedsOutput {
        fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {
            drop(OUTPUT.lock());
        }

        fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
        fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

        fn register_counter(&self, _: &Key, _: &Metadata<'_>) -> Counter {
            drop(OUTPUT.lock());
            Counter::noop()
        }

        fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
            drop(OUTPUT.lock());
            Gauge::noop()
        }

        fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
            drop(OUTPUT.lock());
            Histogram::noop()
        }
    }
}

/// The work holds stdout while one node is down, one has lost the key, and another lock is lost. The
/// bug: the watchdog blocked in its own log call. Runs in a process of its own, because logger and
/// recorder are global.
#[test]
fn a_lock_outlasts_work_that_blocks_the_logger() {
    const IS_CHILD: &str = "REDLOCK_TEST_BLOCKED_LOGGER";
    if std::env::var_os(IS_CHILD).is_none() {
        let mut child = own_process("blocked_runtime::a_lock_outlasts_work_that_blocks_the_logger");
        let output = child.env(IS_CHILD, "1").output().unwrap();
        let stdout = String::from_utf8_lossy(&output.stdout);
        assert!(stdout.contains("1 passed"), "{output:?}");
        return;
    }
    tracing::subscriber::set_global_default(NeedsOutput).unwrap();
    #[cfg(feature = "metrics")]
    assert!(metrics::set_global_recorder(NeedsOutput).is_ok());
    let cluster = servers(5);
    on_one_thread().block_on(async {
        let redlock = renewing_client(&cluster).await;
        let guard = hold(&redlock).await;
        let broken = redlock.lock("broken").await.unwrap();
        all_replied(&redlock).await;
        for node in 0..5 {
            run(&cluster, node, &["DEL", "broken"]);
        }
        run(&cluster, 1, &["DEL", KEY]);
        cluster.kill(0).unwrap();
        let output = OUTPUT.lock();
        std::thread::sleep(WORK);
        drop(output);
        assert_eq!(guard.check(), Ok(()));
        assert!(value(&cluster, 1, KEY).is_some(), "the key is restored");
        assert!(!broken.is_valid());
        let is_counted = || redlock.stats().lost.denied == 1;
        eventually(SLACK, "the loss is counted", is_counted).await;
    });
}
