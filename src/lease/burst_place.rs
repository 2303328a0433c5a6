//! The driver with which a try takes its turn among the simultaneous tries of this client.
//! [`BurstMember`] makes the decisions.

use std::sync::Arc;

use futures::future::FutureExt as _;
use tokio::time::timeout;

use super::acquire::{contention_error, try_once};
use super::denials::AttemptFailure;
use super::{Coordinator, LockRequest, SharedLease};
use crate::error::LockError;
use crate::protocol::{BurstMember, BurstStep, TryAttempt};
use crate::types::Moment;
use crate::types::sync::Notify;

/// A try's place in a burst, if it has one. Dropping it passes its turn on.
pub(crate) struct BurstPlace<'a> {
    coordinator: &'a Arc<Coordinator>,
    request: &'a LockRequest<'a>,
    member: BurstMember<'a>,
    /// The step that has ended the wait for the next attempt.
    pub(crate) turn: BurstStep,
}

impl<'a> BurstPlace<'a> {
    pub(crate) fn new(coordinator: &'a Arc<Coordinator>, request: &'a LockRequest<'a>) -> Self {
        Self {
            coordinator,
            request,
            member: BurstMember::new(request.claim),
            turn: BurstStep::Attempt,
        }
    }

    /// Waits until the try may attempt or has to give way, but not beyond `deadline`. Returns the
    /// time at which the wait ends. Cancel safe.
    pub(crate) async fn wait_for_turn(
        &mut self,
        deadline: Moment,
        mut now: Moment,
    ) -> Result<Moment, LockError> {
        let Coordinator {
            nodes,
            queues,
            drain,
            ..
        } = &**self.coordinator;
        let mut woken = None;
        loop {
            let mut waker = || Arc::clone(woken.get_or_insert_with(|| Arc::new(Notify::new())));
            let step =
                queues.update(|local| self.member.next_step(local, &mut waker, deadline, now));
            self.turn = step;
            let until = match step {
                BurstStep::Attempt | BurstStep::GiveWay => return Ok(now),
                BurstStep::Sleep(until) => until,
            };
            let woken = waker();
            let sleeping = timeout(now.until(until), woken.notified()).map(drop);
            drain.interrupt(self.request.cutoff, sleeping).await?;
            now = nodes.now();
        }
    }

    /// Makes one attempt unless the try has to give way, and reports the outcome to the burst.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe. When the future is dropped, every node that may hold the key gets a release.
    pub(crate) async fn attempt(
        &mut self,
        how: TryAttempt,
    ) -> Result<Arc<SharedLease>, AttemptFailure> {
        let coordinator = self.coordinator;
        if std::mem::replace(&mut self.turn, BurstStep::Attempt) == BurstStep::GiveWay {
            coordinator.drain.check(self.request.cutoff)?;
            return Err(contention_error(coordinator, self.request.claim).into());
        }
        let tried = try_once(coordinator, self.request, how).await;
        if self.member.is_in_burst() {
            let now = coordinator.nodes.now();
            coordinator.queues.update(|local| match &tried {
                Ok(lease) => self.member.handle_acquired(local, lease.claim(), now),
                Err(_) => self.member.handle_failed(local),
            });
        }
        tried
    }
}

impl Drop for BurstPlace<'_> {
    fn drop(&mut self) {
        if self.member.is_in_burst() {
            let Coordinator { nodes, queues, .. } = &**self.coordinator;
            let now = nodes.now();
            queues.update(|local| self.member.leave(local, now));
        }
    }
}
