//! The proposals of `redlock tune`: a value for each setting, with its reason and its cost. Does no
//! IO.

use std::fmt;
use std::time::Duration;

use redlock_console::output::{setting, short};
use redlock_console::settings::value_of;
use redlock_quorum::Settings;

use super::rules::{self, ROUND_TRIPS_IN_TTL, Verdict};
use crate::node_report::SurveyedNode;

/// The recommendation for one setting.
#[derive(Clone, Debug)]
pub(super) struct Proposal {
    pub(super) setting: &'static str,
    pub(super) in_use: Value,
    pub(super) verdict: Verdict<Value>,
    pub(super) reason: String,
    /// Describes the cost of the proposed value, or of the current value if it is kept.
    pub(super) cost: String,
}

/// The value of a setting.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Value {
    Time(Duration),
    Share(f64),
    Count(usize),
}

impl Proposal {
    pub(super) fn changes_value(&self) -> bool {
        self.proposed_value() != self.in_use
    }

    pub(super) fn proposed_value(&self) -> Value {
        self.verdict.proposed_or(self.in_use)
    }
}

/// Returns a proposal for each setting that the measurements can assess, or `None` if fewer than a
/// quorum of nodes replied.
pub(super) fn propose(settings: &Settings, nodes: &[SurveyedNode]) -> Option<Vec<Proposal>> {
    let mut medians: Vec<_> = nodes
        .iter()
        .filter_map(|one| one.vote_latency(50))
        .collect();
    medians.sort_unstable();
    let of_quorum = *medians.get(settings.quorum().saturating_sub(1))?;
    let (slowest, node) = nodes
        .iter()
        .filter_map(|node| Some((node.vote_latency(50)?, node)))
        .max_by_key(|(latency, _)| *latency)?;
    let votes = node.vote_latency_samples().len();
    let vote = format!(
        "a vote of {} takes {} (the median of {votes} samples)",
        node.name,
        short(slowest),
    );
    let apart = nodes
        .iter()
        .filter_map(min_rate_difference)
        .fold(0.0, f64::max);

    let mut proposals = Proposals { list: Vec::new() };
    let in_use = settings.node_timeout();
    let (slow_write, writer) = nodes
        .iter()
        .map(|node| (rules::slow_write(&node.writes), &node.name))
        .max()?;
    let stalls = nodes
        .iter()
        .map(|node| rules::recurring_stall(&node.slowest_replies, slow_write));
    let verdict =
        rules::judge_node_timeout(in_use, rules::latency_with_jitter(slowest, slow_write));
    let verdict = rules::cover_stall(verdict, in_use, stalls.max()?);
    let slow = if slow_write > slowest {
        format!("the slow votes of {writer} take {}; ", short(slow_write))
    } else {
        String::new()
    };
    let late: String = nodes
        .iter()
        .filter_map(|node| describe_late_replies(node, in_use))
        .collect();
    let node_timeout = proposals.add(
        ("node_timeout", in_use, verdict),
        format!("{vote}; {slow}{late}a vote that arrives after this timeout does not count"),
        |value| {
            format!(
                "without a quorum, an attempt takes {} to fail",
                setting(value)
            )
        },
    );
    let in_use = duration_setting(settings, "connect_timeout");
    proposals.add(
        (
            "connect_timeout",
            in_use,
            rules::judge_connect_timeout(in_use, slowest),
        ),
        format!("{vote}, and connecting takes several times as long"),
        |value| {
            format!(
                "connecting to an unresponsive address takes {} to fail",
                setting(value)
            )
        },
    );
    let in_use = settings.ttl();
    let shortest = rules::shortest_ttl(node_timeout, of_quorum);
    let verdict = rules::judge_ttl(in_use, shortest);
    let ttl = proposals.add(
        ("ttl", in_use, verdict),
        ttl_reason(shortest, of_quorum, verdict),
        |value| ttl_cost(value, settings),
    );
    let in_use = settings.max_ttl();
    proposals.add(
        ("max_ttl", in_use, rules::judge_max_ttl(in_use, ttl)),
        format!(
            "must cover the ttl of every lock; up to {}, it also determines the length of a \
             quarantine",
            setting(rules::longest_ttl())
        ),
        |value| format!("a lock with a ttl above {} is refused", setting(value)),
    );
    let in_use = clock_drift_factor(settings);
    proposals.add(
        (
            "clock_drift_factor",
            in_use,
            rules::judge_clock_drift_factor(in_use, apart),
        ),
        describe_uncovered_clock(settings, nodes).unwrap_or_else(|| {
            format!(
                "measured drift: {} %; clocks drift faster while NTP corrects them, and chrony's \
             default slew rate needs 0.09",
                to_percent(apart)
            )
        }),
        |value| format!("each lease is shorter by {} %", to_percent(value)),
    );
    let in_use = duration_setting(settings, "clock_drift_floor");
    proposals.add(
        (
            "clock_drift_floor",
            in_use,
            rules::judge_clock_drift_floor(in_use, ttl),
        ),
        "covers the millisecond resolution of Redis; clock jumps are left to the clock guard"
            .to_owned(),
        |value| format!("each lease is shorter by {}", setting(value)),
    );
    let in_use = settings.quorum();
    let all = settings.nodes();
    let allows_lost_writes = settings.nodes_allowing_lost_writes().next().is_some();
    proposals.add(
        (
            "quorum",
            in_use,
            rules::judge_quorum(in_use, all, allows_lost_writes),
        ),
        format!(
            "a quorum of {in_use} of {all} nodes tolerates {} down",
            settings.tolerated_failures()
        ),
        |value| format!("a lock waits for the fastest {value} nodes"),
    );
    Some(proposals.list)
}

