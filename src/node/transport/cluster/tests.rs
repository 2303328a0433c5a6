use super::*;

const NODES: &str = "\
aa 127.0.0.1:7001@17001,a.test myself,master - 0 0 7 connected 0-2642 [2643-<-bb]
bb 10.0.0.2:7002@17002,,shard-id=ff master,fail? - 1 1 8 connected 2643 2645-16383
cc fd00::3:7003@17003,c.test slave bb 1 1 8 connected
dd 10.0.0.4:7004@17004 handshake - 1 1 0 connected
ee :0@0 slave,noaddr,fail bb 1 1 0 disconnected
";

fn parse(has_tls: bool, text: &str, id: &str) -> Result<MasterReport, String> {
    let voter = Server {
        id: id.into(),
        host: "seed".into(),
        port: 1,
        certified_as: None,
    };
    ClusterMembers::new(has_tls)
        .parse_cluster_nodes(text, &voter)
        .map_err(|failure| failure.to_string())
}

#[test]
fn cluster_nodes_reply_is_parsed_into_members_and_the_master_of_the_lock_slot() {
    let server = |id: &str, host: &str, port| Server {
        id: id.into(),
        host: host.into(),
        port,
        certified_as: None,
    };
    let bb = server("bb", "10.0.0.2", 7002);
    let report = parse(false, NODES, "").unwrap();
    assert_eq!(
        (report.master, report.epoch, report.voters),
        (bb.clone(), 8, 4)
    );
    let members = [
        server("aa", "127.0.0.1", 7001),
        bb,
        server("cc", "fd00::3", 7003),
        server("ee", "seed", 0),
    ];
    assert_eq!(report.members, members);
    let mut report = parse(true, NODES, "").unwrap();
    let hosts = |report: &MasterReport| {
        let hosts = report.members.iter().map(|server| server.host.clone());
        hosts.collect::<Vec<_>>()
    };
    assert_eq!(hosts(&report), ["a.test", "10.0.0.2", "c.test", "seed"]);
    // The host names may resolve only on the members, but the certificates are still issued for
    // them.
    let slots = b"*1\r\n*4\r\n:0\r\n:16383\r\n*3\r\n$8\r\n10.0.0.1\r\n:7001\r\n$2\r\naa\r\n*3\r\n$-1\r\n:7003\r\n$2\r\ncc\r\n";
    report.apply_endpoints(&parse_preferred_endpoints(
        &redis::parse_redis_value(slots).unwrap(),
        "seed",
    ));
    assert_eq!(hosts(&report), ["10.0.0.1", "10.0.0.2", "seed", "seed"]);
    assert_eq!(report.members[0].certified_as.as_deref(), Some("a.test"));
    // The bug: a member that had moved to another address reported its old one, and some clients
    // followed it.
    let restarted = parse(false, NODES, "aa").unwrap().members;
    assert_eq!(restarted[0], server("aa", "seed", 1));
    let alone = parse(
        false,
        "aa :7001@17001 myself,master - 0 0 0 connected 0-16383\n",
        "",
    )
    .unwrap();
    assert_eq!(alone.master, server("aa", "seed", 7001));
}

#[test]
fn an_inconclusive_reply_yields_no_master() {
    let table = [
        (NODES, "bb", "another server has taken the address"),
        (
            "aa :1@2 myself,master - 0 0 0 connected 0-2642 2644-16383 [2643->-bb]",
            "",
            "no master serves slot 2643",
        ),
        (
            "aa :1@2 master - 0 0 0 connected 0-16383",
            "",
            "unexpected answer",
        ),
        ("", "", "unexpected answer"),
        ("aa :1@2 myself,master", "", "unexpected answer"),
    ];
    for (text, id, expected) in table {
        let error = parse(false, text, id).unwrap_err();
        assert!(error.contains(expected), "{text}: {error}");
    }
}
