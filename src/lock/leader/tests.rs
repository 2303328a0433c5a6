use super::*;
use crate::protocol::{Quorum, QuorumSize};
use crate::types::{Token, format_leader_label};

#[test]
fn a_leader_is_reported_only_if_a_quorum_stores_the_same_leader_token() {
    let value = |label: &str, random| LockValue::new(Token::new(label, random).as_bytes());
    let (a, b) = (
        value(&format_leader_label(7, 1500, "a"), 1),
        value(&format_leader_label(8, 1500, "a"), 2),
    );
    let mutex = value("host:12", 3);
    let quorum = Quorum::new(5, QuorumSize::Majority).unwrap();
    let state = |silent: usize, values: &[&LockValue]| {
        let silent = (5 - silent..5).map(NodeId).collect();
        let values = values
            .iter()
            .enumerate()
            .map(|(i, value)| (NodeId(i), *value));
        LeaderState::from_node_values(&ActiveQuorums::from_own_quorum(quorum), silent, values)
    };
    let leads = |term| {
        let since = SystemTime::UNIX_EPOCH + Duration::from_millis(1500);
        LeaderState::Leads(Leader {
            value: "a".to_owned(),
            term: FencingToken::new(term),
            since,
        })
    };
    let table: [(usize, &[&LockValue], LeaderState); 9] = [
        (0, &[], LeaderState::Vacant),
        (2, &[], LeaderState::Vacant),
        (3, &[], LeaderState::Unknown),
        (2, &[&a, &a, &a], leads(7)),
        (0, &[&a, &a, &b, &b, &b], leads(8)),
        (0, &[&a, &a, &b, &b], LeaderState::Vacant),
        (1, &[&a, &a, &b, &b], LeaderState::Unknown),
        (
            0,
            &[&mutex, &mutex, &mutex, &mutex, &mutex],
            LeaderState::Vacant,
        ),
        (2, &[&mutex, &mutex, &b], LeaderState::Unknown),
    ];
    for (silent, values, expected) in table {
        assert_eq!(
            state(silent, values),
            expected,
            "{silent} silent, {values:?}"
        );
    }
}

#[test]
fn a_newline_in_the_leader_value_is_escaped_when_displayed() {
    let (value, since) = ("a\nb".to_owned(), SystemTime::UNIX_EPOCH);
    let leader = Leader {
        value,
        term: FencingToken::new(7),
        since,
    };
    assert_eq!(
        LeaderState::Leads(leader).to_string(),
        r#""a\nb" in term 7 leads"#
    );
}

/// The bug: after nodes had lost their data, the next leader had a lower term, and watchers never
/// reported it.
#[test]
fn a_lower_term_is_accepted_after_two_reads() {
    let leads = |term| {
        let since = SystemTime::UNIX_EPOCH;
        LeaderState::Leads(Leader {
            value: String::new(),
            term: FencingToken::new(term),
            since,
        })
    };
    let mut readings = PollHistory {
        last: None,
        reported: None,
        term: FencingToken::new(0),
    };
    for (state, is_news) in [
        (leads(9), true),
        (leads(7), false),
        (leads(9), false),
        (LeaderState::Unknown, false),
        (LeaderState::Unknown, true),
        (leads(9), true),
        (LeaderState::Vacant, true),
        (leads(8), false),
        (leads(8), true),
    ] {
        assert_eq!(readings.should_report(&state), is_news, "{state:?}");
    }
}

/// The bug: while the node list changed, a client of both lists saw no holder if the holder used
/// only one of the lists.
#[test]
fn a_quorum_of_either_list_identifies_the_leader() {
    let value = LockValue::new(Token::new(&format_leader_label(7, 0, "a"), 1).as_bytes());
    let nodes = |nodes: [usize; 3]| nodes.map(NodeId).into_iter().collect();
    let quorum = Quorum::of(nodes([0, 1, 2]), QuorumSize::Majority).unwrap();
    let quorum = quorum
        .with_next(nodes([2, 3, 4]), QuorumSize::Majority)
        .unwrap();
    let state = |on: [usize; 2]| {
        LeaderState::from_node_values(
            &ActiveQuorums::from_own_quorum(quorum),
            NodeSet::EMPTY,
            on.into_iter().map(|node| (NodeId(node), &value)),
        )
    };
    for on in [[0, 1], [3, 4], [1, 2]] {
        assert!(matches!(state(on), LeaderState::Leads(_)), "{on:?}");
    }
    assert_eq!(state([1, 3]), LeaderState::Vacant);
}
