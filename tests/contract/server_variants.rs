//! Server products and versions word their replies differently, which must not affect the result.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use redlock_quorum::NodeFailure;
use redlock_quorum::testing::{LocalCluster, LocalClusterBuilder};

use crate::support::{
    SLACK, client, eventually, failures, give_back, no_quorum, node_up, run, servers, try_lock,
};

const KEY: &str = "job";

/// Settings that change a server's description of itself, each with what the server needs to support it.
#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_says_more_of_itself_votes_as_well() {
    for (key, value) in [
        ("extended-redis-compatibility", "yes"),
        ("availability-zone", "eu-1a:redis_mode:cluster"),
        ("hide-user-data-from-log", "yes"),
    ] {
        let Some(cluster) = known(LocalCluster::builder().directive(key, value)) else {
            println!("SKIPPED {key}: this server does not know it");
            continue;
        };
        let redlock = client(&cluster).await;
        give_back(try_lock(&redlock, KEY).await.unwrap()).await;
    }
}

/// The errors of servers that do not know a directive; the second is for directives that might belong to a
/// module.
const UNKNOWN: [&str; 2] = ["Bad directive", "Module Configuration detected"];

/// `None` for a server that does not know a directive.
fn known(builder: LocalClusterBuilder) -> Option<LocalCluster> {
    match builder.start() {
        Ok(cluster) => Some(cluster),
        Err(error) if UNKNOWN.iter().any(|said| error.to_string().contains(said)) => None,
        Err(error) => panic!("{error}"),
    }
}

/// The bug: reported as "unreachable", with advice about address, port and firewall.
#[tokio::test(flavor = "multi_thread")]
async fn a_server_with_too_many_clients_is_told_as_that() {
    let cluster = servers(1);
    run(&cluster, 0, &["CONFIG", "SET", "maxclients", "1"]);
    let occupant = occupant(cluster.port(0)).await;
    // Several rounds, because the server's last words before it closes must never get lost.
    for _ in 0..20 {
        let redlock = client(&cluster).await;
        let error = no_quorum(try_lock(&redlock, KEY).await);
        assert_eq!(failures(&error), [&NodeFailure::TooManyClients]);
        assert!(error.to_string().contains("maxclients"), "{error}");
    }
    drop(occupant);
    let redlock = client(&cluster).await;
    node_up(&redlock, 0).await;
}

/// Occupies the only free connection, as soon as the server has noticed that the previous client has left.
async fn occupant(port: u16) -> TcpStream {
    let mut occupant = None;
    let enters = || {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        stream.set_read_timeout(Some(SLACK)).unwrap();
        let mut first = [0];
        // A server that has no room answers with an error, or closes.
        let _ = stream.write_all(b"PING\r\n");
        let _ = stream.read_exact(&mut first);
        let is_in = first == *b"+";
        occupant = Some(stream);
        is_in
    };
    eventually(SLACK, "there is room for one", enters).await;
    occupant.unwrap()
}
