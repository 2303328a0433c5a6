use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::fixtures::{Client, Server};
use crate::types::{Moment, QuarantineCause, Ttl};
use crate::{ClockReading, EligibilitySettings, NodeRecord, Quorum, QuorumSize, VoteRefusal};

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

fn at(seconds: u64) -> Moment {
    Moment::default() + Duration::from_secs(1000 + seconds)
}

fn settings() -> EligibilitySettings {
    EligibilitySettings::usual(Quorum::majority(3), Ttl::from_millis(20_000))
}

fn client_of(servers: &mut [Server], now: Moment) -> Client {
    let mut client = Client::new(settings(), now);
    client.observe_all(servers, now);
    client
}

fn monitor_of(servers: &mut [Server], now: Moment) -> Client {
    let settings = EligibilitySettings {
        is_read_only: true,
        ..settings()
    };
    let mut monitor = Client::new(settings, now);
    monitor.observe_all(servers, now);
    monitor
}

fn restart_empty(server: &mut Server, now: Moment) {
    server.flush();
    server.restart(now);
}

/// Whether the client reports another list on node 0: as a warning, and among the lists in use.
fn reports_of_another_list(client: &Client) -> [bool; 2] {
    let lists = client.snapshot().recorded_memberships(NodeId(0));
    [
        client.snapshot().other_clients(NodeId(0)) != OtherClients::Same,
        lists.iter().any(|list| list.misses_ours),
    ]
}

fn cause_of_node_2(client: &Client, now: Moment) -> Option<QuarantineCause> {
    let refusal = client.snapshot().default_grant_refusal(NodeId(2), now)?;
    let VoteRefusal::Quarantined { cause, .. } = refusal else {
        panic!("{refusal:?}");
    };
    Some(cause)
}

/// A job ends, and a node restarts empty. No client announces the node's new id, so its quarantine
/// as a replacement ends ever later. The bug: from 13 s on, that was reported as the cause.
#[test]
fn an_empty_restart_without_running_clients_stays_the_cause_of_the_quarantine() {
    let mut servers = [1, 2, 3].map(Server::declared_new);
    client_of(&mut servers, at(0));
    let mut running = monitor_of(&mut servers, at(0));
    restart_empty(&mut servers[2], at(1));
    for second in 1..40 {
        let now = at(second);
        running.observe_all(&mut servers, now);
        for monitor in [&running, &monitor_of(&mut servers, now)] {
            let cause = cause_of_node_2(monitor, now);
            assert_eq!(cause, Some(QuarantineCause::NewOrWiped), "at {second} s");
        }
    }
}

/// A job ends, nodes restart empty, and the next job starts. The bug: the first job's list, with
/// the nodes' former ids, was reported as another list, even after the quarantine.
#[test]
fn our_list_from_before_an_empty_restart_is_not_reported_as_another_list() {
    for first_restarted in [2, 1] {
        let mut servers = [1, 2, 3].map(Server::declared_new);
        client_of(&mut servers, at(0));
        for server in &mut servers[first_restarted..] {
            restart_empty(server, at(1));
        }
        for second in 1..40 {
            let job = client_of(&mut servers, at(second));
            assert_eq!(reports_of_another_list(&job), [false; 2], "at {second} s");
            assert_eq!(job.grant_counts(2, at(second)), second > 28);
        }
    }
}

/// A node restarts empty, and running clients return to it one after another. The bug: each later
/// client compared its list, which still had the former id, with that of the first.
#[test]
fn clients_that_return_at_different_times_after_an_empty_restart_do_not_warn() {
    for first_observed in [0, 1] {
        let mut servers = [1, 2, 3].map(Server::declared_new);
        let mut clients = [0; 3].map(|second| client_of(&mut servers, at(second)));
        restart_empty(&mut servers[0], at(1));
        for (client, second) in clients.iter_mut().zip([1, 2, 4]) {
            for node in [first_observed, 0, 1, 2, 0] {
                let effects = client.observe(node, &mut servers[node], at(second));
                assert!(!effects.warn_of_other_clients, "node {node} at {second} s");
            }
            assert_eq!(reports_of_another_list(client), [false; 2]);
        }
    }
}

