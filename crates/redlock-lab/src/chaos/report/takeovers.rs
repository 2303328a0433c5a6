//! The takeovers of a run, among which the user looks for the cause of a failed check. They have
//! times in UTC, because the service's own data and logs do.

use std::fmt::Write as _;
use std::time::Duration;

use redlock_console::clock::nanos;
use redlock_console::output::escaped;
use serde_json::{Value, json};

use super::json::round_to_micros;
use super::service::participle;
use super::text::pluralize;
use super::{ReportData, damage};
use crate::chaos::plan::FaultAction;
use crate::chaos::run_log::RunLog;
use crate::chaos::scenario::ClientFault;
use crate::chaos::service::hold::ObservedHold;
use crate::chaos::service::log::Hit;

/// The maximum number of takeovers listed on the page. report.json has all of them.
const LISTED_MAX: usize = 500;
/// The maximum number of suspects that the verdict names.
const SUSPECTS_NAMED: usize = 3;
/// How long after its fault a stale holder may still be completing its work.
const STALE_WORK_TIME: Duration = Duration::from_secs(1);

const FENCING_CAUSE: &str = "If the stale instance did the damage, one possible cause is a write \
    without fencing (docs/fencing.md).";
const OTHER_CAUSES: &str = "work outside the lock, such as a read before the lock is acquired, a \
    guard that is dropped early, or work that continues after a lock error";

/// A conflicting hold of another instance that began during a fault of the lock's holder.
pub(super) struct Takeover<'a> {
    stale: Hit<'a>,
    next: &'a ObservedHold,
    /// The number of the fault in the timeline.
    fault_number: usize,
    /// Whether the takeover was *open* at a [time of the damage](damage::find_times): it had begun, and
    /// the stale holder could still be at work.
    is_suspect: bool,
}

/// Returns the suspects and then the other takeovers, each in the order of time.
pub(super) fn find(log: &RunLog) -> Vec<Takeover<'_>> {
    let damages = damage::find_times(log);
    let hits = log.numbered_hits().filter(|(hit, _)| hit.was_taken_over());
    let mut takeovers = Vec::from_iter(hits.filter_map(|(stale, fault_number)| {
        let next = stale.successor?;
        let closed_at = stale.fault.healed_at.unwrap_or(log.ended_at) + nanos(STALE_WORK_TIME);
        let mut times = damages.iter();
        Some(Takeover {
            stale,
            next,
            fault_number,
            is_suspect: times.any(|time| next.from <= *time.end() && *time.start() <= closed_at),
        })
    }));
    takeovers.sort_by_key(|takeover| (!takeover.is_suspect, takeover.next.from));
    takeovers
}

/// Returns the stale holds of the suspects.
pub(super) fn suspected_holds(log: &RunLog) -> impl Iterator<Item = &ObservedHold> {
    let suspects = find(log).into_iter().filter(|one| one.is_suspect);
    suspects.map(|one| one.stale.hold)
}

/// Says where to look for the cause of a failed check. Returns `None` if the check has not failed,
/// or if the run has seen no lock of a service.
pub(super) fn advice(data: ReportData<'_>) -> Option<String> {
    let log = data.log;
    log.service.check_failure()?;
    log.service.locks.holds().first()?;
    let takeovers = find(log);
    let suspects = &takeovers[..takeovers.partition_point(|one| one.is_suspect)];
    Some(match suspects {
        [] if takeovers.is_empty() => format!(
            "The run had no takeover from a stale holder. If the check is right, look for \
             {OTHER_CAUSES}."
        ),
        [] if damage::find_times(log).is_empty() => format!(
            "The run had {}, which report.html and --json list. If the check prints the time of the \
             damage in RFC 3339, the verdict names those that were open then. {FENCING_CAUSE} \
             Otherwise look for {OTHER_CAUSES}.",
            pluralize(takeovers.len(), "takeover")
        ),
        [] => format!(
            "No takeover was open at the times that the check names. If the check is right, look for \
             {OTHER_CAUSES}."
        ),
        [_, ..] => {
            let named = suspects.iter().take(SUSPECTS_NAMED);
            let mut named = Vec::from_iter(named.map(|one| one.describe(data)));
            if suspects.len() > SUSPECTS_NAMED {
                named.push("report.html and --json list the rest".to_owned());
            }
            format!(
                "The times that the check names match {} of {}: {}. {FENCING_CAUSE} \
                 Otherwise look for {OTHER_CAUSES}.",
                suspects.len(),
                pluralize(takeovers.len(), "takeover"),
                named.join("; "),
            )
        }
    })
}

