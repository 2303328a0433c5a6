use super::super::Sentinels;
use super::*;
use crate::error::NodeFailure;

/// The address in the URL. Each Sentinel is a letter, which is both its host and its run id.
const SHARED: char = '*';

fn server(name: char) -> Server {
    Server {
        id: name.into(),
        ..Server::from_address(name.into(), 26379)
    }
}

/// The reply at `address` from the Sentinel `run_id`, which knows `peers`.
fn reply(address: char, run_id: char, peers: &str) -> VoterReply {
    let report = MasterReport {
        master: server('M'),
        epoch: 1,
        voters: peers.chars().count() + 1,
        members: peers.chars().map(server).collect(),
        run_id: Some(run_id.into()),
    };
    (server(address), Ok(report))
}

/// The replies of the Sentinels in `alive`, which know all in `known`.
fn replies(alive: &str, known: &str) -> Vec<VoterReply> {
    let alive = alive.chars();
    alive
        .map(|id| reply(id, id, &known.replace(id, "")))
        .collect()
}

fn after_round_with(alive: &str, known: &str) -> Sentinels {
    let sentinels = Sentinels::new("locks".into(), vec![server(SHARED)]);
    sentinels.conclude(replies(alive, known));
    sentinels
}

fn hosts(outcome: &RoundOutcome) -> String {
    outcome.voters.iter().map(|voter| &*voter.host).collect()
}

#[test]
fn sentinel_at_two_addresses_counts_once() {
    let sentinels = after_round_with("abc", "abc");
    for (behind_name, is_majority) in [
        (reply(SHARED, 'a', "bc"), false),
        (reply(SHARED, 'b', "ac"), true),
    ] {
        let outcome = sentinels.conclude(vec![behind_name, reply('a', 'a', "bc")]);
        assert_eq!(outcome.master.is_ok(), is_majority);
    }
}

#[test]
fn no_master_is_chosen_if_a_duplicate_reply_names_another_in_a_later_epoch() {
    let mut round = replies("ab", "abc");
    round.push(reply(SHARED, 'a', "bc"));
    let report = round[2].1.as_mut().unwrap();
    report.epoch = 2;
    report.master = server('N');
    assert!(
        after_round_with("abc", "abc")
            .conclude(round)
            .master
            .is_err()
    );
}

#[test]
fn a_sentinel_without_a_run_id_does_not_complete_a_majority_with_discovered_ones() {
    let mut round = vec![reply(SHARED, 'a', "bc"), reply('a', 'a', "bc")];
    round[0].1.as_mut().unwrap().run_id = None;
    assert!(
        after_round_with("abc", "abc")
            .conclude(round)
            .master
            .is_err()
    );
}

#[test]
fn a_sentinel_that_forgot_its_peers_cannot_choose_the_master_alone() {
    let sentinels = after_round_with("abc", "abc");
    for _ in 0..3 {
        let outcome = sentinels.conclude(vec![reply(SHARED, 'x', "")]);
        assert!(outcome.master.is_err());
        assert_eq!(hosts(&outcome), "*abc");
    }
}

#[test]
fn a_listed_address_discovers_new_sentinels_after_all_are_replaced() {
    let sentinels = after_round_with("abc", "abc");
    let mut round = vec![reply(SHARED, 'x', "yz")];
    round.extend(
        "abc"
            .chars()
            .map(|id| (server(id), Err(NodeFailure::Loading))),
    );
    assert_eq!(hosts(&sentinels.conclude(round.clone())), "*yzabc");
    round.extend(replies("y", "xyz"));
    let outcome = sentinels.conclude(round);
    assert!(outcome.master.is_ok());
    assert_eq!(hosts(&outcome), "*yzx");
}

#[test]
fn the_required_majority_shrinks_after_most_sentinels_are_reset() {
    for (alive, known) in [("abcde", "abcde"), ("abc", "abcdefg")] {
        let sentinels = after_round_with(alive, known);
        assert!(sentinels.conclude(replies("ab", known)).master.is_err());
        assert!(sentinels.conclude(replies("abc", "abc")).master.is_ok());
        assert!(sentinels.conclude(replies("ab", "abc")).master.is_ok());
    }
}

#[test]
fn number_of_polled_sentinels_is_limited() {
    let peers: String = ('A'..='z').collect();
    let outcome = after_round_with("", "").conclude(vec![reply(SHARED, '0', &peers)]);
    assert_eq!(outcome.voters.len(), 1 + DISCOVERED_MAX);
}

/// Three more Sentinels run during a migration, and are then removed with `SENTINEL RESET`. The
/// three that remain are no majority of the six that the client has seen.
#[test]
fn listed_sentinels_decide_again_after_discovered_ones_are_removed() {
    let sentinels = Sentinels::new("locks".into(), "abc".chars().map(server).collect());
    assert!(
        sentinels
            .conclude(replies("abcdef", "abcdef"))
            .master
            .is_ok()
    );
    assert!(sentinels.conclude(replies("abc", "abcdef")).master.is_err());
    assert!(sentinels.conclude(replies("abc", "abc")).master.is_ok());
}

/// The URL lists two of three Sentinels, and one of the two dies. The bug: two were a majority, so
/// the third was never discovered, and the node lost its vote.
#[test]
fn an_omitted_sentinel_replaces_a_listed_one_although_the_listed_were_a_majority() {
    let sentinels = Sentinels::new("locks".into(), "ab".chars().map(server).collect());
    let polled = hosts(&sentinels.conclude(replies("ab", "abc")));
    assert!(polled.contains('c'), "{polled}");
    assert!(sentinels.conclude(replies("bc", "abc")).master.is_ok());
    assert!(sentinels.conclude(replies("b", "abc")).master.is_err());
}
