//! The messages about missed requirements, read and followed as a user would.

use std::time::Duration;

use proptest::option;
use proptest::prelude::*;

use crate::config::parse_duration_text;
use crate::internal::survivable_outage;
use crate::{Redlock, RedlockBuilder, Setting, SettingsError};

const MS: fn(u64) -> Duration = Duration::from_millis;

/// Applies settings such as `ttl=5s quorum=2`. A node list is written as one letter per host.
fn with(mut builder: RedlockBuilder, settings: &str) -> RedlockBuilder {
    for assignment in settings.split_whitespace() {
        let (name, value) = assignment.split_once('=').unwrap();
        let urls = value.chars().map(|host| format!("redis://{host}"));
        builder = match name {
            "nodes" => builder.nodes(urls),
            "next_nodes" => builder.next_nodes(urls),
            _ => builder.flag("the test", name, value),
        };
    }
    builder
}

/// Whether the settings are valid, and their figures meet the requirements.
fn is_accepted(builder: RedlockBuilder) -> bool {
    builder.settings().is_ok_and(|settings| {
        let required = settings.values.requirements;
        let takeover = settings.outage_after_crash(settings.ttl());
        required.max_takeover.is_none_or(|limit| takeover <= limit)
            && required.tolerated_outage <= Some(survivable_outage(&settings))
            && required.tolerated_outage <= settings.max_hold().or(Some(Duration::MAX))
            && required.tolerated_failures <= Some(settings.tolerated_failures())
    })
}

#[test]
fn a_missed_requirement_is_a_warning_with_its_figure_and_the_values_that_meet_it() {
    #[rustfmt::skip]
    let table = [
        ("max_takeover=10100ms tolerated_outage=3500ms tolerated_failures=1", ""),
        ("keep_alive=false tolerated_outage=0s", ""),
        ("max_hold=3s tolerated_outage=3s", ""),
        ("max_hold=1s tolerated_outage=3s", "because max_hold ends a lock after 1s; set max_hold to at least 3s, ttl to between"),
        (
            "max_takeover=8s tolerated_outage=2s",
            "max_takeover: 8s is not met, because a crashed holder blocks other clients for up to 10.1s; \
             set ttl to between 7.618s and 7.92s",
        ),
        ("tolerated_outage=4s", "4s is not met, because a holder survives an outage of only 3.5s; set ttl to between 10.663s and 20s"),
        ("tolerated_outage=4s max_ttl=10s max_takeover=12s", "; set ttl to between 10.663s and 11.881s, and max_ttl to the same or more"),
        ("tolerated_outage=15s", "; set ttl to at least … (above 20s, a lock can get two holders"),
        ("tolerated_outage=2s keep_alive=false", "even a short outage can end a lock; set keep_alive to true, ttl to between"),
        (
            "max_takeover=8s tolerated_outage=2s clock_drift_factor=0.09",
            "; no ttl meets … fast enough … set node_timeout to 121ms, connect_timeout to 484ms, ttl to \
             … safe for your clocks … set clock_drift_factor to 0.01, ttl to \
             … set max_takeover to",
        ),
        ("max_takeover=8s tolerated_outage=2s connect_timeout=5s", "), set connect_timeout to 1.196s, ttl to"),
        ("max_takeover=8s min_validity=9s", "needs less validity, set min_validity to 2s, ttl to"),
        ("max_takeover=2s tolerated_outage=2s", "other settings. If a later takeover is acceptable, set max_takeover to 7.695s, ttl to 7.618s"),
        ("tolerated_outage=2days", "other settings. Lower tolerated_outage"),
        ("nodes=abcde quorum=5 tolerated_failures=1", "1 is not met, because a quorum of 5 of 5 nodes tolerates 0; set quorum to between 3 and 4"),
        ("tolerated_failures=2", "; `nodes` needs at least 5 entries, but do not simply replace"),
        ("nodes=a next_nodes=abc tolerated_failures=1", "3 entries, so lower the requirement until the change is complete"),
        ("next_nodes=bcd next_quorum=3 tolerated_failures=1", "; set next_quorum to 2"),
        ("next_nodes=abc quorum=3 tolerated_failures=1", "; complete the change"),
        ("quorum=3 tolerated_failures=1 dangerous_allow_lost_writes=true", "a smaller quorum can give a lock two holders"),
    ];
    for (given, expected) in table {
        let builder = with(Redlock::builder(), &format!("nodes=abc {given}"));
        let settings = builder.settings().unwrap();
        let missed = settings.missed_requirements();
        let message = missed.first().map_or_default(ToString::to_string);
        assert_eq!(missed.is_empty(), expected.is_empty(), "{given}: {message}");
        assert!(missed.is_empty() || settings.warnings().contains(&message));
        for part in expected.split(" … ") {
            assert!(message.contains(part), "{given}: {message}");
        }
    }
}

/// A setting, and the lowest and the highest value that an advice names for it.
struct Named<'a> {
    setting: &'a str,
    low: &'a str,
    high: Option<&'a str>,
}

