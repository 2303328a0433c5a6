//! Timing constants and formulas: how often clients observe nodes, how long an observation stays
//! valid, and how long a quarantine lasts.

use std::time::Duration;

use crate::types::Ttl;

/// A quarantine lasts for the longest lease, plus its drift, plus this margin. The margin covers
/// two things. One is the uncertainty about a node's clock, which is up to a round trip. The other
/// is the time between a client's announcement to the nodes and its first grant.
pub(super) const QUARANTINE_MARGIN: Duration = Duration::from_secs(2);

/// The upper limit for `max_ttl`. A lock that outlives its crashed holder by more than a day is a
/// configuration error.
pub const LONGEST_LEASE: Duration = Duration::from_hours(24);

/// The longest lease length that a client announces, which is also the default `max_ttl`.
///
/// Quarantines cover only leases up to this length, so that one client's long lock does not make
/// all other clients wait. A longer lease is renewed as often as a lease of this length; see
/// `docs/safety.md`.
pub const ANNOUNCED_TTL_MAX: Duration = Duration::from_secs(20);

/// The longest interval between a client's observations of a node.
pub(super) const OBSERVATION_INTERVAL_MAX: Duration = Duration::from_millis(2500);
/// The shortest observation interval. Each observation costs a server about 0.1 ms.
const OBSERVATION_INTERVAL_MIN: Duration = Duration::from_millis(250);

/// Returns the observation interval of a client with this `max_ttl`. The interval allows several
/// observations during the client's longest lease.
pub fn observation_interval(max_ttl: Ttl) -> Duration {
    (max_ttl.as_duration() / 8).clamp(OBSERVATION_INTERVAL_MIN, OBSERVATION_INTERVAL_MAX)
}

/// Returns how long a node's grants count after an observation, for a client with the given
/// observation interval.
///
/// A client that was paused for longer must first observe the node again, because by then the nodes
/// may have forgotten that the client uses them. The result includes half of [`QUARANTINE_MARGIN`]
/// to allow for late observations.
pub(crate) const fn observation_validity(observe_every: Duration) -> Duration {
    observe_every
        .saturating_mul(2)
        .saturating_add(Duration::from_millis(1000))
}

/// The time within which every client that can reach the nodes observes them, whatever its
/// settings.
pub(super) const ALL_CLIENTS_OBSERVE_WITHIN: Duration =
    observation_validity(OBSERVATION_INTERVAL_MAX);

/// A node records when each lease length was first announced. The recorded time may be later than
/// the true time by up to this tolerance.
///
/// A client computes that time by subtracting its own age from the node's clock. The result varies,
/// because the two clocks drift apart by up to 1 %. The tolerance avoids rewriting the node record
/// for such differences.
///
/// It is only a quarter of [`QUARANTINE_MARGIN`], because a time that is recorded too late could
/// end a quarantine early: a quarantine ignores lease lengths first announced after the state loss.
pub(super) const FIRST_ANNOUNCEMENT_TOLERANCE: Duration = Duration::from_millis(500);

/// Returns the length of the quarantine for a node that may have lost leases of length `ttl`.
pub fn quarantine_length(ttl: Ttl, clock_drift_factor: f64) -> Duration {
    ttl.as_duration().mul_f64(1.0 + clock_drift_factor) + QUARANTINE_MARGIN
}

/// Returns how long a membership counts as in use after its last recorded announcement. Leases of
/// length `longest` may be valid until then.
///
/// The result covers the lease and the [lag of the record](announcement_lag). It assumes a clock
/// drift of 10 %, the most that the settings allow.
pub(crate) fn membership_in_use_period(longest: Ttl) -> Duration {
    quarantine_length(longest, 0.1) + announcement_lag(longest)
}

/// Returns how long a client may keep using a membership after its last recorded announcement.
///
/// The lag is two and a half observation intervals. The client counts grants for two intervals
/// after an observation. That observation may itself be up to half an interval later than the
/// recorded time, because not every observation writes to the node record.
pub(super) fn announcement_lag(longest: Ttl) -> Duration {
    observation_interval(longest) * 5 / 2
}

/// Returns the time from `at` to `now`, which are both in microseconds on a node's clock.
pub(super) fn micros_between(at: u64, now: u64) -> Duration {
    Duration::from_micros(now.saturating_sub(at))
}
