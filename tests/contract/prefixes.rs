//! Clients with different prefixes, or none, on the same nodes. The key identifies the lock: whether its
//! prefix comes from the settings or is part of the name, there is one lock, one sequence of tokens and one
//! queue.

use std::assert_matches;
use std::time::Duration;

use redlock_quorum::testing::LocalCluster;
use redlock_quorum::{Declared, NodeFailure, Redlock, SettingsError};

use crate::access::assert_nothing_was_refused;
use crate::servers::KEY;
use crate::support::{
    LONG, as_user, builder, client, contended, everywhere, give_back, key_set, no_quorum, servers,
    set_user, try_lock, value,
};
use crate::waiting::{ends_empty, is_called, queued, waits, waits_for_call};

/// The key of the lock `job` with the prefix `app:`.
const APP_KEY: &str = "app:job";

async fn with_prefix(cluster: &LocalCluster, prefix: &str) -> Redlock {
    builder(cluster).key_prefix(prefix).connect().await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn locks_conflict_only_if_their_prefixed_keys_are_equal() {
    let cluster = servers(3);
    let plain = client(&cluster).await;
    let app = with_prefix(&cluster, "app:").await;
    let ours = try_lock(&app, KEY).await.unwrap();
    let others = try_lock(&plain, KEY).await.unwrap();
    assert_eq!(ours.resource(), KEY);
    key_set(&cluster, 0, APP_KEY).await;
    key_set(&cluster, 0, KEY).await;
    assert_eq!(value(&cluster, 0, APP_KEY).as_deref(), Some(ours.token()));
    assert_eq!(value(&cluster, 0, KEY).as_deref(), Some(others.token()));
    // Another client of the prefix, one without it whose name contains it, and one with half of it.
    let another = with_prefix(&cluster, "app:").await;
    let half = with_prefix(&cluster, "ap").await;
    for (redlock, name) in [(&another, KEY), (&plain, APP_KEY), (&half, "p:job")] {
        contended(try_lock(redlock, name).await);
    }
    give_back(ours).await;
    give_back(others).await;
    ends_empty(&cluster).await;
}

/// A user moves from names with `app:` in them to the prefix, one service after the other. The bug: with a
/// set of tokens for each prefix, the second service began at its own clock, 30 s below the tokens of the
/// first.
#[tokio::test(flavor = "multi_thread")]
async fn fencing_tokens_of_a_key_increase_whatever_prefixes_its_clients_use() {
    let cluster = servers(3);
    let ahead = cluster
        .command(0, &["EVAL", "return redis.call('TIME')[1] + 30", "0"])
        .unwrap()
        .int()
        .unwrap();
    let plain = client(&cluster).await;
    let score = format!("{ahead}000000");
    everywhere(
        &cluster,
        &["ZADD", "redlock-quorum:fences", &score, APP_KEY],
    );
    let half = with_prefix(&cluster, "ap").await;
    let app = with_prefix(&cluster, "app:").await;
    let mut last = 0;
    for _ in 0..3 {
        for (redlock, name) in [(&plain, APP_KEY), (&app, KEY), (&half, "p:job")] {
            let guard = redlock.lock(name).await.unwrap();
            let token = guard.fencing_token().get();
            assert!(token > last, "{name}: {token} after {last}");
            last = token;
            give_back(guard).await;
        }
    }
    assert!(last > u64::try_from(ahead).unwrap() * 1_000_000);
}

/// The bug: with a queue for each prefix, a release notified only waiters of its own prefix, and the others
/// found out after a second.
#[tokio::test(flavor = "multi_thread")]
async fn waiters_of_a_key_share_a_queue_across_prefixes() {
    let cluster = servers(3);
    let holder = client(&cluster).await;
    let plain = client(&cluster).await;
    let app = with_prefix(&cluster, "app:").await;
    let guard = try_lock(&holder, APP_KEY).await.unwrap();
    let waiting = [waits_for_call(&app, KEY), waits_for_call(&plain, APP_KEY)];
    queued(&cluster, APP_KEY, 2).await;
    give_back(guard).await;
    for waiter in waiting {
        is_called(waiter).await;
    }
    ends_empty(&cluster).await;
}

/// The bug: the prefix `app:` kept its tokens in `app:redlock-quorum:fences`. A lock of that name without a
/// prefix made all tokens impossible.
#[tokio::test(flavor = "multi_thread")]
async fn reserved_names_are_rejected_under_any_prefix_and_lookalikes_are_harmless() {
    let cluster = servers(3);
    let plain = client(&cluster).await;
    let mut guards = Vec::new();
    for name in ["fences", "node", "queue:app:job", "queue:job"] {
        let name = format!("app:redlock-quorum:{name}");
        guards.push(try_lock(&plain, name).await.unwrap());
    }
    let app = with_prefix(&cluster, "app:").await;
    give_back(try_lock(&app, KEY).await.unwrap()).await;

    for (prefix, name) in [
        ("", "redlock-quorum:fences"),
        ("app:", "redlock-quorum:node"),
        ("redlock-", "quorum:node"),
    ] {
        let redlock = with_prefix(&cluster, prefix).await;
        for error in [
            redlock.mutex(name).unwrap_err(),
            redlock.inspect(name).await.unwrap_err(),
            redlock.dangerous_break(name).await.unwrap_err(),
        ] {
            assert_matches!(error, SettingsError::Resource { .. });
        }
    }
}

/// A node has one record for all prefixes. A new prefix does not make the node new, and clients see
/// the `max_ttl` that was announced under other prefixes.
#[tokio::test(flavor = "multi_thread")]
async fn all_prefixes_share_the_node_record() {
    let cluster = servers(3);
    let with_leases_of = |ttl| builder(&cluster).ttl(ttl).max_ttl(ttl);
    let [short, long] = [8, 15].map(Duration::from_secs);
    let longer = with_leases_of(long)
        .key_prefix("app:")
        .connect()
        .await
        .unwrap();
    for node in longer.dangerous_declare_new().await {
        assert_eq!(node.result(), Ok(&Declared::Before));
    }
    let other = with_leases_of(short).connect().await.unwrap();
    assert_eq!(other.longest_max_ttl(), long);
}

/// The patterns of docs/connecting.md for a prefix: its locks, and the keys that all clients share.
#[tokio::test(flavor = "multi_thread")]
async fn an_acl_user_needs_access_to_its_prefix_and_to_the_shared_keys() {
    let cluster = servers(3);
    let keys = ["resetkeys", "~app:*", "~redlock-quorum:*"];
    let channels = ["resetchannels", "&redlock-quorum:wake:*"];
    set_user(&cluster, &[&keys[..], &channels].concat());
    let settings = as_user(&cluster).key_prefix("app:");
    let app = settings.clone().connect().await.unwrap();
    let guard = try_lock(&app, KEY).await.unwrap();
    guard.extend(LONG + Duration::from_secs(1)).await.unwrap();
    let waiter = waits(app.lock(KEY));
    queued(&cluster, APP_KEY, 1).await;
    give_back(guard).await;
    waiter.await.unwrap();
    (0..3).for_each(|node| assert_nothing_was_refused(&cluster, node));

    // The failure is reported, instead of working silently without the shared keys.
    let narrow = ["resetkeys", "~app:*", "resetchannels", "&app:*"];
    set_user(&cluster, &narrow);
    let narrow = settings.connect().await.unwrap();
    no_quorum(try_lock(&narrow, KEY).await);
    for node in narrow.nodes() {
        assert_matches!(
            node.failure(),
            Some(NodeFailure::Permission { .. }),
            "{node:?}"
        );
    }
}
