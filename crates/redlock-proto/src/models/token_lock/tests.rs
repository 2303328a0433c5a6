use super::Call::{Extend, Release, Shorten};
use super::*;
use crate::models::{
    NO_STATE_LIMIT, assert_finds_counterexample, assert_safe, cases_for_this_build,
};

fn model(network: Network, calls: &'static [Call]) -> impl Fn(Rule) -> TokenLockModel {
    move |rule| TokenLockModel {
        rule,
        network,
        calls,
    }
}

#[test]
fn late_commands_give_no_second_holder() {
    let scenarios: [&[Call]; 4] = [
        &[Extend, Shorten],
        &[Extend, Release],
        &[Extend, Extend, Shorten],
        &[Extend, Extend, Release],
    ];
    for calls in cases_for_this_build(1, &scenarios) {
        assert_safe(
            &format!("token lock, late commands, {calls:?}"),
            model(Network::Late, calls),
            Rule::Shipped,
            &[Rule::RestoreOverwrites],
            &[ONE_HOLDER],
            NO_STATE_LIMIT,
        );
    }
}

#[test]
fn a_lock_that_is_extended_after_a_missed_shorten_stays_exclusive_and_is_never_revived() {
    assert_safe(
        "token lock, lost commands",
        model(Network::Lossy, &[Shorten, Extend, Extend]),
        Rule::Shipped,
        &[Rule::ReleaseWithoutQuery, Rule::RestoreWithoutQuorum],
        &[ONE_HOLDER, NO_REVIVAL],
        NO_STATE_LIMIT,
    );
}

/// The rustdoc of `TokenLock` and of its `shorten` states both limits.
#[test]
fn late_commands_can_revive_a_lock_and_undo_an_extension_that_follows_a_shorten() {
    let late_set = model(Network::Late, &[Extend])(Rule::Shipped);
    assert_finds_counterexample("token lock, late SET", &late_set, &[NO_REVIVAL]);
    // The late `shorten` alone is enough, without the release that follows it.
    let late_shorten = model(Network::Late, &[Shorten, Extend])(Rule::NoRelease);
    assert_finds_counterexample("token lock, late shorten", &late_shorten, &[ONE_HOLDER]);
}
