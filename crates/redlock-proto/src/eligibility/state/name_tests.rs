//! When a client follows a host name to another server.

use super::tests::{at, settings};
use crate::fixtures::{Client, Server};
use crate::types::NodeId;

fn client_of(servers: &mut [Server]) -> Client {
    let mut client = Client::new(settings(servers.len()), at(0));
    client.observe_all(servers, at(0));
    client
}

fn follows(client: &mut Client, node: usize, id: &str, second: u64) -> bool {
    (client.machine).confirm_moved_name(NodeId(node), id, at(second))
}

/// The bug: one client followed its DNS to an unrelated server, and its list shut out all others.
#[test]
fn a_name_is_followed_once_another_node_knows_the_server() {
    let mut servers = [1, 2, 3, 4].map(Server::declared_new);
    let mut client = client_of(&mut servers[..3]);
    client_of(&mut servers[3..]);
    let id = servers[3].record.as_ref().unwrap().id.clone();
    assert!(!follows(&mut client, 0, &id, 1));

    client_of(&mut servers[1..]);
    client.observe_all(&mut servers[..3], at(2));
    assert!(follows(&mut client, 0, &id, 3));
}

#[test]
fn unknown_servers_are_followed_only_if_all_names_have_moved_recently() {
    let mut client = client_of(&mut [1, 2, 3].map(Server::declared_new));
    assert!(!follows(&mut client, 0, "x", 0));
    assert!(!follows(&mut client, 1, "y", 100));
    assert!(!follows(&mut client, 2, "z", 100));
    assert!(follows(&mut client, 0, "x", 110));
    assert!(follows(&mut client, 1, "y", 120));

    let mut single = client_of(&mut [Server::declared_new(1)]);
    assert!(follows(&mut single, 0, "x", 0));
}
