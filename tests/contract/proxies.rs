//! Proxies and other peers that accept connections, but lead to no usable server.

use std::io::{self, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use futures::future::join_all;
use redlock_quorum::NodeFailure;
use redlock_resp::Reply;

use crate::support::{LONG, builder_of, client_of, now};

/// A peer's reply to a command; `None` closes the connection.
type Script = fn(&[u8]) -> Option<&'static str>;

const ENVOY_REDIS_FILTER: Script = |command| match command {
    b"HELLO" => Some("-NOPROTO unsupported protocol version"),
    b"INFO" => Some("$18\r\nredis_mode:cluster"),
    _ => Some("-ERR This instance has cluster support disabled"),
};
const SIDECAR_WITHOUT_SERVER: Script = |_| None;

/// Starts a peer. Returns its address, and the number of connections so far.
fn start(script: Script) -> (String, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let connections = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&connections);
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            counted.fetch_add(1, Ordering::Relaxed);
            thread::spawn(move || serve(&client, script));
        }
    });
    (address, connections)
}

fn serve(mut client: &TcpStream, script: Script) -> io::Result<()> {
    let mut requests = BufReader::new(client);
    loop {
        let request = Reply::read(&mut requests)?;
        let Some(reply) = script(request.items()[0].bulk().unwrap()) else {
            return Ok(());
        };
        client.write_all(format!("{reply}\r\n").as_bytes())?;
    }
}

async fn failure_of(script: Script) -> NodeFailure {
    let (address, _) = start(script);
    let redlock = client_of([format!("redis://{address}")]).await;
    redlock.nodes()[0].failure().unwrap().clone()
}

#[tokio::test]
async fn a_proxy_that_imitates_a_cluster_is_refused_with_the_cause() {
    let failure = failure_of(ENVOY_REDIS_FILTER).await.to_string();
    assert!(failure.contains("TCP mode"), "{failure}");
}

/// The bug: the advice was to remove the proxy.
#[tokio::test]
async fn the_advice_for_a_sidecar_points_to_the_server_behind_it() {
    let advice = failure_of(SIDECAR_WITHOUT_SERVER).await.advice();
    assert!(advice.contains("server behind it is running"), "{advice}");
}

#[tokio::test]
async fn a_slow_sentinel_is_heard_after_the_named_setting_is_raised() {
    let (address, _) = start(|_| {
        thread::sleep(Duration::from_secs(5));
        Some("-ERR No such master with that name")
    });
    let builder = builder_of([format!("redis+sentinel://{address}/main")]);
    let hasty = builder.clone().connect_timeout(Duration::from_secs(1));
    let hasty = hasty.connect().await.unwrap().nodes();
    let advice = hasty[0].failure().unwrap().advice();
    assert!(advice.contains("raise connect_timeout"), "{advice}");
    let patient = builder.connect_timeout(LONG).connect().await.unwrap();
    let failure = patient.nodes()[0].failure().unwrap().to_string();
    assert!(failure.contains("No such master"), "{failure}");
}

/// The bug: Envoy's replies made one attempt switch between direct and cluster mode without end.
#[tokio::test]
async fn no_reply_causes_reconnects_without_backoff() {
    const CONNECTIONS_PER_ATTEMPT: usize = 6;
    /// The attempts before the backoff has reached half a second.
    const EARLY_ATTEMPTS: usize = 6;
    let scripts: [Script; 9] = [
        ENVOY_REDIS_FILTER,
        SIDECAR_WITHOUT_SERVER,
        |_| Some("+OK"),
        |_| Some("not RESP"),
        |_| Some("$18\r\nredis_mode:cluster"),
        |_| Some("-ERR unknown command"),
        |_| Some("-WRONGPASS invalid password"),
        |_| Some("-NOPERM no permission"),
        |_| Some("-LOADING the dataset"),
    ];
    let urls = ["redis://PEER", "redis+sentinel://PEER/main"];
    let cases = (0..scripts.len()).flat_map(|number| urls.map(|url| (number, url)));
    join_all(cases.map(async |(number, url)| {
        let (address, connections) = start(scripts[number]);
        let began = now();
        let _redlock = client_of([url.replace("PEER", &address)]).await;
        tokio::time::sleep(Duration::from_secs(2)).await;
        let count = connections.load(Ordering::Relaxed);
        let attempts = EARLY_ATTEMPTS + 2 * began.elapsed().as_secs() as usize;
        let most = attempts * CONNECTIONS_PER_ATTEMPT;
        assert!(count <= most, "{url}, script {number}: {count} connections");
    }))
    .await;
}
