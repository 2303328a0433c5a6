//! Which votes count while some nodes or clients are faulty or misconfigured.

use std::time::Duration;

use redlock_quorum::testing::support::Forwarder;
use redlock_quorum::testing::{Clients, Data, Link, Linked, Reply};
use redlock_quorum::{ChangeProgress, Guard, Redlock};

use crate::rate_limits::kill_connections;
use crate::support::{
    LONG, SLACK, all_replied, calls, contended, eventually, leases_of, node_down, node_up, now,
    run, servers, set_user, try_lock,
};

const KEY: &str = "job";
/// Short, because a quarantine lasts this long plus two seconds.
const TTL: Duration = Duration::from_secs(3);

/// Tries until it has the lock.
async fn soon(redlock: &Redlock, limit: Duration) -> Option<Guard> {
    let began = now();
    while began.elapsed() < limit {
        if let Ok(guard) = try_lock(redlock, KEY).await {
            return Some(guard);
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    None
}

/// The bug: the nodes' records could not be written, and renewals stopped counting.
#[tokio::test(flavor = "multi_thread")]
async fn locks_are_kept_while_the_memory_of_all_nodes_is_full() {
    let cluster = servers(3);
    let redlock = leases_of(TTL * 2).nodes(cluster.urls());
    let redlock = redlock.connect().await.unwrap();
    let writer = redlock.lock(KEY).await.unwrap();
    let reader = redlock.lock_shared("index").await.unwrap();
    let left = redlock.lock("hourly").await.unwrap();
    let limit = |bytes| {
        (0..3).for_each(|node| run(&cluster, node, &["CONFIG", "SET", "maxmemory", bytes]));
    };
    all_replied(&redlock).await;
    limit("1");
    left.leave(LONG).await.unwrap();
    tokio::time::sleep(TTL * 4).await;
    assert!(writer.is_valid() && reader.is_valid());
    limit("0");
    contended(redlock.try_lock("hourly").await);
}

/// The bug: clients waited forever to announce themselves to a read-only node before they counted
/// another node that had restarted.
#[tokio::test(flavor = "multi_thread")]
async fn a_read_only_node_does_not_keep_a_wiped_node_from_regaining_its_vote() {
    let cluster = servers(3);
    let redlock = leases_of(TTL)
        .nodes(cluster.urls())
        .connect()
        .await
        .unwrap();
    assert!(soon(&redlock, SLACK).await.is_some());
    run(&cluster, 0, &["ACL", "SETUSER", "default", "-set", "-hset"]);
    cluster.restart(1, Data::Lost).unwrap();
    assert!(
        soon(&redlock, SLACK * 2).await.is_some(),
        "{:?}",
        redlock.nodes()
    );
}

/// The bug: a client that could not reach the node kept announcing its former id, so the other
/// clients excluded the new server forever.
#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_cannot_reach_a_wiped_node_does_not_exclude_it_for_others() {
    let linked = Linked::new(servers(3), 1).unwrap();
    let cluster = linked.nodes();
    let far = leases_of(TTL)
        .nodes(linked.urls(0))
        .connect()
        .await
        .unwrap();
    let near = leases_of(TTL)
        .nodes(cluster.urls())
        .connect()
        .await
        .unwrap();
    linked.set_link(Clients::All, 0, Link::Cut);
    cluster.restart(0, Data::Lost).unwrap();
    node_up(&near, 0).await;
    assert!(far.nodes()[0].failure().is_some());
    assert!(soon(&far, SLACK).await.is_some(), "on the other two");
}

/// The bug: the restarted client did not know the id of the dead node. So the nodes had two changes
/// of the list, and the first was never completed.
#[tokio::test(flavor = "multi_thread")]
async fn a_membership_change_survives_a_node_death_and_a_client_restart() {
    let ttl = Duration::from_secs(1);
    let cluster = servers(5);
    let old = cluster.urls()[..3].to_vec();
    let new = cluster.urls();
    let changing = || {
        leases_of(ttl)
            .nodes(old.clone())
            .next_nodes(new.clone())
            .connect()
    };
    let first = changing().await.unwrap();
    assert!(soon(&first, SLACK).await.is_some());
    cluster.kill(0).unwrap();
    first.shutdown().await;
    drop(first);
    let second = changing().await.unwrap();
    let is_done = || {
        let nodes = second.nodes();
        let lists = |node: usize| nodes[node].lists().to_vec();
        (1..5).all(|node| {
            lists(node)
                .iter()
                .all(|list| list.progress == Some(ChangeProgress::Done))
        })
    };
    eventually(SLACK * 2, "the change is done", is_done).await;
    second.shutdown().await;
    let next = leases_of(ttl).nodes(new).connect().await.unwrap();
    assert!(soon(&next, SLACK).await.is_some(), "{:?}", next.nodes());
}

/// The bug: a client that could no longer announce itself kept renewing. Soon no node knew how long
/// its leases could last.
#[tokio::test(flavor = "multi_thread")]
async fn a_lease_is_lost_when_its_client_can_no_longer_update_the_node_records() {
    let cluster = servers(3);
    set_user(&cluster, &[]);
    let redlock = leases_of(Duration::from_secs(5)).nodes(cluster.urls());
    let redlock = redlock.username("locks").password("secret");
    let redlock = redlock.connect().await.unwrap();
    let guard = redlock.lock(KEY).await.unwrap();
    set_user(&cluster, &["-info"]);
    tokio::time::timeout(SLACK * 2, guard.lost())
        .await
        .expect("it is over");
    let known = ["HEXISTS", "redlock-quorum:node", "ttl:5000"];
    for node in 0..3 {
        let is_known = cluster.command(node, &known).unwrap();
        assert_eq!(is_known, Reply::Int(1), "until then the nodes know of it");
    }
}

/// A node's address leads one client to a new server, while other clients still use the old server.
/// The bug: the client's key was restored on the new server and counted, and after a partition
/// there were two holders.
#[tokio::test(flavor = "multi_thread")]
async fn a_key_restored_on_a_server_that_others_do_not_use_allows_no_second_holder() {
    let cluster = servers(4);
    let moving = Forwarder::start(&[cluster.port(0)]);
    let cut = Forwarder::start(&[cluster.port(1)]);
    let urls = [moving.url.clone(), cut.url.clone(), cluster.url(2)];
    let first = leases_of(TTL).nodes(urls).connect().await.unwrap();
    let others = leases_of(TTL).nodes(&cluster.urls()[..3]);
    let others = others.connect().await.unwrap();
    let guard = first.lock(KEY).await.unwrap();
    all_replied(&first).await;
    moving.lead_to(&[cluster.port(3)]);
    kill_connections(&cluster, 0);
    let is_restored = || !matches!(cluster.command(3, &["GET", KEY]).unwrap(), Reply::Nil);
    eventually(SLACK, "its key is on the new server", is_restored).await;
    cut.lead_to(&[]);
    kill_connections(&cluster, 1);
    let second = soon(&others, SLACK).await;
    assert!(
        second.is_some() && !guard.is_valid(),
        "two holders, or none: {:?}",
        others.nodes()
    );
}

/// The bug: each waiter sent its command to every node repeatedly, and then a release, and none
/// recovered.
#[tokio::test(flavor = "multi_thread")]
async fn waiters_send_no_attempts_while_a_majority_is_in_quarantine() {
    let cluster = servers(3);
    let redlock = leases_of(TTL).nodes(cluster.urls()).max_wait(LONG);
    let redlock = redlock.connect().await.unwrap();
    let began = now();
    for node in [0, 1] {
        cluster.restart(node, Data::Lost).unwrap();
        node_down(&redlock, node).await;
    }
    let before = calls(&cluster, 2, "set");
    let waiting: Vec<_> = (0..500)
        .map(|i| redlock.lock(format!("{KEY}-{i}")))
        .map(|lock| tokio::spawn(async move { drop(lock.await.unwrap()) }))
        .collect();
    tokio::time::sleep(TTL / 2).await;
    let sent = calls(&cluster, 2, "set") - before;
    // The quarantine lasts at least a second longer.
    if began.elapsed() < TTL + Duration::from_secs(1) {
        assert_eq!(sent, 0, "nothing is sent for what cannot be won");
    } else {
        println!("SKIPPED the count of attempts: this machine stalled until the quarantine ended");
    }
    for waiter in waiting {
        waiter.await.unwrap();
    }
}
