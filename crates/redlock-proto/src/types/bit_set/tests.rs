use super::*;

#[test]
fn a_node_set_keeps_the_other_nodes_after_a_removal_or_a_set_difference() {
    let mut set = NodeSet::first_n(5);
    set.remove(NodeId(1));
    assert_eq!(
        set.iter().map(|node| node.0).collect::<Vec<_>>(),
        [0, 2, 3, 4]
    );
    let others = [NodeId(0), NodeId(1), NodeId(4)].into_iter().collect();
    assert_eq!(
        set.without(others),
        [NodeId(2), NodeId(3)].into_iter().collect()
    );
    assert_eq!((set.len(), NodeSet::first_n(31).len()), (4, 31));
}