#[test]
fn a_running_client_that_changes_a_server_is_reported_once_our_server_has_replied_again() {
    for replied_at in [1, 2] {
        let mut servers = [1, 2, 3].map(Server::declared_new);
        let [mut ours, mut misled] = [0; 2].map(|second| client_of(&mut servers, at(second)));
        let _ = misled.observe(2, &mut Server::declared_new(9), at(1));
        let _ = misled.observe(0, &mut servers[0], at(1));
        ours.observe_all(&mut servers, at(replied_at));
        assert_eq!(reports_of_another_list(&ours), [true; 2]);
    }
}

/// The first node learns of both third servers at once, so neither can be the other after a wipe.
#[test]
fn a_list_with_another_server_is_reported_unless_that_server_appeared_after_ours() {
    let mut servers = [1, 2, 9].map(Server::declared_new);
    let mut ours = Client::new(settings(), at(0));
    let _ = ours.observe(2, &mut Server::declared_new(3), at(0));
    client_of(&mut servers, at(1));
    ours.observe_all(&mut servers[..2], at(1));
    assert_eq!(reports_of_another_list(&ours), [true; 2]);
}

/// An empty server takes the place of a node, but another client keeps using the former server.
#[test]
fn a_list_that_is_still_announced_after_a_node_became_empty_is_reported() {
    let mut servers = [1, 2, 3].map(Server::declared_new);
    let mut other = client_of(&mut servers, at(0));
    restart_empty(&mut servers[2], at(1));
    let mut ours = client_of(&mut servers, at(1));
    let _ = other.observe(0, &mut servers[0], at(8));
    ours.observe_all(&mut servers, at(8));
    assert_eq!(reports_of_another_list(&ours), [true; 2]);
    assert_eq!(
        cause_of_node_2(&ours, at(8)),
        Some(QuarantineCause::Replaced)
    );
}

#[test]
fn an_empty_restart_does_not_hide_a_list_that_differs_in_another_node() {
    let mut servers = [1, 2, 3].map(Server::declared_new);
    client_of(&mut servers, at(0));
    servers[1] = Server::declared_new(9);
    restart_empty(&mut servers[2], at(1));
    let mistaken = client_of(&mut servers, at(1));
    assert_eq!(reports_of_another_list(&mistaken), [true; 2]);
}

/// Lets the client observe each node once, and returns the number of warnings.
fn count_warnings(client: &mut Client, servers: &mut [Server], now: Moment) -> usize {
    let nodes = servers.iter_mut().enumerate();
    let effects = nodes.map(|(node, server)| client.observe(node, server, now));
    effects.filter(|it| it.warn_of_other_clients).count()
}

proptest! {
    /// Three running clients and a new one reach the emptied nodes in any order. Meanwhile they
    /// announce lists that mix former and new ids.
    #[test]
    fn equal_clients_do_not_warn_after_empty_restarts(
        restarted in 1..=3_usize,
        order in vec((0..4_usize, 0..3_usize), 0..40),
    ) {
        let mut servers = [1, 2, 3].map(Server::declared_new);
        let mut clients = vec![client_of(&mut servers, at(0)); 3];
        clients.push(Client::new(settings(), at(1)));
        for server in &mut servers[..restarted] {
            restart_empty(server, at(1));
        }
        let mut now = at(1);
        for (client, node) in order {
            now = now + Duration::from_millis(50);
            let effects = clients[client].observe(node, &mut servers[node], now);
            prop_assert!(!effects.warn_of_other_clients, "client {client}, node {node}");
        }
        for second in (4..40).step_by(2) {
            for client in &mut clients {
                prop_assert_eq!(count_warnings(client, &mut servers, at(second)), 0);
            }
        }
    }
}

/// One name leads a running client to another server, which at first looks like an empty restart.
#[test]
fn a_client_that_keeps_using_another_server_warns_once_for_each_shared_node() {
    let mut servers = [1, 2, 3].map(Server::declared_new);
    let [mut right, mut misled] = [0; 2].map(|second| client_of(&mut servers, at(second)));
    let mut stranger = Server::declared_new(9);
    let mut warnings = 0;
    for second in 1..40 {
        right.observe_all(&mut servers, at(second));
        let _ = misled.observe(2, &mut stranger, at(second));
        warnings += count_warnings(&mut misled, &mut servers[..2], at(second));
    }
    assert_eq!(warnings, 2);
}

