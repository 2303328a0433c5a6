//! The fitting of proposals to the requirements `max_takeover` and `tolerated_outage`. Does no IO.
//!
//! The usual proposals have headroom and round values. If they miss a requirement, they get less
//! headroom, or else another TTL, so that the nodes are blamed only for values that they do need. This
//! module finds those values, and the library searches between the two.

use std::time::Duration;

use redlock_quorum::internal::{
    HolderTimings, fit_timings, shortest_duration, timings_of, with_timings,
};
use redlock_quorum::{Settings, SettingsError};

use super::rules;

/// Returns the timings that the proposals begin with: those in use, with the longest TTL that meets the
/// requirements if the current one is too long. No other rule lowers a TTL.
pub(super) fn starting_timings(settings: &Settings) -> HolderTimings {
    let in_use = timings_of(settings);
    let lowered = with_required_ttl(settings, in_use).filter(|it| it.ttl < in_use.ttl);
    lowered.unwrap_or(in_use)
}

/// Returns the timings to propose. `recommend` raises any timings that are too short for the nodes.
///
/// # Errors
///
/// The shortest timings that the nodes need, if even those miss a requirement.
pub(super) fn fit(
    settings: &Settings,
    recommend: impl Fn(HolderTimings) -> HolderTimings,
) -> Result<HolderTimings, HolderTimings> {
    let fitted = fit_to_nodes(settings, recommend)?;
    if fitted.ttl >= settings.ttl() || rules::survives_outages(fitted) {
        return Ok(fitted);
    }
    // `recommend` keeps every TTL that is too long to be proposed, even if it survives no outage.
    let longer = shortest_duration(&(fitted.ttl..=settings.ttl()), |ttl| {
        rules::survives_outages(HolderTimings { ttl, ..fitted })
    });
    let ttl = longer.unwrap_or(settings.ttl());
    Err(HolderTimings { ttl, ..fitted })
}

fn fit_to_nodes(
    settings: &Settings,
    recommend: impl Fn(HolderTimings) -> HolderTimings,
) -> Result<HolderTimings, HolderTimings> {
    let start = starting_timings(settings);
    let usual = recommend(start);
    if missed_with(settings, usual).is_empty() {
        return Ok(usual);
    }
    let least = least_needed(start, usual, &recommend);
    let suits_nodes = |timings: HolderTimings| {
        is_proposable(settings, timings) && recommend(timings).ttl == timings.ttl
    };
    fit_timings(settings, usual, least, |timings| timings.ttl == usual.ttl)
        .or_else(|| fit_timings(settings, usual, least, suits_nodes))
        .ok_or(least)
}

/// Returns the shortest timings from `start` to `usual` that `recommend` keeps.
fn least_needed(
    mut start: HolderTimings,
    usual: HolderTimings,
    recommend: impl Fn(HolderTimings) -> HolderTimings,
) -> HolderTimings {
    let mut least = usual;
    let fields: [fn(&mut HolderTimings) -> &mut Duration; 3] = [
        |timings| &mut timings.node_timeout,
        |timings| &mut timings.connect_timeout,
        |timings| &mut timings.ttl,
    ];
    for field in fields {
        let range = *field(&mut start)..=*field(&mut least);
        let shortest = shortest_duration(&range, |value| {
            let mut timings = least;
            *field(&mut timings) = value;
            *field(&mut recommend(timings)) == value
        });
        *field(&mut least) = shortest.unwrap_or(*range.end());
    }
    least
}

/// Moves the TTL of `timings` to the nearest one that meets the requirements, and may be proposed.
pub(super) fn with_required_ttl(
    settings: &Settings,
    timings: HolderTimings,
) -> Option<HolderTimings> {
    fit_timings(settings, timings, timings, |it| is_proposable(settings, it))
}

/// No TTL is raised beyond what a quarantine covers.
fn is_proposable(settings: &Settings, timings: HolderTimings) -> bool {
    timings.ttl <= settings.ttl().max(rules::longest_ttl())
}

/// Returns the requirements of `settings` that would be missed because of `timings`.
pub(crate) fn missed_with(settings: &Settings, timings: HolderTimings) -> Vec<SettingsError> {
    let mut missed = with_timings(settings, timings).missed_requirements();
    missed.retain(depends_on_timings);
    missed
}

fn depends_on_timings(missed: &SettingsError) -> bool {
    matches!(
        missed.reason(),
        SettingsError::MissedRequirement {
            setting: "max_takeover" | "tolerated_outage",
            ..
        }
    )
}

/// Describes the requirements that are missed in spite of the result of [`fit`].
pub(super) fn describe_missed(
    settings: &Settings,
    fitted: Result<HolderTimings, HolderTimings>,
) -> Vec<String> {
    let start = starting_timings(settings);
    // If the starting values miss a requirement, they do so on any nodes.
    let needed = fitted
        .err()
        .filter(|_| missed_with(settings, start).is_empty());
    let mut missed = settings.missed_requirements();
    if fitted.is_ok() || needed.is_some() {
        missed.retain(|missed| !depends_on_timings(missed));
    }
    let conflict = needed.map(|needed| describe_conflict(settings, start, needed));
    let missed = missed.iter().map(ToString::to_string);
    missed.chain(conflict).collect()
}

/// Says which requirements the nodes or the timeouts in use cannot meet, because they need the timings
/// `needed` instead of `start`, and how to resolve that.
fn describe_conflict(settings: &Settings, start: HolderTimings, needed: HolderTimings) -> String {
    let mut requirements = Vec::new();
    let mut figures = Vec::new();
    for missed in missed_with(settings, needed) {
        if let SettingsError::MissedRequirement {
            setting,
            value,
            figure,
            ..
        } = missed.reason()
        {
            requirements.push(format!("{setting} = {value}"));
            figures.push(figure.clone());
        }
    }
    let mut changes = assignments(needed).to_vec();
    changes.retain(|assignment| !assignments(start).contains(assignment));
    let is_only_the_ttl = start
        == HolderTimings {
            ttl: start.ttl,
            ..needed
        };
    let cause = if is_only_the_ttl && !rules::survives_outages(start) {
        "timeouts"
    } else {
        "nodes"
    };
    format!(
        "these {cause} cannot meet {}. They need {}, and then {}. No change is proposed. {}",
        requirements.join(" and "),
        changes.join(", "),
        figures.join(", and "),
        describe_remedy(start),
    )
}

fn assignments(timings: HolderTimings) -> [String; 5] {
    [
        format!("node_timeout = {:?}", timings.node_timeout),
        format!("connect_timeout = {:?}", timings.connect_timeout),
        format!("ttl = {:?}", timings.ttl),
        format!("clock_drift_factor = {}", timings.drift.factor),
        format!("clock_drift_floor = {:?}", timings.drift.floor),
    ]
}

fn describe_remedy(start: HolderTimings) -> String {
    if rules::survives_outages(start) {
        return "Make the nodes faster, lower a timeout that is longer than they need, or relax the \
                requirement"
            .to_owned();
    }
    format!(
        "With a ttl of {:?}, a holder survives no outage. Lower node_timeout and connect_timeout as \
         far as the nodes allow, or relax the requirement",
        start.ttl
    )
}
