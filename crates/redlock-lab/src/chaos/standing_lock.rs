//! The *standing lock*: a lock that one client holds throughout a run, as a leader does.
//!
//! Hardly any hold of the workload spans a fault, so `--max-lost-leases` needs this lock to notice
//! an outage. Only its losses are judged: it counts for no gap, wait or latency.

use std::time::Duration;

use redlock_quorum::Redlock;
use tokio::time::sleep;

use super::event::EventKind;
use super::event_writer::emit_event;

/// The client that holds the lock. The first client is never a job, so it stays connected.
pub(super) const HOLDER: usize = 0;

/// The pause after a failed call, which returns at once if `max_wait` is zero.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Holds the lock, and acquires it again after each loss. Never returns.
pub(super) async fn hold(redlock: &Redlock, owner: &str) {
    // With a name for each process, a restarted client does not wait for its predecessor's keys.
    let name = format!("chaos:standing:{owner}");
    loop {
        // Only a fault may end the lease, whatever the settings say about the length of holds.
        let request = redlock.lock(&name).keep_alive(true).max_hold(Duration::MAX);
        let Ok(guard) = request.await else {
            sleep(RETRY_DELAY).await;
            continue;
        };
        emit_event(EventKind::StandingAcquired);
        let why = guard.lost().await.to_string();
        emit_event(EventKind::StandingLost { why });
    }
}
