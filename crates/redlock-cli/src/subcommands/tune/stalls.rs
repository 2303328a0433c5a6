//! The decision which stalls the timeouts cover, and the advice about the others. Does no IO.

use std::time::Duration;

use redlock_console::output::{setting, short};
use redlock_quorum::Settings;
use redlock_quorum::internal::{HolderTimings, shortest_duration};

use super::delays::{Delays, OUTAGE_MAX, length, time_without_quorum};
use super::requirements;
use super::rules::{self, STALL_MAX};

/// The delays of all nodes, and the range within which they may raise `node_timeout`.
pub(super) struct Stalls<'a> {
    nodes: &'a [Delays],
    timings: HolderTimings,
    most: Duration,
}

impl<'a> Stalls<'a> {
    /// `timings` has the values that would be recommended without stalls.
    pub(super) fn new(nodes: &'a [Delays], timings: HolderTimings) -> Self {
        Self {
            nodes,
            timings,
            most: rules::stall_limit(timings).max(timings.node_timeout),
        }
    }

    /// Returns the recommended `node_timeout`. A disk raises it even if its
    /// [wait](Delays::disk_wait) is out of range, because most votes meet only one slow sync.
    pub(super) fn node_timeout(&self) -> Duration {
        let least = self.timings.node_timeout;
        let in_range = self
            .nodes
            .iter()
            .filter(|node| node.recurring_stall() <= self.most);
        let needed = in_range
            .map(|node| rules::cover_stall(least, node.recurring_stall(), node.slow_vote()));
        needed.max().unwrap_or(least).min(self.most)
    }

    /// Returns the longest recurring delay that the recommended `node_timeout` covers.
    pub(super) fn longest_covered(&self) -> Duration {
        let delays = self.nodes.iter().map(Delays::recurring_delay);
        let covered = delays.filter(|delay| *delay <= self.most);
        covered.max().unwrap_or_default()
    }

    /// Describes the votes that took longer than `median`, and the delays beyond `node_timeout`.
    pub(super) fn findings(&self, median: Duration, node_timeout: Duration) -> Vec<String> {
        let mut findings = Vec::new();
        if let Some(node) = self.nodes.iter().max_by_key(|node| node.slow_vote())
            && node.slow_vote() > median
        {
            let vote = short(node.slow_vote());
            findings.push(format!("the slow votes of {} take {vote}", node.name));
        }
        for node in self.nodes {
            findings.extend(describe_late_replies(node, node_timeout));
            findings.extend(describe_outage(node, node_timeout));
            if node.disk_wait() > self.most {
                let wait = short(node.disk_wait());
                findings.push(format!(
                    "a vote of {} can wait {wait} for two disk syncs, if its disk is the cause",
                    node.name
                ));
            }
        }
        findings
    }

    /// Returns what the user must do about the worst fault that no proposal covers, if any.
    pub(super) fn remedy(&self, settings: &Settings) -> Option<String> {
        if time_without_quorum(self.nodes, settings.tolerated_failures()) > OUTAGE_MAX {
            let repair = self.advise_repair(|node| !node.outages.is_empty());
            return Some(format!("the quorum was lost, so {repair}"));
        }
        let longest = self.longest_uncovered()?;
        if longest <= STALL_MAX {
            let advice = match self.covering(longest, settings) {
                Ok(HolderTimings { ttl, .. }) => format!(
                    "raise {} to {}, and run `redlock tune` again",
                    rules::ttl_settings_to_raise(ttl, settings.max_ttl()),
                    setting(ttl),
                ),
                Err(_) => self.advise_repair(|node| node.recurring_delay() > self.most),
            };
            return Some(format!(
                "the ttl is too short for a timeout that covers {}, so {advice}",
                short(longest),
            ));
        }
        let limit = self.most.max(STALL_MAX);
        Some(format!(
            "no proposal covers a delay of more than {}, so {}",
            setting(limit),
            self.advise_repair(|node| node.recurring_delay() > limit),
        ))
    }

    /// Checks that the requirements allow the longer TTL that a stall needs, if any.
    ///
    /// # Errors
    ///
    /// The timings that the stall needs.
    pub(super) fn check_coverable(&self, settings: &Settings) -> Result<(), HolderTimings> {
        let stall = self.longest_uncovered().filter(|stall| *stall <= STALL_MAX);
        stall.map_or(Ok(()), |stall| self.covering(stall, settings).map(drop))
    }

    fn longest_uncovered(&self) -> Option<Duration> {
        let longest = self.nodes.iter().map(Delays::recurring_delay).max();
        longest.filter(|longest| *longest > self.most)
    }

    /// Returns timings with a longer TTL that cover `stall`; as an error if they miss a requirement.
    fn covering(
        &self,
        stall: Duration,
        settings: &Settings,
    ) -> Result<HolderTimings, HolderTimings> {
        let usual = HolderTimings {
            ttl: rules::ttl_for_stall(self.timings, stall),
            node_timeout: Duration::from_millis(stall.as_micros().div_ceil(1_000) as u64),
            ..self.timings
        };
        let shortest = shortest_duration(&(self.timings.ttl..=usual.ttl), |ttl| {
            rules::survives_outages(HolderTimings { ttl, ..usual })
        });
        let ttl = shortest.unwrap_or(usual.ttl);
        let fitted = requirements::with_required_ttl(settings, usual);
        fitted
            .filter(|fitted| fitted.ttl >= ttl)
            .ok_or(HolderTimings { ttl, ..usual })
    }

    fn advise_repair(&self, is_faulty: impl Fn(&Delays) -> bool) -> String {
        let faulty = self.nodes.iter().filter(|node| is_faulty(node));
        let names: Vec<_> = faulty.map(|node| node.name.as_str()).collect();
        format!(
            "repair {}: check the server's log, disk and network, and look for slow commands with \
             `SLOWLOG GET`",
            names.join(" and ")
        )
    }
}

fn describe_late_replies(node: &Delays, node_timeout: Duration) -> Option<String> {
    let late = node.replies.iter().filter(|reply| **reply > node_timeout);
    let name = &node.name;
    let longest = short(*late.clone().max()?);
    Some(match late.count() {
        1 => format!(
            "{name} once took {longest} to reply (a longer --duration shows if that recurs)"
        ),
        times => format!("{name} replied too late {times} times, after up to {longest}"),
    })
}

fn describe_outage(node: &Delays, node_timeout: Duration) -> Option<String> {
    let name = &node.name;
    if node.outages.last()?.end == Duration::MAX {
        return Some(format!("{name} was unavailable when the measurement ended"));
    }
    let total: Duration = node.outages.iter().map(length).sum();
    (total > node_timeout).then(|| format!("{name} was unavailable for {} in total", short(total)))
}
