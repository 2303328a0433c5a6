//! The progress display of a run: a status line, redrawn in place on a terminal, and one line for
//! each fault.

use std::io::{self, IsTerminal as _};
use std::time::Duration;

use redlock_console::{Report, clock, stderr};

use super::run_log::RunLog;

/// The time between two updates of the status line on a terminal.
const REDRAW_INTERVAL: Duration = Duration::from_millis(100);
/// The time between two status lines when stderr is not a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(5);
/// The ANSI sequence that clears the line to the right of the cursor.
const CLEAR: &str = "\x1b[K";

/// Shows the progress of a run on stderr. Stdout is reserved for the verdict.
#[derive(Debug)]
pub(super) struct Progress {
    style: Style,
    shown_at: u64,
    duration: Duration,
    /// When a quarantine that outlasts the faults should have released a quorum.
    pub(super) quorum_at: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Style {
    Quiet,
    Lines,
    Terminal,
}

impl Progress {
    /// Creates the display for a run that is planned to last `duration`.
    pub(super) fn new(report: Report, duration: Duration) -> Self {
        let style = match report {
            Report::Quiet => Style::Quiet,
            Report::Speaking if io::stderr().is_terminal() => Style::Terminal,
            Report::Speaking => Style::Lines,
        };
        Self {
            style,
            shown_at: 0,
            duration,
            quorum_at: None,
        }
    }

    fn print_timestamped_line(&mut self, text: &str, log: &RunLog) {
        let at = clock::since(log.began_at).as_secs_f64();
        match self.style {
            Style::Quiet => {}
            Style::Lines => stderr::say(format!("{at:>6.1}  {text}\n").into_bytes()),
            Style::Terminal => stderr::say(format!("\r{at:>6.1}  {text}{CLEAR}\n").into_bytes()),
        }
    }

    /// Prints or redraws the status line, if an update is due.
    pub(super) fn update_status_if_due(&mut self, log: &RunLog) {
        let interval = match self.style {
            Style::Quiet => return,
            Style::Lines => LINE_INTERVAL,
            Style::Terminal => REDRAW_INTERVAL,
        };
        if clock::since(self.shown_at) < interval {
            return;
        }
        self.shown_at = clock::now();
        let line = self.status_line(log);
        match self.style {
            Style::Quiet => {}
            Style::Lines => stderr::say(format!("{line}\n").into_bytes()),
            Style::Terminal => stderr::say(format!("\r{line}{CLEAR}").into_bytes()),
        }
    }

    fn status_line(&self, log: &RunLog) -> String {
        if log.began_at == 0 && log.service.started_at.is_some() {
            return "        waiting for the service to acquire its first lock".to_owned();
        }
        if log.began_at == 0 {
            return "        the clients are connecting to the nodes".to_owned();
        }
        let elapsed = clock::since(log.began_at);
        let seconds = elapsed.as_secs_f64();
        if log.ended_at > 0 && log.service.check.is_some() {
            return format!("{seconds:>6.1}  checking and stopping the service");
        }
        if log.healed_at > 0 {
            let wait = self.describe_wait(log, clock::now());
            return format!("{seconds:>6.1}  all faults are healed; {wait}");
        }
        let broken = log
            .faults
            .iter()
            .filter(|applied| applied.healed_at.is_none());
        // Show the planned duration only until it has passed. A run continues beyond it for
        // postponed faults, for the service's recovery, and for the required counter increments.
        let all = if elapsed < self.duration {
            format!(" of {}", self.duration.as_secs())
        } else {
            String::new()
        };
        format!(
            "{seconds:>6.1}{all} s  {} locks, {} faults ({} active)",
            match log.service.instances.len() {
                0 => log.acquired_lock_count(),
                _ => log.service.locks.holds().len(),
            },
            log.faults.len(),
            broken.count(),
        )
    }

    /// Says what the run waits for after the faults.
    fn describe_wait(&self, log: &RunLog, now: u64) -> String {
        if log.blocked_since.is_none() {
            return if log.is_service_watched {
                "watching the service".to_owned()
            } else {
                "waiting for each client to acquire a lock".to_owned()
            };
        }
        // The time is an estimate, because a quarantine begins only when a client notices the loss.
        let left = self.quorum_at.unwrap_or(now).saturating_sub(now);
        match Duration::from_nanos(left).as_secs() {
            0 => "a quarantine still stops locking".to_owned(),
            seconds => format!("a quarantine stops locking for about {seconds} s more"),
        }
    }

    /// Prints that the fault at `index` in the log has taken effect.
    pub(super) fn print_fault_applied(&mut self, log: &RunLog, index: usize) {
        let applied = &log.faults[index];
        let mut text = log.describe_fault(&applied.action, applied.name);
        let locks = Vec::from_iter(log.locks_hit_by(applied));
        if !locks.is_empty() {
            text.push_str(&format!(
                " while holding {}",
                locks.join(", ").escape_debug()
            ));
        }
        self.print_timestamped_line(&text, log);
    }

    /// Prints that the fault at `index` in the log has been healed.
    pub(super) fn print_fault_healed(&mut self, log: &RunLog, index: usize) {
        let applied = &log.faults[index];
        self.print_timestamped_line(
            &format!(
                "{} healed ({})",
                log.victim_name(&applied.action),
                applied.name
            ),
            log,
        );
    }

    /// Clears the status line on a terminal.
    pub(super) fn clear_status_line(&mut self) {
        if self.style == Style::Terminal {
            stderr::say(format!("\r{CLEAR}").into_bytes());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chaos::judge::tests::{at, run};

    #[test]
    fn a_quarantine_is_named_only_while_it_blocks_the_clients() {
        let mut progress = Progress::new(Report::Quiet, Duration::from_secs(60));
        progress.quorum_at = Some(at(80_000));
        let mut log = run(1);
        for (is_blocked, now, expected) in [
            (false, 60_000, "waiting for each client to acquire a lock"),
            (
                true,
                60_000,
                "a quarantine stops locking for about 20 s more",
            ),
            (true, 81_000, "a quarantine still stops locking"),
        ] {
            log.blocked_since = is_blocked.then(|| at(59_000));
            assert_eq!(progress.describe_wait(&log, at(now)), expected);
        }
    }
}
