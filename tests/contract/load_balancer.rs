//! One address that leads to several masters, as that of a load balancer or of a Kubernetes Service over
//! several pods.

use futures::future::join_all;
use redlock_quorum::testing::support::Forwarder;
use redlock_quorum::{NodeFailure, Redlock};

use crate::support::{
    SLACK, builder_of, calls, client_of, eventually, give_back, name, no_quorum, node_up, run,
    servers, try_lock,
};

fn leads_to_several(redlock: &Redlock) -> bool {
    redlock.nodes()[0].failure() == Some(&NodeFailure::SeveralMasters)
}

/// The bug: each client had the lock on the master to which its connection led.
#[tokio::test(flavor = "multi_thread")]
async fn clients_of_one_address_with_two_masters_get_no_lock() {
    let nodes = servers(2);
    let balancer = Forwarder::start(&[nodes.port(0), nodes.port(1)]);
    let builder = builder_of([&balancer.url]);
    for clients in [builder.clone(), builder.read_only()] {
        for _ in 0..2 {
            let redlock = clients.clone().connect().await.unwrap();
            assert!(leads_to_several(&redlock), "{redlock:?}");
        }
    }
    let redlock = client_of([&balancer.url]).await;
    let error = no_quorum(try_lock(&redlock, "job").await).to_string();
    assert!(
        error.contains("give each master its own address"),
        "{error}"
    );
    // As after a second master was removed. One connection and eight probes may lead to one master
    // by chance. The bug: the client then had its lock there for as long as the connection lived.
    let before = calls(&nodes, 0, "hello");
    balancer.lead_to(&[nodes.port(0)]);
    node_up(&redlock, 0).await;
    let attempts = (calls(&nodes, 0, "hello") - before) / 9;
    assert!(attempts >= 2, "{attempts}");
    give_back(redlock.lock("job").await.unwrap()).await;
}

/// A smoke test reaches each master by its own address, and then clients come through a balancer. The
/// bug: they relied on the probes of the other addresses, and each held the lock on its master.
#[tokio::test(flavor = "multi_thread")]
async fn a_load_balancer_is_detected_even_if_its_masters_were_probed_directly() {
    let nodes = servers(2);
    for node in 0..2 {
        let smoke_test = client_of([nodes.url(node)]).await;
        give_back(smoke_test.lock("smoke-test").await.unwrap()).await;
    }
    let balancer = Forwarder::start(&[nodes.port(0), nodes.port(1)]);
    for _ in 0..2 {
        let redlock = client_of([&balancer.url]).await;
        assert!(leads_to_several(&redlock), "{redlock:?}");
    }
}

/// The bug: the client waited for the third master, and then accepted the first.
#[tokio::test(flavor = "multi_thread")]
async fn a_load_balancer_is_detected_although_one_of_its_masters_hangs() {
    let nodes = servers(3);
    let balancer = Forwarder::start(&[nodes.port(0), nodes.port(1), nodes.port(2)]);
    nodes.pause(2).unwrap();
    let redlock = client_of([&balancer.url]).await;
    eventually(SLACK, "it is noticed", || leads_to_several(&redlock)).await;
}

/// The client connects while the address leads to one master. A second master is added later.
#[tokio::test(flavor = "multi_thread")]
async fn a_second_master_added_behind_an_address_is_detected_on_reconnect() {
    let nodes = servers(2);
    let balancer = Forwarder::start(&[nodes.port(0)]);
    let redlock = client_of([&balancer.url]).await;
    assert!(redlock.nodes()[0].failure().is_none(), "{redlock:?}");
    // The second master is so young that it may be the first one, restarted.
    balancer.lead_to(&[nodes.port(0), nodes.port(1)]);
    let noticed = || {
        // Ends the client's connection, until it leads to the second master.
        run(&nodes, 0, &["CLIENT", "KILL", "TYPE", "pubsub"]);
        leads_to_several(&redlock)
    };
    eventually(SLACK, "it is noticed", noticed).await;
}

/// The bug: the client whose turn it was could not probe, and the next one had its turn two seconds
/// later.
#[tokio::test]
async fn simultaneous_clients_all_connect_if_maxclients_equals_their_number() {
    const CLIENTS: usize = 20;
    let nodes = servers(1);
    run(
        &nodes,
        0,
        &["CONFIG", "SET", "maxclients", &CLIENTS.to_string()],
    );
    let clients = join_all((0..CLIENTS).map(|_| client_of([nodes.url(0)]))).await;
    let are_up = || {
        clients
            .iter()
            .all(|redlock| redlock.nodes()[0].is_connected())
    };
    eventually(SLACK, "all are connected", are_up).await;
}

/// The bug: the other nodes had no vote until this one knew of them, or the attempt to connect was given up.
#[tokio::test]
async fn a_node_with_an_unfinished_load_balancer_probe_does_not_block_locking() {
    let nodes = servers(3);
    // A probe that never completes. A node that hangs after its first replies has the same effect.
    let probed = format!("redlock-quorum:probed:{}", name(&nodes, 0));
    run(&nodes, 0, &["SET", &probed, ""]);
    let redlock = builder_of(nodes.urls()).max_wait(SLACK);
    let redlock = redlock.connect().await.unwrap();
    give_back(redlock.lock("job").await.unwrap()).await;
    assert!(!redlock.nodes()[0].is_connected());
    run(&nodes, 0, &["SET", &probed, "1"]);
    node_up(&redlock, 0).await;
    nodes.kill(1).unwrap();
    give_back(redlock.lock("job").await.unwrap()).await;
}
