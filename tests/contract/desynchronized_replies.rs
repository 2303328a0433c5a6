//! Servers whose replies are out of sync with the requests, as those of Valkey 9.0 are after a torn
//! message.

use std::net::Ipv4Addr;

use futures::future::join;
use redlock_quorum::testing::{LocalCluster, Reply};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy};
use tokio::net::{TcpListener, TcpStream};

use crate::support::{all_up, client, client_of, give_back, servers};
use crate::waiting::{is_called, waits};

/// Starts a proxy for each node that replaces `from` with `to` in replies, if `from` arrives in one
/// piece.
async fn altered(cluster: &LocalCluster, from: &str, to: &str) -> Vec<String> {
    let mut urls = Vec::new();
    for node in (0..3).map(|node| cluster.port(node)) {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        urls.push(format!("redis://{}", listener.local_addr().unwrap()));
        let from = from.to_owned();
        let to = to.to_owned();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let server = TcpStream::connect((Ipv4Addr::LOCALHOST, node)).await;
                let (mut from_client, to_client) = client.into_split();
                let (from_server, mut to_server) = server.unwrap().into_split();
                tokio::spawn(async move { copy(&mut from_client, &mut to_server).await });
                tokio::spawn(alter(from_server, to_client, from.clone(), to.clone()));
            }
        });
    }
    urls
}

async fn alter(
    mut server: impl AsyncReadExt + Unpin,
    mut client: impl AsyncWriteExt + Unpin,
    from: String,
    to: String,
) {
    let mut bytes = vec![0; 64 * 1024];
    while let Ok(read @ 1..) = server.read(&mut bytes).await {
        let mut replies = bytes[..read].to_vec();
        if let Some(at) = replies
            .windows(from.len())
            .position(|some| some == from.as_bytes())
        {
            replies.splice(at..at + from.len(), to.bytes());
        }
        if client.write_all(&replies).await.is_err() {
            return;
        }
    }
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
    let other = client_of(altered(&cluster, whole, torn).await).await;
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
    let redlock = client_of(altered(&cluster, line, &torn).await).await;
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
