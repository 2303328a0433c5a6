use super::super::port::ReservedPort;
use super::*;

#[test]
fn a_directive_with_a_newline_or_a_malformed_name_is_rejected() {
    let table = [
        (("maxclients", "100"), true),
        (("user", "alice on >secret ~* +@all"), true),
        (("", "1"), false),
        (("two words", "1"), false),
        (("key\n", "1"), false),
        (("maxclients", "100\nport 1"), false),
    ];
    for ((key, value), accepted) in table {
        let builder = LocalCluster::builder().directive(key, value);
        let is_accepted = builder.common_redis_conf(Software::Redis).is_ok();
        assert_eq!(is_accepted, accepted, "{key:?} {value:?}");
    }
}

#[test]
fn a_cluster_uses_the_requested_port_and_fails_if_it_is_occupied() {
    let free = ReservedPort::reserve_any(ExtraPorts::None)
        .unwrap()
        .number();
    let cluster = || LocalCluster::builder().ports([free]).start();
    // The port may be taken for a moment, by a process that another test has just started.
    let first = (0..10).find_map(|_| cluster().ok()).unwrap();
    assert_eq!(first.urls(), [format!("redis://127.0.0.1:{free}")]);
    let taken = cluster().unwrap_err();
    assert!(
        matches!(taken, ClusterError::NoFreePort { first, .. } if first == free),
        "{taken}"
    );
}

#[test]
fn a_node_count_outside_1_to_64_is_rejected() {
    for asked in [0, MAX_NODES + 1, usize::MAX] {
        let text = LocalCluster::start(asked).unwrap_err().to_string();
        assert!(
            text.contains("1 to 64") && text.contains(&asked.to_string()),
            "{text}"
        );
    }
}
