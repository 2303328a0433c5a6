//! Servers without an identity, which vote only if the settings allow lost writes.

use std::assert_matches;

use super::tests::{at, settings};
use super::*;
use crate::fixtures::{Client, Server, main_connection};
use crate::record_codec::{decode_record, encode_record};
use crate::types::{Persistence, QuarantineCause};
use crate::{NodeRecord, NodeSet, SlotState, StateLoss, VoteRefusal};

/// The length of a quarantine with the settings of these tests, rounded up to seconds.
const QUARANTINE: u64 = 23;

fn server_without_identity(id: u64) -> Server {
    Server {
        has_identity: false,
        ..Server::declared_new(id)
    }
}

fn client_allowing_lost_writes(nodes: usize, now: Moment) -> Client {
    let settings = EligibilitySettings {
        may_lose_writes: NodeSet::first_n(nodes),
        ..settings(nodes)
    };
    Client::new(settings, now)
}

/// A client that has the vote of one server without an identity at 0 s.
fn running() -> (Client, [Server; 1]) {
    let mut servers = [server_without_identity(1)];
    let mut client = client_allowing_lost_writes(1, at(0));
    client.observe_all(&mut servers, at(0));
    assert!(client.grant_counts(0, at(0)));
    (client, servers)
}

fn record(server: &Server) -> &NodeRecord {
    server.record.as_deref().expect("a client has written it")
}

#[test]
fn a_server_without_identity_is_admitted_only_if_lost_writes_are_allowed_for_it() {
    let settings = EligibilitySettings {
        may_lose_writes: NodeSet::first_n(1),
        ..settings(2)
    };
    let mut client = Client::new(settings, at(0));
    let mut servers = [1, 2].map(server_without_identity);
    let allowed = client.connect(main_connection(0), &mut servers[0], at(0));
    assert_matches!(allowed, Action::Probe(_));
    let refused = client.connect(main_connection(1), &mut servers[1], at(0));
    assert_eq!(refused, Action::Close(CloseReason::MayLoseWrites));
    assert_eq!(servers[1].record, None);
}

#[test]
fn allowing_lost_writes_does_not_admit_an_evicting_server() {
    let mut server = server_without_identity(1);
    server.storage.may_evict = true;
    let mut client = client_allowing_lost_writes(1, at(0));
    let action = client.connect(main_connection(0), &mut server, at(0));
    assert_eq!(action, Action::Close(CloseReason::MayEvict));
}

/// Clients of every version replace a record that lacks a required field.
#[test]
fn a_new_record_has_all_required_fields() {
    let (_, [server]) = running();
    let fields = encode_record(record(&server));
    let fields: Vec<_> = fields.iter().map(|(a, b)| (&**a, &**b)).collect();
    assert_eq!(decode_record(&fields).as_ref(), Some(record(&server)));
}

#[test]
fn a_restart_that_the_uptime_shows_starts_one_quarantine() {
    let (mut client, mut servers) = running();
    servers[0].restart(at(10));
    // The connection has stayed open, and is closed now.
    let _ = client.observe(0, &mut servers[0], at(11));
    assert_eq!(client.link(0), None);
    assert_eq!(record(&servers[0]).state_loss, StateLoss::Restarted);
    for (seconds, counts) in [(12, false), (30, false), (11 + QUARANTINE, true)] {
        client.observe_all(&mut servers, at(seconds));
        assert_eq!(client.grant_counts(0, at(seconds)), counts, "{seconds}");
    }
}

#[test]
fn votes_stop_before_the_state_loss_is_written() {
    let (mut client, [mut server]) = running();
    server.restart(at(2));
    let id = main_connection(0);
    let _ = client.feed(id, Event::Timer, at(2));
    let action = client.feed(id, server.observed(at(2)), at(2));
    let Action::WriteRecord(record) = action else {
        panic!("the state loss is not recorded");
    };
    assert!(!client.grant_counts(0, at(2)));
    let restarted = ProcessId::inferred_from(&record);
    let refusal = client
        .snapshot()
        .grant_refusal_of_process(NodeId(0), &restarted, at(2), at(2));
    assert_eq!(refusal, Some(VoteRefusal::NotObserved));
}

#[test]
fn an_uptime_that_is_a_second_too_short_is_no_restart() {
    let (mut client, mut servers) = running();
    servers[0].started = Some(at(1));
    client.observe_all(&mut servers, at(2));
    assert!(client.grant_counts(0, at(2)));
}

#[test]
fn a_vanished_record_starts_a_quarantine() {
    let (mut client, mut servers) = running();
    servers[0].started = None;
    servers[0].storage.persistence = Persistence::NotTold;
    servers[0].flush();
    client.observe_all(&mut servers, at(2));
    let _ = client.observe(0, &mut servers[0], at(2));
    let refusal = client.refusal(0, at(2));
    let expected = QuarantineCause::NewOrWiped;
    assert_matches!(refusal, Some(VoteRefusal::Quarantined { cause, .. }) if cause == expected);
}

