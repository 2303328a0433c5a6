//! Which values suit the measured nodes. Pure.
//!
//! A value in use is kept unless it is unsafe or wasteful, and a proposal lies well within the values that
//! are kept: the next measurement differs a little, and must not lead to another proposal.

use std::time::Duration;

use redlock_quorum::Setting;

/// What to do with a value in use.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Verdict<T> {
    Keep,
    /// Votes, leases or guarantees are lost; the value that avoids it.
    Unsafe(T),
    /// A failure costs more than it has to; the value that saves it.
    Wasteful(T),
}

impl<T> Verdict<T> {
    /// The value to use from now on.
    pub(crate) fn or(self, in_use: T) -> T {
        match self {
            Self::Keep => in_use,
            Self::Unsafe(proposal) | Self::Wasteful(proposal) => proposal,
        }
    }

    pub(super) fn map<U>(self, convert: impl FnOnce(T) -> U) -> Verdict<U> {
        match self {
            Self::Keep => Verdict::Keep,
            Self::Unsafe(proposal) => Verdict::Unsafe(convert(proposal)),
            Self::Wasteful(proposal) => Verdict::Wasteful(convert(proposal)),
        }
    }
}

/// A vote takes at most one round trip and the server's own time. Four times the slowest round trip of a
/// short probe leaves room for worse moments.
const ROUND_TRIPS_IN_NODE_TIMEOUT: u32 = 4;
/// Acquiring takes a round trip or two, and each renewal takes one. A lease should last much longer than
/// that.
pub(crate) const ROUND_TRIPS_IN_TTL: u32 = 100;
/// Connecting takes about six exchanges with TLS, and one of them is a write.
const VOTES_IN_CONNECT_TIMEOUT: u32 = 10;
/// TCP sends a lost packet of a new connection again after a second.
const LOST_PACKET: Duration = Duration::from_secs(1);
/// A client abandons a connection on which nothing arrives for so many node timeouts, and one more passes
/// with the answer on the next connection.
const NODE_TIMEOUTS_TO_RECOVER: u32 = 5;
/// Both ntpd and adjtime slew a clock by up to 0.05 %, and the two clocks that are compared may run in
/// different directions.
const DRIFT_LEAST: f64 = 0.001;
/// The largest factor that a setting may have is below 0.1.
const DRIFT_MOST: f64 = 0.09;
/// A drift floor above this part of the TTL is meant for steps of clocks, after which a node has no vote
/// anyway.
const FLOORS_IN_TTL: u32 = 20;

/// The default of a setting that is a duration. No proposal of a time limit is shorter, because machines
/// pause now and then, and a short measurement does not show it.
fn default(name: &str) -> Duration {
    humantime::parse_duration(&default_text(name)).unwrap_or_default()
}

fn default_text(name: &str) -> String {
    let setting = Setting::all().find(|setting| setting.name() == name);
    setting.map(Setting::default_text).unwrap_or_default()
}

/// Keeps what is at least `least` and at most `waste` times what is proposed.
fn judge(in_use: Duration, least: Duration, proposal: Duration, waste: u32) -> Verdict<Duration> {
    match () {
        () if in_use < least => Verdict::Unsafe(proposal),
        () if in_use > proposal * waste => Verdict::Wasteful(proposal),
        () => Verdict::Keep,
    }
}

/// `slowest` is how long a vote of the slowest node takes at times. Its vote is needed when others are lost.
pub(crate) fn node_timeout(in_use: Duration, slowest: Duration) -> Verdict<Duration> {
    // A quarter of the longest lease that every quarantine outlasts.
    let most = default("max_ttl") / 4;
    let least = (slowest * ROUND_TRIPS_IN_NODE_TIMEOUT).min(most);
    let proposal = rounded_up(least * 3 / 2).max(default("node_timeout"));
    judge(in_use, least, proposal.min(most), 4)
}

pub(super) fn connect_timeout(in_use: Duration, slowest: Duration) -> Verdict<Duration> {
    let least = slowest * VOTES_IN_CONNECT_TIMEOUT;
    judge(
        in_use,
        least,
        rounded_up(least * 2).max(default("connect_timeout")),
        10,
    )
}

