//! The search for a TTL, timeouts and a drift that meet `max_takeover` and `tolerated_outage`, and
//! the advice that names them. `redlock tune` fits its proposals with the same search.
//!
//! The search bisects the functions that compute the two figures, so that no formula is written a
//! second time. Both figures grow with the TTL, and neither gets worse with a shorter timeout or a
//! smaller drift.

use std::ops::RangeInclusive;
use std::time::Duration;

use super::format_range;
use crate::config::settings::{PlainSettings, checked_lease_terms};
use crate::protocol::{ANNOUNCED_TTL_MAX, HolderTimings, LONGEST_LEASE};
use crate::types::Ttl;

/// The resolution of a TTL.
const MILLISECOND: Duration = Duration::from_millis(1);
/// The shortest `node_timeout` that is advised. A busy machine delays even a local reply for longer.
const NODE_TIMEOUT_MIN: Duration = Duration::from_millis(10);
/// The ratio of the default timeouts, which is kept when both must be shortened.
const NODE_TIMEOUTS_IN_CONNECT_TIMEOUT: u32 = 4;

impl PlainSettings {
    pub(super) fn meets_takeover(&self, ttl: Duration) -> bool {
        let required = self.requirements.max_takeover;
        required.is_none_or(|required| self.outage_after_crash(ttl) <= required)
    }

    pub(super) fn meets_outage(&self, ttl: Duration) -> bool {
        let required = self.requirements.tolerated_outage;
        required.is_none_or(|required| required <= self.survivable_outage(ttl))
            && self.too_short_max_hold().is_none()
    }

    /// Returns `max_hold` if it ends every lock within `tolerated_outage`.
    pub(super) fn too_short_max_hold(&self) -> Option<Duration> {
        let required = self.requirements.tolerated_outage?;
        let max_hold = self.hold_options.max_hold;
        max_hold.filter(|max_hold| *max_hold < required)
    }

    /// Returns the valid TTLs that meet both requirements, if `max_ttl` allows them.
    fn required_ttls(&self) -> Option<RangeInclusive<Duration>> {
        let all = Ttl::MIN..=LONGEST_LEASE;
        let too_long = shortest_duration(&all, |ttl| !self.meets_takeover(ttl));
        let longest = too_long.map_or(LONGEST_LEASE, |ttl| ttl.saturating_sub(MILLISECOND));
        Some(self.shortest_ttl()?..=longest).filter(|range| !range.is_empty())
    }

    /// Returns the shortest valid TTL that meets `tolerated_outage`.
    fn shortest_ttl(&self) -> Option<Duration> {
        let max_ttl = Ttl::from_duration(LONGEST_LEASE);
        shortest_duration(&(Ttl::MIN..=LONGEST_LEASE), |ttl| {
            let terms = checked_lease_terms(max_ttl, self.drift, ttl, self.min_validity);
            terms.is_ok() && self.node_timeout < ttl && self.meets_outage(ttl)
        })
    }

    /// Returns the timings nearest to `preferred` that meet the requirements, and that the caller
    /// `accepts`. The TTL moves first. If that is not enough, the timeouts are shortened, at most to
    /// those of `least`. Shorter timeouts must not make accepted timings unacceptable.
    pub(crate) fn fit_timings(
        &self,
        preferred: HolderTimings,
        least: HolderTimings,
        accepts: impl Fn(HolderTimings) -> bool,
    ) -> Option<HolderTimings> {
        let with_limit = |limit: Duration| {
            let node_timeout = least.node_timeout.max(limit);
            let connect_timeout = least
                .connect_timeout
                .max(limit * NODE_TIMEOUTS_IN_CONNECT_TIMEOUT);
            let mut timings = preferred;
            timings.node_timeout = preferred.node_timeout.min(node_timeout);
            timings.connect_timeout = preferred.connect_timeout.min(connect_timeout);
            let ttls = self.with_timings(timings).required_ttls()?;
            timings.ttl = preferred.ttl.clamp(*ttls.start(), *ttls.end());
            accepts(timings).then_some(timings)
        };
        let limits = Duration::ZERO..=LONGEST_LEASE;
        match shortest_duration(&limits, |limit| with_limit(limit).is_none()) {
            None => with_limit(LONGEST_LEASE),
            Some(too_long) => with_limit(too_long.checked_sub(MILLISECOND)?),
        }
    }

    /// Shortens the timeouts until a TTL meets the requirements, if it ever does.
    fn with_fitting_timeouts(self) -> Option<Self> {
        let preferred = self.timings(Ttl::MIN);
        let least = HolderTimings {
            node_timeout: NODE_TIMEOUT_MIN,
            connect_timeout: NODE_TIMEOUT_MIN * NODE_TIMEOUTS_IN_CONNECT_TIMEOUT,
            ..preferred
        };
        let fitted = self.fit_timings(preferred, least, |_| true)?;
        Some(self.with_timings(fitted))
    }

    /// Lowers a raised drift to the default. A smaller drift is never advised, because it is unsafe.
    fn with_usual_drift(mut self) -> Self {
        let usual = Self::default().drift;
        self.drift.factor = self.drift.factor.min(usual.factor);
        self.drift.floor = self.drift.floor.min(usual.floor);
        self
    }

    /// Lowers a `min_validity` that no TTL within `max_takeover` could leave.
    fn with_fitting_min_validity(mut self) -> Self {
        let without_outage = Self {
            requirements: super::Requirements {
                tolerated_outage: None,
                ..self.requirements
            },
            ..self
        };
        if without_outage.required_ttls().is_none() {
            let usual = self.requirements.max_takeover.map(|takeover| takeover / 4);
            self.min_validity = self.min_validity.min(usual);
        }
        self
    }

