//! The objections to settings that need no measurement, because they hold on any nodes.
//! `redlock config` shows them as warnings.

use std::time::Duration;

use redlock_console::output::setting;
use redlock_console::settings::value_of;
use redlock_quorum::Settings;
use redlock_quorum::internal::{HolderTimings, timings_of};

use super::requirements;
use super::rules::{self, Verdict};

/// Returns a warning for each setting that would be wrong even with perfect clocks and no latency.
pub(crate) fn warnings(settings: &Settings) -> Vec<String> {
    let mut warnings = Vec::new();
    let ttl = settings.ttl();
    let timings = timings_of(settings);
    if let Verdict::Unsafe(proposal) = rules::judge_ttl(timings, Duration::ZERO) {
        let raise = longer_ttl(settings, proposal).map_or_default(|ttl| {
            let names = rules::ttl_settings_to_raise(ttl, settings.max_ttl());
            format!("raise {names} to {}, or ", setting(ttl))
        });
        warnings.push(format!(
            "ttl: a lease of {} leaves too little time to reconnect with node_timeout = {} and \
             connect_timeout = {}, so a short network outage can end it; {raise}lower these \
             timeouts (see docs/configuration.md, \"Choose the TTL\")",
            setting(ttl),
            setting(timings.node_timeout),
            setting(timings.connect_timeout),
        ));
    }
    let factor = settings.clock_drift_factor();
    if let Verdict::Unsafe(proposal) = rules::judge_clock_drift_factor(factor, 0.0) {
        warnings.push(format!(
            "clock_drift_factor: {factor} does not cover the drift of a clock that NTP is \
             correcting, so two clients can hold the same lock; use {proposal}"
        ));
    }
    let floor = timings.drift.floor;
    if let Verdict::Unsafe(proposal) = rules::judge_clock_drift_floor(floor, ttl) {
        warnings.push(format!(
            "clock_drift_floor: {} does not cover the millisecond resolution of Redis, so two \
             clients can hold the same lock; use {}",
            setting(floor),
            setting(proposal),
        ));
    }
    warnings.extend(quorum_warnings(settings));
    warnings
}

/// Returns the TTL nearest to `proposal` that meets the requirements, unless that is too short as well.
fn longer_ttl(settings: &Settings, proposal: Duration) -> Option<Duration> {
    let timings = HolderTimings {
        ttl: proposal,
        ..timings_of(settings)
    };
    let fitted = requirements::with_required_ttl(settings, timings)?;
    (fitted.ttl >= proposal || rules::survives_outages(fitted)).then_some(fitted.ttl)
}

/// Returns a warning for each node list whose quorum tolerates no failure.
fn quorum_warnings(settings: &Settings) -> Vec<String> {
    let allows_lost_writes = settings.nodes_allowing_lost_writes().next().is_some();
    let warning = |setting: &str, nodes: usize, what: &str, note: &str| {
        let quorum = value_of(settings, setting).parse().ok()?;
        let Verdict::Wasteful(proposal) = rules::judge_quorum(quorum, nodes, allows_lost_writes)
        else {
            return None;
        };
        Some(format!(
            "{setting}: a quorum of all {nodes} {what} means that one failure stops all locking; \
             use {proposal}{note}"
        ))
    };
    if !settings.changes_nodes() {
        return Vec::from_iter(warning("quorum", settings.nodes(), "nodes", ""));
    }
    // No URL contains the separator.
    let [old, new] =
        ["nodes", "next_nodes"].map(|list| value_of(settings, list).split(", ").count());
    // Only the quorum changes, so the proposal could equal the other list's, which is refused.
    if old == settings.nodes() && new == settings.nodes() {
        return Vec::new();
    }
    let of_old = warning(
        "quorum",
        old,
        "entries of `nodes`",
        " (the new list has next_quorum)",
    );
    let of_new = warning("next_quorum", new, "entries of `next_nodes`", "");
    of_old.into_iter().chain(of_new).collect()
}

#[cfg(test)]
mod tests {
    use redlock_quorum::Redlock;

    use super::*;

    #[test]
    fn the_quorum_of_each_node_list_is_judged_alone() {
        let urls =
            |hosts: &str| Vec::from_iter(hosts.chars().map(|host| format!("redis://{host}")));
        let of_old = "quorum: a quorum of all 3 entries of `nodes` means that one failure stops all \
                  locking; use 2 (the new list has next_quorum)";
        let of_new = "next_quorum: a quorum of all 5 entries of `next_nodes` means that one failure \
                  stops all locking; use 3";
        for (old, quorum, new, next_quorum, expected) in [
            ("abc", 3, "abcde", 3, &[of_old][..]),
            ("abc", 2, "abcde", 5, &[of_new]),
            ("abc", 3, "defgh", 5, &[of_old, of_new]),
            ("abc", 2, "abcde", 3, &[]),
            ("a", 1, "bcd", 2, &[]),
            ("abc", 3, "cba", 2, &[]),
        ] {
            let builder = Redlock::builder().nodes(urls(old)).quorum(quorum);
            let builder = builder.next_nodes(urls(new)).next_quorum(next_quorum);
            let settings = builder.settings().unwrap();
            assert_eq!(warnings(&settings), expected, "{old} to {new}");
        }
    }
}
