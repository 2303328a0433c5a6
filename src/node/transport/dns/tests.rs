use std::sync::Barrier;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use futures::FutureExt as _;
use socket2::{Domain, Socket, Type};
use tokio::net::TcpListener;

use super::*;

/// A listener that drops all packets of further clients, because nobody accepts the first ones.
fn full_listener() -> (Socket, SocketAddr, Vec<std::net::TcpStream>) {
    let listener = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    listener
        .bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into())
        .unwrap();
    listener.listen(0).unwrap();
    let address = listener.local_addr().unwrap().as_socket().unwrap();
    let connect =
        || std::net::TcpStream::connect_timeout(&address, Duration::from_millis(200)).ok();
    let waiting = std::iter::from_fn(connect).collect();
    (listener, address, waiting)
}

/// The bug: the first address used up the whole connect timeout.
#[tokio::test]
async fn an_address_that_drops_packets_is_not_waited_for() {
    let (_full, silent, _waiting) = full_listener();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let refusing = SocketAddr::from(([127, 0, 0, 1], 1));
    let good = listener.local_addr().unwrap();
    let connecting = connect_to_any([silent, refusing, good].into_iter());
    // The operating system gives up on the silent address only after more than a minute.
    let connected = tokio::time::timeout(Duration::from_secs(30), connecting).await;
    let stream = connected.unwrap().unwrap();
    assert_eq!(stream.peer_addr().unwrap(), good);
    let refused = connect_to_any([refusing].into_iter()).await.unwrap_err();
    assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
    let nowhere = connect_to_any(std::iter::empty()).await.unwrap_err();
    assert_eq!(nowhere.kind(), io::ErrorKind::NotFound);
}

/// The bug: every attempt to connect left another thread behind.
#[tokio::test]
async fn lookups_of_one_host_do_not_overlap() {
    static ASKED: AtomicUsize = AtomicUsize::new(0);
    static IS_SILENT: AtomicBool = AtomicBool::new(true);
    let dns = |_: &str| {
        ASKED.fetch_add(1, Ordering::Relaxed);
        while IS_SILENT.load(Ordering::Relaxed) {
            std::thread::yield_now();
        }
        Ok(vec![IpAddr::from([127, 0, 0, 1])])
    };
    for _ in 0..5 {
        let asked =
            tokio::time::timeout(Duration::from_millis(5), shared_lookup("silent.test", dns));
        assert!(asked.await.is_err(), "DNS does not answer");
    }
    IS_SILENT.store(false, Ordering::Relaxed);
    assert_eq!(
        shared_lookup("silent.test", dns).await.unwrap(),
        [IpAddr::from([127, 0, 0, 1])]
    );
    assert!(
        ASKED.load(Ordering::Relaxed) <= 2,
        "one that hung, and perhaps a new one after its end"
    );
    assert!(
        shared_lookup("refused.test", |_| Err(io::Error::other("no such host")))
            .await
            .is_err()
    );
    let key = lookup_key("refused.test");
    assert!(!PENDING_LOOKUPS.lock().contains_key(&key));
}

/// With a dead name server, every lookup outlasts its connection attempt. The bug: the answer
/// arrived during the backoff and was discarded, so the client never connected.
#[tokio::test]
async fn only_a_late_answer_is_kept_and_only_for_a_while() {
    const HOST: &str = "slow.test";
    const POLL_INTERVAL: Duration = Duration::from_millis(10);
    static GIVEN_UP: Barrier = Barrier::new(2);
    let fast = |_: &str| Ok(vec![IpAddr::from([127, 0, 0, 1])]);
    let slow = |_: &str| {
        GIVEN_UP.wait();
        Ok(vec![IpAddr::from([127, 0, 0, 2])])
    };
    let current = shared_lookup(HOST, fast).await.unwrap();
    assert!(shared_lookup(HOST, slow).now_or_never().is_none());
    GIVEN_UP.wait();
    while lookup_timeout(HOST, Duration::ZERO).is_some() {
        thread::yield_now();
    }
    assert_ne!(shared_lookup(HOST, fast).await.unwrap(), current);
    let expiring = async {
        while shared_lookup(HOST, fast).await.unwrap() != current {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let limit = LATE_ANSWER_LIFETIME * 10;
    tokio::time::timeout(limit, expiring).await.unwrap();
}
