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
mod tests {
    use redlock_quorum::Redlock;

    use super::*;
    use crate::node_report::Measurements;

    /// A round trip of 4 ms makes a sample of a second uncertain by 0.4 %.
    #[test]
    fn the_rate_of_a_distant_clock_is_meaningful_only_if_it_exceeds_its_uncertainty() {
        for (ppm, is_meaningful) in [(13_000.0, true), (-83_000.0, true), (3_000.0, false)] {
            let mut rate = ClockRate::default();
            rate.ppm = ppm;
            rate.uncertainty_ppm = 4_000.0;
            assert_eq!(is_rate_meaningful(&rate), is_meaningful, "{ppm}");
        }
    }

    #[test]
    fn a_clock_offset_is_a_problem_if_correcting_it_would_affect_leases() {
        let urls = ["redis://a", "redis://b", "redis://c"];
        let settings = Redlock::builder().nodes(urls).settings().unwrap();
        let skew = Some(Duration::from_secs(61));
        let table: [([i64; 3], Option<Duration>, &[&str]); 9] = [
            ([0, 5, -90], None, &[]),
            (
                [0, 5, -1500],
                None,
                &[
                    "c: its clock is 1.5 s behind this machine's and the other nodes'; stepping it \
                 would make locks expire early or late by that much, which exceeds the drift \
                 allowance of 102 ms. Let NTP correct the clock gradually (slewing) instead of stepping \
                 it. clock_drift_factor has to cover the slew rate",
                ],
            ),
            (
                [0, 104, 0],
                None,
                &["b: its clock is 104 ms ahead of this machine's and the other nodes'"],
            ),
            // The bug: "slew it", which takes days.
            ([0, 5, -3_600_000], None, &["Its clock needs a step."]),
            // All nodes agree, so this machine's clock is wrong. The offset is harmless until fencing
            // tokens are refused.
            ([30_000, 30_005, 29_990], None, &[]),
            (
                [-61_000; 3],
                skew,
                &[": this machine's clock is 1m 1s ahead of the nodes'"],
            ),
            // The bug: the advice was to step the only correct clock.
            (
                [0, 3000, 3000],
                None,
                &[
                    "b: its clock is 3.0 s ahead of this machine's and 1 of 2 other nodes'",
                    "There is no majority for either time, so run `chronyc tracking`",
                ],
            ),
            (
                [3000, 3000, 0],
                None,
                &["a: its clock is 3.0 s ahead", "b: its clock is 3.0 s ahead"],
            ),
            // No node agrees with this machine's clock.
            (
                [3000, 3000, 3000 - 500],
                None,
                &["c: its clock is 500 ms behind the other nodes'"],
            ),
        ];
        for (offsets, skew, expected) in table {
            let measured = offsets.map(|millis| Measurements {
                clock_offset_micros: millis * 1000,
                ..Measurements::default()
            });
            let named = ["a", "b", "c"].into_iter().zip(measured);
            let nodes = named.map(|(name, measured)| SurveyedNode {
                name: name.to_owned(),
                measured: Some(measured),
                ..SurveyedNode::default()
            });
            let nodes: Vec<_> = nodes.collect();
            let findings = findings(&nodes, &settings, skew);
            assert_eq!(findings.len(), expected.len(), "{findings:#?}");
            for (finding, expected) in findings.iter().zip(expected) {
                let nodes = finding.nodes.concat();
                let message = format!("{nodes}: {}. {}", finding.what, finding.advice);
                assert!(message.contains(expected), "{message}");
            }
        }
    }
}