#[test]
fn warnings_pause_after_a_new_id_while_lists_with_the_former_id_may_be_in_use() {
    let mut servers = [1, 2, 3].map(Server::declared_new);
    let mut client = client_of(&mut servers, at(0));
    restart_empty(&mut servers[2], at(1));
    client.observe_all(&mut servers, at(1));
    for (millis, expected) in [
        (30_249, OtherClients::Unknown),
        (30_250, OtherClients::Same),
    ] {
        client.observe_all(&mut servers, at(1) + Duration::from_millis(millis));
        assert_eq!(client.snapshot().settled_other_clients(NodeId(0)), expected);
    }
}

/// Returns the memberships in the record of node 0 that have a property.
fn recorded_where(client: &Client, property: fn(&ListInUse) -> bool) -> Vec<Membership> {
    let lists = client.snapshot().recorded_memberships(NodeId(0));
    let found = lists.iter().filter(|list| property(list));
    found.map(membership_of).cloned().collect()
}

#[test]
fn the_list_that_excludes_ours_as_a_subset_is_reported() {
    let mut servers = [1, 2, 3].map(Server::declared_new);
    let whole = client_of(&mut servers, at(0)).snapshot().membership.clone();
    let settings = EligibilitySettings {
        quorum: Quorum::majority(1),
        ..settings()
    };
    let mut part = Client::new(settings, at(1));
    part.observe_all(&mut servers[..1], at(1));
    assert_eq!(recorded_where(&part, |list| list.keeps_ours_out), [whole]);
}

#[test]
fn the_old_list_is_reported_as_shut_out_once_the_change_is_done() {
    let mut servers = [1, 2].map(Server::declared_new);
    let first = Quorum::majority(1);
    let second = [NodeId(1)].into_iter().collect();
    let change = first.with_next(second, QuorumSize::Majority).unwrap();
    let [mut old, mut changing] = [first, change].map(|quorum| {
        Client::new(
            EligibilitySettings {
                quorum,
                ..settings()
            },
            at(0),
        )
    });
    old.observe_all(&mut servers[..1], at(0));
    for second in [0, 15, 30] {
        changing.observe_all(&mut servers, at(second));
        assert_eq!(recorded_where(&changing, |list| list.is_shut_out), []);
    }
    changing.observe_all(&mut servers, at(32));
    let shut_out = recorded_where(&changing, |list| list.is_shut_out);
    assert_eq!(shut_out, [old.snapshot().membership.clone()]);
}

/// Our client still has the change, and cannot reach the removed node. The recorded change has begun
/// at time 10.
#[test]
fn the_latest_finished_change_is_ours_if_we_lack_only_the_id_of_a_removed_node() {
    use ChangeProgress::{Begun, Closed, Done};
    const OURS: &str = "2 of a b ~ > 2 of a b d";
    const COMPLETE: &str = "2 of a b c > 2 of a b d";
    const ANOTHER: &str = "2 of a b d > 2 of a b e";
    let usage = |progress, first_announced| MembershipUsage {
        first_announced,
        last_announced: 20,
        was_left_by_client: false,
        progress,
    };
    for (list, progress, other, is_ours) in [
        (COMPLETE, Done, None, true),
        (COMPLETE, Closed, None, false),
        ("2 of a c x > 2 of a b d", Done, None, false),
        // The record still has our own form.
        (COMPLETE, Done, Some((OURS, usage(Done, 10))), false),
        // Only a change that is closed, and has not begun earlier, supersedes ours.
        (COMPLETE, Done, Some((ANOTHER, usage(Closed, 10))), false),
        (COMPLETE, Done, Some((ANOTHER, usage(Closed, 9))), true),
        (COMPLETE, Done, Some((ANOTHER, usage(Begun, 11))), true),
    ] {
        let used = usage(progress, 10);
        let recorded = other.into_iter().chain([(list, used)]);
        let record = NodeRecord {
            memberships: recorded.map(|(list, used)| (list.into(), used)).collect(),
            ..NodeRecord::default()
        };
        let view = NodeView::new(record, ClockReading::at(at(0), 20), OURS);
        let described = describe_membership(&list.into(), used, &OURS.into(), &view);
        assert_eq!(described.is_ours, is_ours, "{list} {progress:?} {other:?}");
    }
}
