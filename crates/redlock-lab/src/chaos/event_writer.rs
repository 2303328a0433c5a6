//! The client's side of event reporting: writes each event to stdout, and tracks a held lease to
//! report its changes to the parent.

use std::io::Write as _;
use std::time::Duration;

use redlock_console::clock;
use redlock_quorum::{Guard, Loss};
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::client::CHECK_INTERVAL;
use super::event::{Event, EventKind};

/// A deadline must advance by more than this (1 ms, in nanoseconds) to count as a renewal. The
/// deadline is computed as now plus the remaining validity, so it varies slightly between checks.
const RENEWAL_THRESHOLD: u64 = 1_000_000;

/// The state of a held lease as last reported to the parent process. Dropping this value reports
/// the release, so the parent learns of it even if the client's work is cancelled.
pub(super) struct ReportedLease {
    deadline: u64,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Held,
    /// The lease has expired, but the guard has not signalled a loss yet.
    Expired,
    /// The loss of the lease has been reported.
    LossReported,
}

impl ReportedLease {
    pub(super) fn begin(guard: &Guard, slot: Option<usize>) -> Self {
        let (at, left) = sample_validity(guard);
        let fencing_token = guard.fencing_token().get();
        let token = guard.token().to_owned();
        emit_event_at(
            at,
            EventKind::Acquired {
                deadline: at + left,
                fencing_token,
                token,
                slot,
            },
        );
        Self {
            deadline: at + left,
            state: State::Held,
        }
    }

    /// Checks the lease, and reports an expiry or a renewal since the last check.
    pub(super) fn report_changes(&mut self, guard: &Guard) {
        let (at, left) = sample_validity(guard);
        match (self.state, left) {
            (State::Held, 0) => {
                emit_event_at(at, EventKind::Over);
                self.state = State::Expired;
            }
            (State::Expired | State::LossReported, 0) => {}
            (State::Held, left) if at + left <= self.deadline + RENEWAL_THRESHOLD => {}
            (State::Held | State::Expired | State::LossReported, left) => {
                self.deadline = at + left;
                emit_event_at(
                    at,
                    EventKind::Renewed {
                        deadline: self.deadline,
                    },
                );
            }
        }
    }

    /// Waits for `time`, and meanwhile reports renewals, expiry and loss of the lease.
    pub(super) async fn report_changes_for(&mut self, time: Duration, guard: &Guard) {
        let mut polls = interval(CHECK_INTERVAL);
        let ended = sleep(time);
        polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
        tokio::pin!(ended);
        loop {
            tokio::select! {
                biased;
                loss = guard.lost(), if self.state != State::LossReported => self.report_loss(&loss),
                () = &mut ended => return,
                _ = polls.tick() => self.report_changes(guard),
            }
        }
    }

    pub(super) fn report_loss(&mut self, loss: &Loss) {
        emit_event(EventKind::Lost {
            why: loss.to_string(),
        });
        self.state = State::LossReported;
    }
}

impl Drop for ReportedLease {
    fn drop(&mut self) {
        if self.state != State::LossReported {
            emit_event(EventKind::Released);
        }
    }
}

/// Returns the current time and the lease's remaining validity, both in nanoseconds. The validity
/// is 0 once the lease has ended.
fn sample_validity(guard: &Guard) -> (u64, u64) {
    // Callers add the two values to get the deadline. Reading the clock first ensures that a delay
    // between the two readings makes that sum too early, never too late.
    let before = clock::now();
    (before, clock::nanos(guard.remaining()))
}

pub(super) fn emit_event(what: EventKind) {
    emit_event_at(clock::now(), what);
}

/// Writes an event to stdout immediately and in a single write, which blocks for microseconds. A
/// buffered line would be lost if the process were killed.
pub(super) fn emit_event_at(at: u64, what: EventKind) {
    let Ok(mut line) = serde_json::to_string(&Event { at, what }) else {
        return;
    };
    line.push('\n');
    // If the parent no longer reads the pipe, this process is about to exit anyway.
    let _ = std::io::stdout().lock().write_all(line.as_bytes());
}
