//! The beginning and the end of the fault phase.

use std::time::Duration;

use redlock_console::{Failure, clock};

use super::super::judge::stalls;
use super::Runner;

/// How long clients may take to connect at startup.
const READY_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the faults wait for the service's first lock without `--start-timeout`. They then begin
/// anyway, because the service may lock rarely, or in a way that the tool cannot observe.
const FIRST_LOCK_WAIT: Duration = Duration::from_mins(1);
/// How often the service's recovery is examined. Each examination reads all holds.
const RECOVERY_POLL_INTERVAL: Duration = Duration::from_millis(500);

impl Runner<'_> {
    /// Starts the service once the clients are ready, and begins the fault phase once the service
    /// has acquired a lock or the wait for it is over.
    pub(super) async fn advance_startup(&mut self) -> Result<(), Failure> {
        if let Some(unready) = self.log.why_not_ready() {
            // Allow for a quarantine: nodes that were not declared new (as by `redlock init`)
            // cannot vote until it has passed.
            let limit = READY_TIMEOUT + self.run.guarantees.quarantine.length;
            if clock::since(self.log.started_at) > limit {
                let reason = format!("fault injection never started: {unready} within {limit:?}");
                self.log.abort_reasons.push(reason);
            }
            return Ok(());
        }
        if self.log.service.started_at.is_none()
            && let Err(failure) = self.service.start_instances().await
        {
            self.log.abort_reasons.push(failure.to_string());
            return Err(failure);
        }
        let started_at = *self.log.service.started_at.get_or_insert_with(clock::now);
        let limit = self.setup.start_timeout.unwrap_or(FIRST_LOCK_WAIT);
        if self.log.service.is_starting() && !limit.is_zero() {
            if clock::since(started_at) < limit {
                return Ok(());
            }
            if self.setup.start_timeout.is_some() {
                self.log.abort_reasons.push(format!(
                    "the service acquired no lock within the --start-timeout of {limit:?}; it must \
                     connect to REDLOCK_NODES and get work to do"
                ));
                return Ok(());
            }
        }
        self.log.began_at = clock::now();
        Ok(())
    }

    /// Whether the faults, the clients' work and the service's recovery period are over.
    pub(super) fn is_complete(&mut self, elapsed: Duration) -> bool {
        let scenario = &self.run.scenario;
        if elapsed < scenario.duration + self.queue.extension()
            || !self.queue.is_finished()
            || !self.aimer.is_idle()
            || self.log.increments < self.setup.goal.sections
            || clock::since(self.examined_at) < RECOVERY_POLL_INTERVAL
        {
            return false;
        }
        self.examined_at = self.now();
        stalls::is_recovery_decided(&self.log, &self.run.guarantees, scenario, self.examined_at)
    }
}
