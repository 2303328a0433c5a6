//! The fitting of proposals to the requirements `max_takeover` and `tolerated_outage`. Does no IO.
//!
//! The usual proposals have headroom and round values. If they miss a requirement, they get less
//! headroom, or else another TTL, so that the nodes are blamed only for values that they do need.

use std::time::Duration;

use redlock_quorum::internal::{required_ttls, shortest_duration};
use redlock_quorum::{Settings, SettingsError};

use super::rules;
use super::timings::Timings;

/// The headroom of the timeouts is given up in this many equal steps.
const HEADROOM_STEPS: u32 = 4;

/// Returns the timings to propose. `recommend` raises any timings that are too short for the nodes.
///
/// # Errors
///
/// The shortest timings that the nodes need, if even those miss a requirement.
pub(super) fn fit(
    settings: &Settings,
    recommend: impl Fn(Timings) -> Timings,
) -> Result<Timings, Timings> {
    let in_use = Timings::of(settings);
    let usual = recommend(in_use);
    if missed_with(settings, usual).is_empty() {
        return Ok(usual);
    }
    let mut least = usual;
    let fields: [fn(&mut Timings) -> &mut Duration; 3] = [
        |timings| &mut timings.node_timeout,
        |timings| &mut timings.connect_timeout,
        |timings| &mut timings.ttl,
    ];
    for field in fields {
        let range = *field(&mut { in_use })..=*field(&mut least);
        let shortest = shortest_duration(&range, |value| {
            let mut timings = least;
            *field(&mut timings) = value;
            *field(&mut recommend(timings)) == value
        });
        *field(&mut least) = shortest.unwrap_or(*range.end());
    }
    let candidates = (0..=HEADROOM_STEPS).rev().filter_map(|steps| {
        let timings = Timings {
            node_timeout: with_headroom(least.node_timeout, usual.node_timeout, steps),
            connect_timeout: with_headroom(least.connect_timeout, usual.connect_timeout, steps),
            ..usual
        };
        with_required_ttl(settings, timings)
    });
    let fitting = candidates.filter(|timings| recommend(*timings).ttl == timings.ttl);
    fitting
        .min_by_key(|timings| timings.ttl != usual.ttl)
        .ok_or(least)
}

/// Returns a value from `least` to `usual`, in whole milliseconds above `least`.
fn with_headroom(least: Duration, usual: Duration, steps: u32) -> Duration {
    let headroom = usual.saturating_sub(least) * steps / HEADROOM_STEPS;
    least + Duration::from_millis(headroom.as_millis() as u64)
}

/// Moves the TTL of `timings` to the nearest one that meets the requirements. Returns `None` if there
/// is none, or if it is one that is never proposed: below the current TTL, or too long for a quarantine.
pub(super) fn with_required_ttl(settings: &Settings, timings: Timings) -> Option<Timings> {
    let ttls = required_ttls(&timings.with_requirements_of(settings)?)?;
    let ttl = timings.ttl.clamp(*ttls.start(), *ttls.end());
    let proposable = settings.ttl()..=settings.ttl().max(rules::longest_ttl());
    proposable
        .contains(&ttl)
        .then_some(Timings { ttl, ..timings })
}

/// Returns the requirements of `settings` that `timings` would miss.
pub(crate) fn missed_with(settings: &Settings, timings: Timings) -> Vec<SettingsError> {
    let changed = timings.with_requirements_of(settings);
    changed.map_or_default(|changed| changed.missed_requirements())
}

/// Describes the requirements that are missed in spite of the result of [`fit`].
pub(super) fn describe_missed(
    settings: &Settings,
    fitted: Result<Timings, Timings>,
    recommend: impl Fn(Timings) -> Timings,
) -> Vec<String> {
    let mut missed = settings.missed_requirements();
    let mut conflict = None;
    match fitted {
        Ok(_) => missed.retain(|missed| missed.setting() == "tolerated_failures"),
        Err(needed) if missed_with(settings, Timings::of(settings)).is_empty() => {
            let remedy = describe_remedy(settings, needed, recommend);
            conflict = Some(format!("{}. {remedy}", describe_conflict(settings, needed)));
        }
        // The current values miss a requirement on any nodes.
        Err(_) => {}
    }
    missed
        .iter()
        .map(ToString::to_string)
        .chain(conflict)
        .collect()
}

/// Says which requirements the nodes cannot meet, because they need the timings `needed`.
fn describe_conflict(settings: &Settings, needed: Timings) -> String {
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
    format!(
        "these nodes cannot meet {}. They need {}, and then {}. No change is proposed",
        requirements.join(" and "),
        needed.changes_from(Timings::of(settings)).join(", "),
        figures.join(", and "),
    )
}

/// Says how to resolve the conflict between the requirements and the timings `needed`.
fn describe_remedy(
    settings: &Settings,
    needed: Timings,
    recommend: impl Fn(Timings) -> Timings,
) -> String {
    let ttls = needed.with_requirements_of(settings);
    let ttls = ttls.as_ref().and_then(required_ttls);
    let shorter = ttls.map(|ttls| *ttls.end());
    let shorter = shorter.filter(|&ttl| {
        let timings = Timings { ttl, ..needed };
        ttl < settings.ttl() && recommend(timings) == timings
    });
    if let Some(ttl) = shorter {
        return format!("Lower ttl to {ttl:?}, and run `redlock tune` again");
    }
    if !rules::survives_outages(Timings::of(settings)) {
        return "With the current ttl, a holder survives no outage. Lower node_timeout and \
                connect_timeout as far as the nodes allow, or relax the requirement"
            .to_owned();
    }
    "Make the nodes faster, lower a timeout that is longer than they need, or relax the requirement"
        .to_owned()
}