/// Rounds up to two significant digits of milliseconds, as a person would write the value.
fn rounded_up(duration: Duration) -> Duration {
    let millis = u64::try_from(duration.as_millis())
        .unwrap_or(u64::MAX)
        .saturating_add(1);
    let mut step = 1;
    while millis / step >= 100 {
        step *= 10;
    }
    Duration::from_millis(millis.div_ceil(step).saturating_mul(step))
}

/// The shortest TTL with which a lease outlasts connections that hang and are replaced. A renewal begins at a
/// third of the TTL, and the connections may hang from then on. `of_quorum` is how long the slowest of the
/// fastest nodes takes that make a quorum.
pub(crate) fn shortest_ttl(node_timeout: Duration, of_quorum: Duration) -> Duration {
    let recovery = node_timeout * NODE_TIMEOUTS_TO_RECOVER + LOST_PACKET;
    (recovery * 3 / 2).max(of_quorum * ROUND_TRIPS_IN_TTL)
}

pub(crate) fn ttl(in_use: Duration, shortest: Duration) -> Verdict<Duration> {
    // Two clients could hold a longer one after nodes have lost their data.
    let most = default("max_ttl");
    let proposal = rounded_up(shortest * 3 / 2).max(default("ttl"));
    judge(in_use, shortest.min(most), proposal.min(most), 4)
}

/// Whether a restart may cost a node its vote, for a little longer than `max_ttl`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Restarts {
    AreFree,
    CostVotes,
}

pub(super) fn max_ttl(in_use: Duration, ttl: Duration, restarts: Restarts) -> Verdict<Duration> {
    match restarts {
        _ if in_use < ttl => Verdict::Unsafe(ttl),
        Restarts::CostVotes if in_use > ttl => Verdict::Wasteful(ttl),
        Restarts::CostVotes | Restarts::AreFree => Verdict::Keep,
    }
}

/// `apart` is the share by which a clock certainly ran faster or slower than this machine's.
pub(super) fn clock_drift_factor(in_use: f64, apart: f64) -> Verdict<f64> {
    if in_use >= DRIFT_LEAST.max(apart * 2.0) {
        return Verdict::Keep;
    }
    let proposal = (apart * 3.0 * 1000.0).ceil() / 1000.0;
    let default = default_text("clock_drift_factor");
    let default = default.parse().unwrap_or(DRIFT_LEAST);
    match proposal.clamp(default, DRIFT_MOST) {
        // Only a clock that is set right helps.
        proposal if proposal <= in_use => Verdict::Keep,
        proposal => Verdict::Unsafe(proposal),
    }
}

pub(super) fn clock_drift_floor(in_use: Duration, ttl: Duration) -> Verdict<Duration> {
    let default = default("clock_drift_floor");
    match () {
        () if in_use < default => Verdict::Unsafe(default),
        () if in_use > ttl / FLOORS_IN_TTL => Verdict::Wasteful(default),
        () => Verdict::Keep,
    }
}

/// More than a majority is a choice, as long as it survives a failure.
pub(super) fn quorum(in_use: usize, nodes: usize) -> Verdict<usize> {
    if nodes >= 3 && in_use == nodes {
        Verdict::Wasteful(nodes / 2 + 1)
    } else {
        Verdict::Keep
    }
}

/// What a quorum of this size would mean.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct QuorumSize {
    pub(super) needed: usize,
    /// How many nodes may be lost while locks can be taken.
    pub(super) may_be_lost: usize,
    /// How long a lock takes; `None` if too few nodes were measured.
    pub(super) lock: Option<Duration>,
    /// The same with so many nodes lost, if these are the fastest.
    pub(super) lock_without_those: Option<Duration>,
    /// How many nodes may forget a lock while no second client can get it.
    pub(super) may_forget: usize,
}

/// Every possible quorum of `nodes` nodes. `votes` is how long a vote of each measured node takes.
pub(super) fn quorums(nodes: usize, mut votes: Vec<Duration>) -> Vec<QuorumSize> {
    votes.sort_unstable();
    let size = |needed: usize| QuorumSize {
        needed,
        may_be_lost: nodes - needed,
        lock: votes.get(needed - 1).copied(),
        lock_without_those: votes.get(nodes - 1).copied(),
        // Two quorums share this number of nodes and one more.
        may_forget: 2 * needed - nodes - 1,
    };
    (nodes / 2 + 1..=nodes).map(size).collect()
}

#[cfg(test)]
mod tests;
