//! Servers whose replies are out of sync with the requests, as those of Valkey 9.0 are after a torn
//! message.

use futures::future::join;
use redlock_quorum::testing::support::Forwarder;
use redlock_quorum::testing::{LocalCluster, Reply};

use crate::support::{all_up, client, client_of, give_back, servers};
use crate::waiting::{is_called, waits};

/// Starts a proxy for each node that replaces `from` with `to` in replies, if `from` arrives in one
/// piece.
fn altered(cluster: &LocalCluster, from: &str, to: &str) -> Vec<String> {
    let start = |node| {
        let proxy = Forwarder::start(&[cluster.port(node)]);
        proxy.replace_in_replies(from, to);
        proxy.url
    };
    (0..3).map(start).collect()
}

/// A server notifies the connection that releases `job` that `job` is free. The message text
/// arrives before the reply to the release, and the rest after it, where it swallows the next
/// reply. The bug: "removed" was read as "all granted".
#[tokio::test]
async fn a_push_message_interleaved_with_replies_allows_no_second_holder() {
    let cluster = servers(3);
    let holder = client(&cluster).await;
    let guard = holder.lock_all(["a", "b"]).await.unwrap();
    // How nodes answer one write with a release, and an attempt to lock two names that are held.
    let whole = ":1\r\n*1\r\n*";
    let torn = "$3\r\njob\r\n:1\r\n>3\r\n$7\r\nmessage\r\n$2\r\nme\r\n*1\r\n*";
    let other = client_of(altered(&cluster, whole, torn)).await;
    let released = other.lock("job").await.unwrap();
    let pair = other.multi(["a", "b"]).unwrap();
    let (_, second) = join(released.release(), pair.try_lock()).await;
    assert!(
        second.is_err() && guard.is_valid(),
        "two holders: {second:?}"
    );
    give_back(guard).await;
    is_called(waits(other.lock_all(["a", "b"]))).await;
    all_up(&other).await;
}

/// Without a subscription, no message can be torn. Waiters poll once a second instead.
#[tokio::test(flavor = "multi_thread")]
async fn a_client_does_not_subscribe_on_valkey_9_0_and_its_waiters_still_acquire() {
    let cluster = servers(3);
    let info = cluster.command(0, &["INFO", "server"]).unwrap();
    let info = info.text().unwrap();
    let field = if info.contains("valkey_version:") {
        "valkey_version:"
    } else {
        "_git_sha1:"
    };
    let line = info.lines().find(|line| line.contains(field)).unwrap();
    let torn = format!("{:width$}", "valkey_version:9.0.5", width = line.len());
    let channels = || cluster.command(0, &["PUBSUB", "CHANNELS"]).unwrap();
    let redlock = client_of(altered(&cluster, line, &torn)).await;
    let guard = redlock.lock("job").await.unwrap();
    let none = Reply::Array(Vec::new());
    let version = redlock.nodes()[0].facts().unwrap().version().to_owned();
    assert_eq!((&*version, channels()), ("9.0.5", none.clone()));
    let waiting = waits(redlock.lock("job"));
    give_back(guard).await;
    is_called(waiting).await;
    let _whole = client(&cluster).await;
    assert_ne!(channels(), none, "it can be seen");
}
