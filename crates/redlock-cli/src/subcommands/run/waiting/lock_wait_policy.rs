//! The waiting policy for a job that many hosts start at the same time, and that only one of them
//! may run.
//!
//! The winning host keeps the lock for `--hold-at-least`. A host that waited longer would then get
//! the lock, and run the job a second time. So a host that has seen the lock held waits for
//! at most half of `--hold-at-least`, even if it then loses its quorum. A host that has seen only an
//! outage may wait longer; see [`OutageLimit`].

use std::time::Duration;

use redlock_console::processes::now;
use redlock_quorum::{LockError, Redlock};
use tokio::time::Instant;

use super::locks::{AcquiredLock, LockHandle};
use super::outage_notices::Overtime;
use super::skip_message::SAME_RUN_DIVISOR;

/// A host stops waiting at least this long before `--hold-at-least` ends, so that the job does not
/// run twice. Another host may have started this much earlier, and won the lock just before the
/// quorum was lost. That lock also expires this much earlier. A host that was still waiting would
/// then run the job again.
const START_SKEW_MARGIN: Duration = Duration::from_secs(1);
/// How long the hosts contend once the quorum is back: long enough for one of them to win even if
/// their first attempts collide.
const CONTENTION_PERIOD: Duration = Duration::from_secs(1);
/// The minimum remaining time for another attempt. With less, the attempt would only report a
/// timeout.
const ATTEMPT_MIN: Duration = Duration::from_millis(100);

/// How long a job waits while there is no quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OutageLimit {
    /// Almost all of `--hold-at-least`, so that an outage cannot make the job run twice.
    WithinHold,
    /// All of `max_wait`, because `--hold-at-least` may be too short even for one attempt.
    MaxWait,
}

/// The time limits for acquiring a job's lock.
pub(crate) struct JobWaitPolicy {
    /// When this run began.
    pub(crate) began: Instant,
    pub(crate) hold_at_least: Duration,
    /// The longest wait that the user allows.
    pub(crate) max_wait: Duration,
    pub(crate) outage_limit: OutageLimit,
    pub(crate) node_timeout: Duration,
}

impl JobWaitPolicy {
    /// The wait for a lock that another host holds.
    pub(crate) fn if_contended(&self) -> Duration {
        self.max_wait.min(self.hold_at_least / SAME_RUN_DIVISOR)
    }

    /// The wait for a quorum.
    fn longest(&self) -> Duration {
        let within_hold = self.hold_at_least.saturating_sub(START_SKEW_MARGIN);
        match self.outage_limit {
            OutageLimit::WithinHold => self.max_wait.min(within_hold),
            OutageLimit::MaxWait => self.max_wait,
        }
    }

    /// The time in which the job waits beyond the only limit that the library knows, if the user is
    /// to be told why. A job with `--conflict-exit-code 0` may yet be skipped, and cron would mail
    /// the notice.
    pub(crate) fn reported_overtime(&self) -> Option<Overtime> {
        match self.outage_limit {
            OutageLimit::WithinHold => None,
            OutageLimit::MaxWait => Some(Overtime {
                began: self.began,
                span: self.if_contended()..self.longest(),
            }),
        }
    }