#[test]
fn a_rolled_back_record_starts_one_quarantine() {
    let (mut client, mut servers) = running();
    servers[0].started = None;
    let older = servers[0].record.clone();
    client.observe_all(&mut servers, at(3));
    servers[0].record = older;
    client.observe_all(&mut servers, at(5));
    assert_eq!(record(&servers[0]).state_loss, StateLoss::RolledBack);
    assert!(!client.grant_counts(0, at(5)));
    client.observe_all(&mut servers, at(5 + QUARANTINE));
    assert!(client.grant_counts(0, at(5 + QUARANTINE)));
}

/// A cluster moves the key of a lock to another master, and the migration is then aborted. The bug:
/// the node voted again at once, and granted the lock a second time.
#[test]
fn an_aborted_cluster_slot_migration_starts_a_quarantine() {
    let (mut client, mut servers) = running();
    servers[0].storage.slot = Some(SlotState::Migrating);
    client.observe_all(&mut servers, at(2));
    servers[0].storage.slot = Some(SlotState::Stable);
    for (seconds, counts) in [(4, false), (2 + QUARANTINE, true)] {
        client.observe_all(&mut servers, at(seconds));
        assert_eq!(client.grant_counts(0, at(seconds)), counts, "{seconds}");
    }
}

/// The bug: each client that could not read the count of evicted keys reset it, and the other
/// clients mistook its return for new evictions. The node stayed in quarantine forever.
#[test]
fn the_recorded_eviction_count_is_kept_if_the_server_reports_none() {
    let mut servers = [Server::declared_new(1)];
    servers[0].storage.evicted_keys = Some(7);
    Client::new(settings(1), at(0)).observe_all(&mut servers, at(0));
    servers[0].has_identity = false;
    servers[0].storage.evicted_keys = None;
    client_allowing_lost_writes(1, at(1)).observe_all(&mut servers, at(1));
    assert_eq!(record(&servers[0]).evicted_keys, 7);
}

#[test]
fn a_server_without_an_identity_is_never_recorded_as_unused() {
    let mut server = server_without_identity(1);
    server.storage.looks_unused = true;
    let _ = client_allowing_lost_writes(1, at(0)).observe(0, &mut server, at(0));
    assert_eq!(record(&server).unused_since, None);
}

#[test]
fn recorded_run_id_and_durability_are_kept_if_the_server_reports_no_identity() {
    let mut servers = [Server::declared_new(1)];
    Client::new(settings(1), at(0)).observe_all(&mut servers, at(0));
    let before = record(&servers[0]).clone();
    assert!(before.is_durable);
    servers[0].has_identity = false;
    servers[0].storage.durability.syncs_every_write = false;
    servers[0].restart(at(10));
    client_allowing_lost_writes(1, at(10)).observe_all(&mut servers, at(10));
    let after = record(&servers[0]);
    assert!(before.intact_since < after.intact_since);
    assert_eq!(
        (&after.run, &after.replication_id, after.is_durable),
        (&before.run, &before.replication_id, true)
    );
}

#[test]
fn a_second_address_that_leads_to_the_same_record_is_closed_as_a_duplicate() {
    for identities in [[false, false], [true, false], [false, true]] {
        let mut client = client_allowing_lost_writes(2, at(0));
        let mut server = Server::declared_new(1);
        server.has_identity = identities[0];
        let _ = client.observe(0, &mut server, at(0));
        let id = record(&server).id.clone();
        server.has_identity = identities[1];
        let action = client.connect(main_connection(1), &mut server, at(0));
        let duplicate = Action::Close(CloseReason::Duplicate(NodeId(0)));
        assert_eq!((action, &record(&server).id), (duplicate, &id));
    }
}

/// The connections to both addresses find the server empty, and draw different ids. The second
/// write conflicts.
#[test]
fn a_second_address_that_loses_the_race_to_create_the_record_is_closed_as_a_duplicate() {
    let mut client = client_allowing_lost_writes(2, at(0));
    let mut server = server_without_identity(1);
    let second = main_connection(1);
    let _ = client.feed(second, Event::Connecting, at(0));
    let _ = client.feed(second, server.observed(at(0)), at(0));
    server.next_id = 2;
    let _ = client.observe(0, &mut server, at(0));
    let _ = client.feed(second, Event::WriteConflict, at(0));
    let action = client.feed(second, server.observed(at(0)), at(0));
    assert_eq!(action, Action::Close(CloseReason::Duplicate(NodeId(0))));
}

#[test]
fn servers_with_and_without_an_identity_form_one_quorum() {
    let mut servers = [1, 2, 3].map(server_without_identity);
    servers[1].has_identity = true;
    let mut client = client_allowing_lost_writes(3, at(0));
    client.observe_all(&mut servers, at(0));
    assert!((0..3).all(|node| client.grant_counts(node, at(0))));
}
