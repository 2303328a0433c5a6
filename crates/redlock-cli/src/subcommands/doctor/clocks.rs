//! Checks that compare the nodes' clocks with each other and with the local clock. Does no IO.

use std::time::Duration;

use redlock_console::output::{setting, short};
use redlock_quorum::{ClockRate, Settings};

use super::findings::{Finding, problem};
use crate::node_report::SurveyedNode;

/// Up to this offset, `doctor` advises adjusting a clock gradually (slewing) instead of making it
/// jump (stepping). NTP corrects such an offset within minutes to hours. By default, chrony changes
/// the clock's rate by up to 8 %, and ntpd by 0.05 %.
const SLEWABLE_OFFSET_MAX: Duration = Duration::from_secs(2);

/// The end of each remedy that can step the clock of a node.
const STEP_WARNING: &str = "A step excludes a node from the quorum for up to 30 s, and a step \
     forward shortens its locks. Do not step the next node before all nodes vote again, and long \
     locks such as those of finished jobs have expired; follow docs/operations.md, \"Correct a \
     clock\".";

/// The uncertainty up to which every clock rate is shown: a tenth of the default `clock_drift_factor`.
const UNCERTAINTY_MAX_PPM: f64 = 1000.0;

/// Whether a measured rate says anything. Across a network, only a rate that exceeds its uncertainty does.
pub(super) fn is_rate_meaningful(rate: &ClockRate) -> bool {
    rate.uncertainty_ppm <= UNCERTAINTY_MAX_PPM.max(rate.ppm.abs())
}

/// Returns the findings about clock offsets. `skew` is how far the local clock is from the nodes'
/// clocks. It is `None` unless the skew prevents acquiring a lock.
pub(super) fn findings(
    nodes: &[SurveyedNode],
    settings: &Settings,
    skew: Option<Duration>,
) -> Vec<Finding> {
    let clocks = nodes.iter().filter_map(|node| Clock::of(node, settings));
    let clocks: Vec<_> = clocks.collect();
    let mut offsets: Vec<_> = clocks.iter().map(|clock| clock.offset).collect();
    offsets.sort_unstable();
    let Some(median) = offsets.get(offsets.len() / 2).copied() else {
        return Vec::new();
    };
    let skewed = skew.map(|skew| local_skew_finding(skew, median, settings));
    let mut findings = Vec::from_iter(skewed);
    // Look for outliers only if the nodes disagree with each other. An offset of the local clock
    // alone is harmless up to `max_clock_skew`, and a larger one is reported above.
    if clocks.iter().any(|clock| clock.deviates_from(median)) {
        findings.extend(outlier_findings(&clocks, settings));
    }
    findings
}

fn local_skew_finding(skew: Duration, median: i64, settings: &Settings) -> Finding {
    let side = if median > 0 { "behind" } else { "ahead of" };
    problem(
        Vec::new(),
        format!(
            "this machine's clock is {} {side} the nodes' clocks, which exceeds the \
             max_clock_skew of {}, so this host cannot acquire locks",
            short(skew),
            setting(settings.max_clock_skew())
        ),
        format!(
            "Run `chronyc tracking` or `timedatectl` on this machine and on the nodes, and \
             synchronize the wrong clock with NTP. {STEP_WARNING}"
        ),
    )
}

