use redlock_testing::{Durability, LocalCluster};

use super::*;

#[test]
fn a_node_is_spared_if_its_kill_may_cost_saved_data_or_the_quorum() {
    for (option, value, quorum, expected) in [
        ("save", "3600 1", 2, Some(Reason::OnlySnapshots)),
        ("save", "3600 1", 3, Some(Reason::OnlySnapshots)),
        ("save", "''", 2, None),
        ("save", "''", 3, Some(Reason::NeededForQuorum)),
        ("appendonly", "yes", 2, None),
        ("appendonly", "yes", 3, Some(Reason::NeededForQuorum)),
        (
            "rename-command",
            "CONFIG ''",
            2,
            Some(Reason::UnknownPersistence),
        ),
    ] {
        let cluster = LocalCluster::builder()
            .nodes(3)
            .durability(Durability::Volatile)
            .directive("save", "60 10000")
            .directive(option, value)
            .start()
            .unwrap();
        let reason = why_spared(&cluster, 0, quorum);
        assert_eq!(reason, expected, "{option} {value}, quorum {quorum}");
    }
}
