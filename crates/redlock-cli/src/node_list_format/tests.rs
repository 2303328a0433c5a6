use super::*;

#[test]
fn node_lists_are_displayed_with_node_names() {
    let name = |id: &str| {
        [("1", "a"), ("2", "b")]
            .into_iter()
            .find(|(known, _)| *known == id)
            .map(|(_, name)| name)
    };
    let format = |list| format_list_with_names(&Membership::parse(list).unwrap(), name);
    assert_eq!(format("2 of 1 2"), "2 of 2: a, b");
    assert_eq!(
        format("2 of 1 2 > 2 of 2 7 ~"),
        "2 of 2: a, b, then 2 of 3: b, a node that is not in your list, id 7, an unidentified node"
    );
}