/// Names a clock whose drift exceeds both the current factor and every factor that could be proposed.
fn describe_uncovered_clock(settings: &Settings, nodes: &[SurveyedNode]) -> Option<String> {
    let covered = clock_drift_factor(settings).max(rules::DRIFT_FACTOR_MAX);
    nodes.iter().find_map(|node| {
        let apart = min_rate_difference(node).filter(|apart| *apart > covered)?;
        Some(format!(
            "the clocks of {} and of this machine drift apart by {} %, which no valid factor covers \
             safely, so two clients can hold the same lock; repair the clock that is wrong",
            node.name,
            to_percent(apart)
        ))
    })
}

/// Describes a node's replies after `node_timeout`, as a clause that ends with a semicolon.
fn describe_late_replies(node: &SurveyedNode, node_timeout: Duration) -> Option<String> {
    let late = node
        .slowest_replies
        .iter()
        .filter(|reply| **reply > node_timeout);
    let name = &node.name;
    let longest = short(*late.clone().max()?);
    Some(match late.count() {
        1 => format!(
            "{name} once took {longest} to reply (a longer --duration shows if that recurs); "
        ),
        times => format!("{name} replied too late {times} times, after up to {longest}; "),
    })
}

/// Explains the TTL by the rule that decided it. `shortest` is the TTL that the nodes need.
fn ttl_reason(shortest: Duration, of_quorum: Duration, verdict: Verdict<Duration>) -> String {
    let purpose = if shortest == of_quorum * ROUND_TRIPS_IN_TTL {
        format!(
            "to cover {ROUND_TRIPS_IN_TTL} round trips of {}",
            short(of_quorum)
        )
    } else {
        "to leave time for repeating a renewal".to_owned()
    };
    let need = format!("a lease needs {} {purpose}", short(shortest));
    let longest = rules::longest_ttl();
    match verdict {
        _ if shortest > longest => format!(
            "{need}, but proposals are capped at {}, because a longer lease could outlast a \
             quarantine",
            setting(longest)
        ),
        Verdict::Keep => need,
        Verdict::Unsafe(ttl) | Verdict::Wasteful(ttl) => {
            format!(
                "{need}, and {} leaves a margin for rare pauses",
                setting(ttl)
            )
        }
    }
}

fn ttl_cost(ttl: Duration, settings: &Settings) -> String {
    let outage = short(settings.outage_after_crash(ttl));
    let cost = format!("a crashed holder blocks other clients for up to {outage}");
    let longest = rules::longest_ttl();
    if ttl <= longest {
        return cost;
    }
    format!(
        "{cost}, and a quarantine protects only leases of up to {}",
        setting(longest)
    )
}

pub(super) fn duration_setting(settings: &Settings, name: &str) -> Duration {
    humantime::parse_duration(&value_of(settings, name)).unwrap_or_default()
}

pub(super) fn clock_drift_factor(settings: &Settings) -> f64 {
    let factor = value_of(settings, "clock_drift_factor");
    factor.parse().unwrap_or_default()
}

/// Compares the rate of the node's clock with that of the local clock. Returns a lower bound on
/// their relative difference: the measured difference minus its uncertainty.
fn min_rate_difference(node: &SurveyedNode) -> Option<f64> {
    let rate = node.clock_rate()?;
    Some((rate.ppm.abs() - rate.uncertainty_ppm).max(0.0) / 1e6)
}

fn to_percent(share: f64) -> f64 {
    (share * 1e5).round() / 1e3
}

struct Proposals {
    list: Vec<Proposal>,
}

impl Proposals {
    /// Adds a setting with its current value and its verdict. Returns the recommended value, on
    /// which later proposals build.
    fn add<T: Copy + Into<Value>>(
        &mut self,
        (setting, in_use, verdict): (&'static str, T, Verdict<T>),
        reason: String,
        cost: impl FnOnce(T) -> String,
    ) -> T {
        let value = verdict.proposed_or(in_use);
        self.list.push(Proposal {
            setting,
            in_use: in_use.into(),
            verdict: verdict.map(Into::into),
            reason,
            cost: cost(value),
        });
        value
    }
}

/// Formats the value as in a settings file, without quotes.
impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Time(time) => f.write_str(&setting(*time)),
            Self::Share(share) => share.fmt(f),
            Self::Count(count) => count.fmt(f),
        }
    }
}

impl From<Duration> for Value {
    fn from(time: Duration) -> Self {
        Self::Time(time)
    }
}

impl From<f64> for Value {
    fn from(share: f64) -> Self {
        Self::Share(share)
    }
}

impl From<usize> for Value {
    fn from(count: usize) -> Self {
        Self::Count(count)
    }
}

#[cfg(test)]
mod tests;
