use redlock_quorum::Redlock;

use super::*;

#[test]
fn the_quorum_of_each_node_list_is_judged_alone() {
    let urls = |hosts: &str| Vec::from_iter(hosts.chars().map(|host| format!("redis://{host}")));
    let of_old = "quorum: a quorum of all 3 entries of `nodes` means that one failure stops all \
                  locking; use 2 (the new list has next_quorum)";
    let of_new = "next_quorum: a quorum of all 5 entries of `next_nodes` means that one failure \
                  stops all locking; use 3";
    for (old, quorum, new, next_quorum, expected) in [
        ("abc", 3, "abcde", 3, &[of_old][..]),
        ("abc", 2, "abcde", 5, &[of_new]),
        ("abc", 3, "defgh", 5, &[of_old, of_new]),
        ("abc", 2, "abcde", 3, &[]),
        ("a", 1, "bcd", 2, &[]),
        ("abc", 3, "cba", 2, &[]),
    ] {
        let builder = Redlock::builder().nodes(urls(old)).quorum(quorum);
        let builder = builder.next_nodes(urls(new)).next_quorum(next_quorum);
        let settings = builder.settings().unwrap();
        assert_eq!(warnings(&settings), expected, "{old} to {new}");
    }
}