    pub(crate) async fn lock(
        &self,
        redlock: &Redlock,
        locks: &LockHandle,
    ) -> Result<AcquiredLock, LockError> {
        let if_contended = self.if_contended();
        let longest = self.longest();
        // The error describes only the last attempt. This client makes none for any other lock.
        let was_held =
            |last: &LockError| last.is_contended() || redlock.stats().attempts.contended > 0;
        let mut last = match locks.lock(if_contended).await {
            Err(LockError::Timeout { last, .. }) if !was_held(&last) && longest > if_contended => {
                last
            }
            ended => return ended,
        };
        let round = CONTENTION_PERIOD + self.node_timeout;
        let left = || longest.saturating_sub(now() - self.began);
        let waited = loop {
            // Wait for a quorum, but keep time for one last attempt. The error is ignored: if the
            // quorum does not come back, that attempt reports why.
            let _ = redlock.ready(left().saturating_sub(round)).await;
            if left() < ATTEMPT_MIN {
                break longest;
            }
            last = match locks.lock(left().min(round)).await {
                Err(LockError::Timeout { last, .. }) => last,
                ended => return ended,
            };
            if was_held(&last) {
                break Duration::from_secs((now() - self.began).as_secs());
            }
        };
        Err(LockError::Timeout {
            max_wait: waited,
            last,
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test says what went wrong by failing")]

    use redlock_quorum::testing::InProcessCluster;
    use tokio::time::sleep;

    use super::*;
    use crate::subcommands::run::waiting::locks::LockKind;

    const HOLD: Duration = Duration::from_secs(50);

    /// Waits for the lock `job` while `events` take place. Returns the result and the whole seconds
    /// that it took. The nodes are cut off at first.
    async fn wait(
        max_wait: u64,
        outage_limit: OutageLimit,
        events: impl AsyncFnOnce(&InProcessCluster),
    ) -> (Result<(), LockError>, u64) {
        let cluster = InProcessCluster::new();
        let redlock = cluster.connect().await;
        let (keys, ttl) = (["job".to_owned()], Duration::from_secs(10));
        let locks = LockHandle::new(&redlock, LockKind::Exclusive, &keys, ttl).unwrap();
        cluster.cut_off();
        let wait = JobWaitPolicy {
            began: now(),
            hold_at_least: HOLD,
            max_wait: Duration::from_secs(max_wait),
            outage_limit,
            node_timeout: Duration::from_millis(50),
        };
        let waiting = async {
            let result = wait.lock(&redlock, &locks).await;
            (result.map(drop), (now() - wait.began).as_secs())
        };
        tokio::join!(waiting, events(&cluster)).0
    }

    /// The bug: the wait ended after 25 s, and no host ran the job.
    #[tokio::test(start_paused = true)]
    async fn a_job_acquires_its_lock_if_the_quorum_returns_after_half_of_hold_at_least() {
        let (result, _) = wait(60, OutageLimit::WithinHold, async |cluster| {
            sleep(Duration::from_secs(30)).await;
            cluster.reconnect();
        })
        .await;
        assert_eq!(result, Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn without_a_quorum_the_wait_ends_at_max_wait_or_just_before_hold_at_least() {
        for (max_wait, limit, expected) in [
            (10, OutageLimit::WithinHold, 10),
            (40, OutageLimit::WithinHold, 40),
            (60, OutageLimit::WithinHold, 49),
            (60, OutageLimit::MaxWait, 60),
        ] {
            let (result, waited) = wait(max_wait, limit, async |_| {}).await;
            let error = result.unwrap_err();
            let is_outage = matches!(error.reason(), LockError::NoQuorum { .. });
            assert!(is_outage, "{error}");
            assert_eq!(waited, expected);
        }
    }

    /// Another host started 5 s earlier, and took the lock before the outage.
    #[tokio::test(start_paused = true)]
    async fn an_outage_does_not_make_a_job_wait_for_another_hosts_lock() {
        let (result, _) = wait(60, OutageLimit::WithinHold, async |cluster| {
            cluster.take("job");
            sleep(Duration::from_secs(30)).await;
            cluster.reconnect();
            sleep(Duration::from_secs(15)).await;
            cluster.remove("job");
        })
        .await;
        assert!(result.unwrap_err().is_contended());
    }

    /// The bug: only the last attempt counted, so the host outwaited the hold, and repeated the job.
    #[tokio::test(start_paused = true)]
    async fn a_job_that_has_seen_its_lock_held_does_not_wait_out_an_outage() {
        let (result, waited) = wait(60, OutageLimit::MaxWait, async |cluster| {
            cluster.take("job");
            cluster.reconnect();
            sleep(Duration::from_secs(5)).await;
            cluster.cut_off();
            sleep(HOLD).await;
            cluster.remove("job");
            cluster.reconnect();
        })
        .await;
        assert!(result.is_err());
        assert_eq!(waited, 25);
    }
}