/// Returns a finding for each node whose clock deviates from the time that most clocks agree on.
fn outlier_findings(clocks: &[Clock<'_>], settings: &Settings) -> Vec<Finding> {
    let common = ClockGroup::most_common(clocks);
    let outliers = clocks
        .iter()
        .filter(|clock| clock.deviates_from(common.offset));
    // A tie: equally many clocks agree on a different time.
    let is_disputed = outliers.clone().any(|clock| {
        ClockGroup::agreeing_with(clocks, clock.offset).clock_count() == common.clock_count()
    });
    let finding = |clock: &Clock<'_>| {
        let apart = clock.distance_from(common.offset);
        let side = if clock.offset > common.offset {
            "ahead of"
        } else {
            "behind"
        };
        let doubt = if is_disputed {
            "There is no majority for either time, so run `chronyc tracking` on each machine to \
             find the wrong clock. The following applies if it is this node's. "
        } else {
            ""
        };
        problem(
            vec![clock.node.name.clone()],
            format!(
                "its clock is {} {side} {}; stepping it would make locks expire early or late by \
                 that much, which exceeds the drift allowance of {}",
                short(apart),
                common.describe_members(clocks.len() - 1),
                short(settings.clock_drift())
            ),
            format!("{doubt}{}", correction_advice(apart)),
        )
    };
    outliers.map(finding).collect()
}

fn correction_advice(apart: Duration) -> String {
    if apart <= SLEWABLE_OFFSET_MAX {
        "Let NTP correct the clock gradually (slewing) instead of stepping it. \
         clock_drift_factor has to cover the slew rate; see \
         docs/configuration.md, \"Choose the drift\"."
            .to_owned()
    } else {
        format!("Its clock needs a step. {STEP_WARNING}")
    }
}

/// The measured clock of a node.
struct Clock<'a> {
    node: &'a SurveyedNode,
    /// How far the node's clock is ahead of the local clock, in microseconds.
    offset: i64,
    /// The largest offset that is not reported. It is the allowance for clock drift plus the
    /// measurement error (one round trip).
    tolerance: Duration,
}

impl<'a> Clock<'a> {
    /// Returns the node's clock, or `None` if the node was not measured.
    fn of(node: &'a SurveyedNode, settings: &Settings) -> Option<Self> {
        let measured = node.measured.as_ref()?;
        Some(Self {
            node,
            offset: measured.clock_offset_micros,
            tolerance: settings.clock_drift() + node.median_round_trip().unwrap_or_default(),
        })
    }

    fn deviates_from(&self, offset: i64) -> bool {
        self.distance_from(offset) > self.tolerance
    }

    fn distance_from(&self, offset: i64) -> Duration {
        Duration::from_micros(self.offset.abs_diff(offset))
    }
}

/// A group of clocks that agree on the time, within their tolerance.
struct ClockGroup {
    /// How far the group's time is ahead of the local clock, in microseconds.
    offset: i64,
    is_ours: bool,
    nodes: usize,
}

impl ClockGroup {
    /// Returns the largest group of agreeing clocks. The local clock's group wins a tie.
    fn most_common(clocks: &[Clock<'_>]) -> Self {
        let ours = Self::agreeing_with(clocks, 0);
        let others = clocks.iter().filter(|clock| clock.deviates_from(0));
        let others = others.map(|clock| Self::agreeing_with(clocks, clock.offset));
        others.fold(ours, |most, next| {
            if next.clock_count() > most.clock_count() {
                next
            } else {
                most
            }
        })
    }

    fn agreeing_with(clocks: &[Clock<'_>], offset: i64) -> Self {
        let nodes = clocks.iter().filter(|clock| !clock.deviates_from(offset));
        Self {
            offset,
            is_ours: offset == 0,
            nodes: nodes.count(),
        }
    }

    fn clock_count(&self) -> usize {
        self.nodes + usize::from(self.is_ours)
    }

    /// Names the clocks in this group, for a message about a node that deviates from them. `others`
    /// is the number of nodes apart from the deviating one.
    fn describe_members(&self, others: usize) -> String {
        let nodes = if self.nodes == others {
            "the other nodes'".to_owned()
        } else {
            format!("{} of {others} other nodes'", self.nodes)
        };
        match (self.is_ours, self.nodes) {
            (true, 0) => "this machine's".to_owned(),
            (true, _) => format!("this machine's and {nodes}"),
            (false, _) => nodes,
        }
    }
}

#[cfg(test)]
mod tests;
