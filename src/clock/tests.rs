use std::future::poll_fn;
use std::time::Duration;

use super::*;

/// Arms `timer` for a later and an earlier moment first: only the moment asked for last counts. A
/// past moment is reached at once.
async fn goes_off_at_the_moment_asked_for_last(timer: &mut dyn Timer) {
    let soon = SystemEnv.now() + Duration::from_millis(30);
    for other in [
        soon + Duration::from_secs(60),
        SystemEnv.now() + Duration::from_millis(5),
    ] {
        let polled = poll_fn(|cx| Poll::Ready(timer.poll_reached(other, cx))).await;
        assert!(polled.is_pending() || SystemEnv.now() >= other);
    }
    poll_fn(|cx| timer.poll_reached(soon, cx)).await;
    assert!(SystemEnv.now() >= soon, "never early");
    poll_fn(|cx| timer.poll_reached(Moment::from_nanos(0), cx)).await;
}

#[tokio::test]
async fn the_system_timer_fires_at_its_most_recently_set_deadline() {
    goes_off_at_the_moment_asked_for_last(&mut *SystemEnv.timer()).await;
}

#[tokio::test]
async fn the_tokio_timer_fires_at_its_most_recently_set_deadline() {
    goes_off_at_the_moment_asked_for_last(&mut TokioTimer::new(Arc::new(SystemEnv))).await;
}

/// The bug: a client on a freshly booted machine limited the nodes' age to its own uptime, and got
/// no lock for 22 s.
#[test]
fn times_before_boot_are_representable() {
    let year = Duration::from_secs(365 * 24 * 60 * 60);
    let now = SystemEnv.now();
    assert!(now.saturating_sub(year * 60) < now.saturating_sub(year * 59));
}

#[test]
fn time_advances_and_random_values_differ() {
    let first = SystemEnv.now();
    std::thread::sleep(std::time::Duration::from_millis(50));
    assert!(first < SystemEnv.now());
    assert_ne!(SystemEnv.random(), SystemEnv.random());
}