    /// Raises `max_takeover` until a TTL meets the requirements, if it ever does.
    fn with_fitting_takeover(mut self) -> Option<Self> {
        let takeover = self.outage_after_crash(self.shortest_ttl()?);
        let millis = takeover.as_nanos().div_ceil(MILLISECOND.as_nanos());
        self.requirements.max_takeover = Some(MILLISECOND * u32::try_from(millis).ok()?);
        Some(self)
    }
}

/// Says which values meet both requirements. If no TTL does, each sentence is an alternative.
pub(super) fn advice(given: &PlainSettings, max_ttl: Duration) -> String {
    let mut values = *given;
    values.hold_options.keep_alive |= given.requirements.tolerated_outage > Some(Duration::ZERO);
    if given.too_short_max_hold().is_some() {
        values.hold_options.max_hold = given.requirements.tolerated_outage;
    }
    if let Some(instruction) = instruction(given, &values, max_ttl) {
        return instruction;
    }
    let shortened = values.with_fitting_min_validity();
    let alternatives = [
        shortened.with_fitting_timeouts(),
        shortened.with_usual_drift().with_fitting_timeouts(),
        values.with_fitting_takeover(),
    ];
    let mut sentences = vec!["no ttl meets the requirements with the other settings".to_owned()];
    for other in alternatives.iter().flatten() {
        let condition = condition(given, other);
        let instruction = instruction(given, other, max_ttl);
        sentences.extend(instruction.map(|instruction| format!("If {condition}, {instruction}")));
    }
    sentences.dedup();
    if sentences.len() == 1 {
        sentences.push("Lower tolerated_outage".to_owned());
    }
    sentences.join(". ")
}

/// Says what must be true for a change from `given` to `other` to be safe.
fn condition(given: &PlainSettings, other: &PlainSettings) -> String {
    let conditions = [
        (
            (given.node_timeout, given.connect_timeout)
                != (other.node_timeout, other.connect_timeout),
            "the nodes are fast enough (see docs/configuration.md, \"Choose the timeouts\")",
        ),
        (
            given.drift != other.drift,
            "the default drift is safe for your clocks (see docs/configuration.md, \"Choose the \
             drift\")",
        ),
        (
            given.min_validity != other.min_validity,
            "your work needs less validity",
        ),
        (
            given.requirements.max_takeover != other.requirements.max_takeover,
            "a later takeover is acceptable",
        ),
    ];
    let needed = conditions.into_iter().filter(|(is_needed, _)| *is_needed);
    needed
        .map(|(_, text)| text)
        .collect::<Vec<_>>()
        .join(" and ")
}

/// Names the values in which `other` differs from `given`, and the TTLs that then meet the
/// requirements, if there are any.
fn instruction(given: &PlainSettings, other: &PlainSettings, max_ttl: Duration) -> Option<String> {
    let values = variable_values(other).into_iter();
    let changed = values.filter(|value| !variable_values(given).contains(value));
    let mut steps: Vec<_> = changed.collect();
    steps.push(ttl_step(&other.required_ttls()?, max_ttl));
    Some(format!("set {}", steps.join(", ")))
}

/// Formats the settings that the advice can change, to follow `set`.
fn variable_values(values: &PlainSettings) -> [String; 8] {
    let max_hold = values.hold_options.max_hold.unwrap_or_default();
    let min_validity = values.min_validity.unwrap_or_default();
    let max_takeover = values.requirements.max_takeover.unwrap_or_default();
    [
        format!("keep_alive to {}", values.hold_options.keep_alive),
        format!("max_hold to at least {max_hold:?}"),
        format!("node_timeout to {:?}", values.node_timeout),
        format!("connect_timeout to {:?}", values.connect_timeout),
        format!("clock_drift_factor to {}", values.drift.factor),
        format!("clock_drift_floor to {:?}", values.drift.floor),
        format!("min_validity to {min_validity:?}"),
        format!("max_takeover to {max_takeover:?}"),
    ]
}

/// Names the TTLs up to `max_ttl`. Only if there are none does it ask for a higher `max_ttl`.
fn ttl_step(ttls: &RangeInclusive<Duration>, max_ttl: Duration) -> String {
    let shortest = *ttls.start();
    let longest = *ttls.end();
    if shortest <= max_ttl {
        return format!(
            "ttl to {}",
            format_range(&(shortest..=longest.min(max_ttl)))
        );
    }
    let range = match longest {
        LONGEST_LEASE => format!("at least {shortest:?}"),
        _ => format_range(ttls),
    };
    let step = format!("ttl to {range}, and max_ttl to the same or more");
    if longest <= ANNOUNCED_TTL_MAX {
        return step;
    }
    format!(
        "{step} (above {ANNOUNCED_TTL_MAX:?}, a lock can get two holders after a node has lost its \
         data)"
    )
}

/// Returns the shortest duration of `range` that `suffices`, in steps of a millisecond. Every longer
/// duration must suffice too.
pub fn shortest_duration(
    range: &RangeInclusive<Duration>,
    suffices: impl Fn(Duration) -> bool,
) -> Option<Duration> {
    let mut low = *range.start();
    let mut high = Some(*range.end()).filter(|end| suffices(*end))?;
    while low < high {
        let half = Ttl::from_duration(high.saturating_sub(low) / 2);
        let middle = low + half.as_duration();
        if suffices(middle) {
            high = middle;
        } else {
            low = middle + MILLISECOND;
        }
    }
    Some(high)
}