/// Reads phrases such as `ttl to between 1s and 2s`.
fn named_values(sentence: &str) -> Vec<Named<'_>> {
    let words = sentence.split([' ', ',', ';']);
    let words: Vec<_> = words.filter(|word| !word.is_empty()).collect();
    let phrases = (0..words.len()).filter_map(|start| {
        let (setting, low, high) = match words[start..] {
            [_, "to", "the", "same", ..] => return None,
            [setting, "to", "between", low, "and", high, ..] => (setting, low, Some(high)),
            [setting, "to", "at", "least", low, ..] => (setting, low, None),
            [setting, "to", value, ..] => (setting, value, Some(value)),
            _ => return None,
        };
        Setting::find_by_name(setting).map(|_| Named { setting, low, high })
    });
    phrases.collect()
}

/// Returns the advice on the first missed requirement, if there is one.
fn advice(builder: &RedlockBuilder) -> Option<String> {
    let missed = builder.clone().settings().ok()?.missed_requirements();
    assert_eq!(
        missed.is_empty(),
        is_accepted(builder.clone()),
        "{missed:?}"
    );
    let SettingsError::MissedRequirement { advice, .. } = missed.first()?.reason() else {
        panic!("{missed:?}");
    };
    Some(advice.clone())
}

prop_compose! {
    fn any_timing()(
        max_takeover in option::weighted(0.8, 0..30_000_u64),
        tolerated_outage in option::weighted(0.8, prop_oneof![0..3_000_u64, 0..20_000_u64]),
        ttl in 3_000..20_000_u64,
        above_ttl in prop_oneof![Just(0), 0..20_000_u64],
        node_timeout in prop_oneof![1..400_u64, 1..3_000_u64],
        connect_timeout in 1..6_000_u64,
        factor in 0.0..0.1,
        floor in prop_oneof![Just(2), 0..1_000_u64],
        validity_percent in option::weighted(0.3, 0..55_u64),
        keep_alive in prop::bool::weighted(0.9),
        max_hold in option::weighted(0.2, 10..10_000_u64),
    ) -> RedlockBuilder {
        let mut builder = with(Redlock::builder(), "nodes=abc")
            .ttl(MS(ttl))
            .max_ttl(MS(ttl + above_ttl))
            .node_timeout(MS(node_timeout))
            .connect_timeout(MS(connect_timeout))
            .clock_drift_factor(factor)
            .clock_drift_floor(MS(floor))
            .keep_alive(keep_alive);
        builder.values.min_validity = validity_percent.map(|percent| MS(ttl * percent / 100));
        builder.values.hold_options.max_hold = max_hold.map(MS);
        builder.values.requirements.max_takeover = max_takeover.map(MS);
        builder.values.requirements.tolerated_outage = tolerated_outage.map(MS);
        builder
    }
}

proptest! {
    #[test]
    fn the_named_ttls_are_accepted_and_a_millisecond_beyond_is_not(builder in any_timing()) {
        let Some(advice) = advice(&builder) else { return Ok(()) };
        let mut alternatives = advice.split(". ").peekable();
        if alternatives.next_if(|first| first.starts_with("no ttl")).is_some() {
            for ttl in (0..30_000).step_by(500).map(MS) {
                prop_assert!(!is_accepted(builder.clone().ttl(ttl).max_ttl(ttl)), "{ttl:?}: {advice}");
            }
        }
        prop_assert!(alternatives.peek().is_some(), "{advice}");
        for sentence in alternatives {
            let mut others = named_values(sentence);
            let ttls = others.pop().unwrap();
            prop_assert_eq!(ttls.setting, "ttl");
            let accepts = |ttl| {
                let mut builder = builder.clone().ttl(ttl);
                for Named { setting, low, .. } in &others {
                    builder = builder.flag("the advice", setting, low);
                }
                if sentence.contains("max_ttl to the same") {
                    builder = builder.max_ttl(ttl);
                }
                is_accepted(builder)
            };
            let low = parse_duration_text(ttls.low).unwrap();
            let high = ttls.high.map(|high| parse_duration_text(high).unwrap());
            prop_assert!(accepts(low) && accepts(high.unwrap_or(low * 2)), "{sentence}");
            prop_assert!(!accepts(low.saturating_sub(MS(1))), "{sentence}");
            prop_assert!(high.is_none_or(|high| !accepts(high + MS(1))), "{sentence}");
        }
    }
}

#[test]
fn exactly_the_named_quorums_are_accepted() {
    for nodes in 1..=9 {
        for required in 0..=nodes {
            let builder = with(
                Redlock::builder(),
                &format!("nodes={}", &"abcdefghi"[..nodes]),
            );
            let builder = builder.quorum(nodes).tolerated_failures(required);
            let Some(advice) = advice(&builder) else {
                assert_eq!(required, 0);
                continue;
            };
            let named = named_values(&advice).pop().map_or_default(|named| {
                let [low, high] =
                    [named.low, named.high.unwrap()].map(|text| text.parse::<usize>().unwrap());
                Vec::from_iter(low..=high)
            });
            let accepted =
                (0..=nodes + 1).filter(|quorum| is_accepted(builder.clone().quorum(*quorum)));
            assert_eq!(accepted.collect::<Vec<_>>(), named, "{nodes}: {advice}");
        }
    }
}
