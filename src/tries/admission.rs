//! The driver with which a try gets its admissions from the attempt limiter.

use std::sync::Arc;

use futures::future::FutureExt as _;
use tokio::time::timeout;

use crate::error::LockError;
use crate::lease::{Coordinator, LockRequest};
use crate::protocol::{Admission, AdmissionStep, Admitted};
use crate::types::Moment;
use crate::types::sync::Notify;

/// A try's admission, or its place among the callers that are held back. Dropping it frees both.
pub(super) struct TryAdmission<'a> {
    coordinator: &'a Coordinator,
    admission: Admission,
    /// `None` until the try is first held back.
    woken: Option<Arc<Notify>>,
}

impl<'a> TryAdmission<'a> {
    pub(super) fn new(coordinator: &'a Coordinator, began: Moment) -> Self {
        Self {
            coordinator,
            admission: Admission::new(began),
            woken: None,
        }
    }

    /// Waits until the limiter allows an attempt, but not beyond `deadline`. If the try is held
    /// back, calls `before_wait` and advances `now`. Cancel safe.
    pub(super) async fn acquire(
        &mut self,
        request: &LockRequest<'_>,
        deadline: Moment,
        now: &mut Moment,
        mut before_wait: impl FnMut(),
    ) -> Result<Admitted, LockError> {
        let coordinator = self.coordinator;
        let mut admitted = Admitted::AtOnce;
        loop {
            let is_first = self.woken.is_none();
            let mut waker =
                || Arc::clone(self.woken.get_or_insert_with(|| Arc::new(Notify::new())));
            let step = coordinator.queues.update(|local| {
                local.request_admission(&mut self.admission, &mut waker, deadline, *now)
            });
            let until = match step {
                AdmissionStep::Attempt => return Ok(admitted),
                AdmissionStep::GiveUp => return Err(coordinator.not_sent_error(request.claim)),
                AdmissionStep::HoldBack(until) => until,
            };
            before_wait();
            admitted = Admitted::AfterWaiting;
            if is_first {
                coordinator.record_held_back();
            }
            let woken = waker();
            let sleeping = timeout(now.until(until), woken.notified()).map(drop);
            coordinator
                .drain
                .interrupt(request.cutoff, sleeping)
                .await?;
            *now = coordinator.nodes.now();
        }
    }

    pub(super) fn give_back(&mut self) {
        if !self.admission.is_idle() {
            let queues = &self.coordinator.queues;
            queues.update(|local| local.leave_limiter(&mut self.admission));
        }
    }
}

impl Drop for TryAdmission<'_> {
    fn drop(&mut self) {
        self.give_back();
    }
}
