//! The log events of a *slow call*: a call that has waited for its lock for a second.
//!
//! The call logs while it still waits, because it may be cancelled or never end, and because a
//! waiter forgets the holder once the lock is free. It logs in its own task, and so in its caller's
//! span. The events send no request, and the wait's state machine does not learn of them.

use std::pin::pin;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use tracing::info;

use super::give_up_error;
use crate::lease::{Coordinator, LockRequest, TokenLabel};
use crate::protocol::{SleepWatch, WaitMode, WaitTerms};
use crate::types::{Claim, Moment};
use crate::wait::Waiter;

/// The target of the events. Users switch them off with it, so it does not follow the module's path.
const TARGET: &str = "redlock_quorum::slow_wait";

/// The wait after which a call is slow, as in PostgreSQL's `log_lock_waits`.
const SLOW_AFTER: Duration = Duration::from_secs(1);

/// The longest `max_wait` of a call that is logged. A caller that allows more expects to wait.
const LOGGED_MAX_WAIT: Duration = Duration::from_mins(1);

/// Sleeps on behalf of one call, and logs the call if it becomes slow.
pub(super) struct SlowWaitLog<'a> {
    coordinator: &'a Coordinator,
    claim: &'a Claim,
    terms: WaitTerms,
    stage: Stage,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    NotSlowYet,
    Logged,
    /// Calls of this kind are not logged, or the rate limit has suppressed this one.
    Silent,
}

impl<'a> SlowWaitLog<'a> {
    pub(super) fn new(
        coordinator: &'a Coordinator,
        request: &LockRequest<'a>,
        terms: WaitTerms,
    ) -> Self {
        // Waiting is the normal state of a candidate, and of the callers of a semaphore.
        let expects_to_wait = matches!(request.label, TokenLabel::Leader(_))
            || request.claim.as_slot().is_some()
            || LOGGED_MAX_WAIT < request.max_wait;
        let stage = if expects_to_wait || terms.mode == WaitMode::Once {
            Stage::Silent
        } else {
            Stage::NotSlowYet
        };
        Self {
            coordinator,
            claim: request.claim,
            terms,
            stage,
        }
    }

    /// Like [`Waiter::sleep`]. Cancel safe.
    pub(super) async fn sleep(
        &mut self,
        waiter: &mut Waiter<'_>,
        until: Moment,
        watch: SleepWatch,
    ) {
        while self
            .becomes_slow_during(pin!(waiter.sleep(until, watch)), until)
            .await
        {
            self.handle_slow(waiter);
        }
    }

    /// Sleeps for `pause`, and ignores the waiter's wake-ups. Cancel safe.
    pub(super) async fn pause(&mut self, waiter: &Waiter<'_>, pause: Duration) {
        let until = self.coordinator.nodes.now() + pause;
        let mut pausing = pin!(sleep(pause));
        while self.becomes_slow_during(&mut pausing, until).await {
            self.handle_slow(waiter);
        }
    }

    /// Awaits `sleeping`, which ends by `until`. Stops early and returns `true` if the call becomes
    /// slow.
    async fn becomes_slow_during(&self, sleeping: impl Future<Output = ()>, until: Moment) -> bool {
        let slow_at = self.terms.began + SLOW_AFTER;
        if self.stage != Stage::NotSlowYet || until <= slow_at {
            sleeping.await;
            return false;
        }
        let left = self.coordinator.nodes.now().until(slow_at);
        timeout(left, sleeping).await.is_err()
    }

    fn handle_slow(&mut self, waiter: &Waiter<'_>) {
        let coordinator = self.coordinator;
        let now = coordinator.nodes.now();
        let Some(repeated) = coordinator.slow_waits.admit(now) else {
            self.stage = Stage::Silent;
            return;
        };
        self.stage = Stage::Logged;
        let resource = self.claim.name();
        let until_now = WaitTerms {
            deadline: now,
            ..self.terms
        };
        let reason = give_up_error(coordinator, self.claim, waiter)(&until_now);
        info!(target: TARGET, resource, %reason, repeated, "still waiting for a lock");
    }

    pub(super) fn handle_acquired(&self) {
        if self.stage == Stage::Logged {
            let resource = self.claim.name();
            let elapsed = self.terms.began.until(self.coordinator.nodes.now());
            info!(target: TARGET, resource, ?elapsed, "acquired after a long wait");
        }
    }
}