/// Renders the table of takeovers, if the check has failed.
pub(super) fn html_section(data: ReportData<'_>) -> String {
    let takeovers = find(data.log);
    if takeovers.is_empty() || data.log.service.check_failure().is_none() {
        return String::new();
    }
    let mut rows = String::new();
    for takeover in takeovers.iter().take(LISTED_MAX) {
        let cells = takeover.cells(data).map(|cell| escaped(&cell));
        let class = if takeover.is_suspect {
            " class=\"suspect\""
        } else {
            ""
        };
        let _ = write!(rows, "<tr{class}><td>{}</td></tr>", cells.join("</td><td>"));
    }
    let suspects = if takeovers[0].is_suspect {
        "The highlighted takeovers were open at a time that the check names. "
    } else {
        ""
    };
    let more = match takeovers.len().saturating_sub(LISTED_MAX) {
        0 => String::new(),
        more => format!("<p>{more} more are in report.json.</p>"),
    };
    format!(
        "<h2>Takeovers</h2>\n<p class=\"legend\">{suspects}A stale instance can do harm after the takeover. A \
         paused one does so when it resumes. 0 s is {}, or {:.3} in Unix time.</p>\
         <table><thead><tr><th>taken over (UTC)</th><th>lock</th><th>stale instance</th>\
         <th>next instance</th><th>fault</th><th>stale instance resumed (UTC)</th></tr></thead>\
         <tbody>{rows}</tbody></table>{more}\n",
        data.utc(data.log.began_at),
        data.unix_time(data.log.began_at).as_secs_f64(),
    )
}

/// Returns the field `takeovers` of report.json.
pub(super) fn as_json(data: ReportData<'_>) -> Value {
    let takeovers = find(data.log);
    takeovers.iter().map(|one| one.as_json(data)).collect()
}

impl Takeover<'_> {
    /// When the stale holder went on with its work. A killed one never does, although its instance
    /// is restarted.
    fn resumed_at(&self) -> Option<u64> {
        let Hit { fault, .. } = self.stale;
        let is_kill =
            matches!(fault.action, FaultAction::Client { fault, .. } if fault == ClientFault::Kill);
        fault.resumed_at.filter(|_| !is_kill)
    }

    /// Describes the takeover as a sentence without a full stop.
    fn describe(&self, data: ReportData<'_>) -> String {
        let Hit { fault, hold, .. } = self.stale;
        let instances = &data.log.service.instances;
        format!(
            "{} took over {} at {}, while {} was {} (fault {})",
            instances[self.next.instance].name,
            hold.label(),
            data.format_moment(self.next.from),
            instances[hold.instance].name,
            participle(fault),
            self.fault_number,
        )
    }

    fn cells(&self, data: ReportData<'_>) -> [String; 6] {
        let Hit { fault, hold, .. } = self.stale;
        let instances = &data.log.service.instances;
        let resumed = self.resumed_at().map(|at| data.format_moment(at));
        [
            data.format_moment(self.next.from),
            hold.label(),
            instances[hold.instance].name.clone(),
            instances[self.next.instance].name.clone(),
            format!("{}: {}", self.fault_number, participle(fault)),
            resumed.unwrap_or_else(|| "never".to_owned()),
        ]
    }

    fn as_json(&self, data: ReportData<'_>) -> Value {
        let Hit { fault, hold, .. } = self.stale;
        json!({
            "at": round_to_micros(data.seconds_since_start(self.next.from)),
            "utc": data.utc(self.next.from),
            "lock": hold.name(),
            "stale": hold.instance,
            "next": self.next.instance,
            "fault": self.fault_number,
            "nemesis": fault.name,
            "suspect": self.is_suspect,
            "resumed_utc": self.resumed_at().map(|at| data.utc(at)),
        })
    }
}
