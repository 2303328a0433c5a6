use super::*;
use crate::types::Moment;
use crate::{ClockReading, NodeRecord};

/// The bug: after a `FLUSHALL` on all nodes, a client reported "another client uses other nodes"
/// until the list with the nodes' former ids had expired.
#[test]
fn a_list_without_the_current_id_of_a_node_is_not_reported_as_conflicting() {
    let misses = |list: &str| {
        let record = NodeRecord {
            id: "a".to_owned(),
            ..NodeRecord::default()
        };
        let reading = ClockReading::at(Moment::default(), 0);
        let known = NodeView::new(record, reading, "2 of a b c");
        let used = MembershipUsage {
            first_announced: 0,
            last_announced: 0,
            was_left_by_client: false,
            progress: ChangeProgress::Begun,
        };
        describe_membership(&list.into(), used, &"2 of a b c".into(), &known).misses_ours
    };
    assert!(misses("2 of a x y"), "a client with other nodes");
    assert!(!misses("2 of x y z"));
}
