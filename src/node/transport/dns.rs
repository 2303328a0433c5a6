//! Host name resolution, and connecting to the first of a host's addresses that accepts.

use std::collections::HashMap;
use std::fmt::Display;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::sync::LazyLock;
use std::thread;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::net::TcpStream;
use tokio::sync::watch;

use crate::error::{FailureCause, NodeFailure};
use crate::node::connection::classify_errors;
use crate::types::sync::Mutex;

/// How long a connection attempt runs before the next address is tried in parallel, because a
/// firewall may drop all packets to the first address. The value is from RFC 8305.
const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(250);

/// How long an answer is kept if a caller has given up waiting for it. That covers the caller's
/// backoff. If every lookup outlasts the connect timeout, no attempt would get an answer otherwise.
const LATE_ANSWER_LIFETIME: Duration = Duration::from_secs(3);

/// Resolves a host, which may be a name or a literal IP address.
pub(super) async fn resolve_host(host: &str) -> io::Result<Vec<IpAddr>> {
    match host.parse() {
        Ok(address) => Ok(vec![address]),
        Err(_) => shared_lookup(host, resolve_blocking).await,
    }
}

/// The failure of a connection attempt that has timed out after `limit`, if the lookup of `host` is
/// still in progress.
pub(super) fn lookup_timeout(host: &str, limit: Duration) -> Option<NodeFailure> {
    let key = lookup_key(host);
    let is_pending = PENDING_LOOKUPS.lock().get(&key)?.answer.borrow().is_none();
    is_pending.then(|| lookup_failure(host, format_args!("took longer than {limit:?}")))
}

pub(super) fn lookup_failure(host: &str, problem: impl Display) -> NodeFailure {
    classify_errors::unreachable(format_args!("{} {host} {problem}", FailureCause::Lookup))
}

/// Connects to whichever of the addresses accepts first.
pub(super) async fn connect_to_any(
    mut addresses: impl Iterator<Item = SocketAddr>,
) -> io::Result<TcpStream> {
    let mut attempts = FuturesUnordered::new();
    let mut last = io::Error::new(io::ErrorKind::NotFound, "the host has no address");
    loop {
        let next = addresses.next();
        let has_next = next.is_some();
        attempts.extend(next.map(TcpStream::connect));
        tokio::select! {
            biased;
            Some(attempt) = attempts.next() => match attempt {
                Ok(stream) => return Ok(stream),
                Err(error) => last = error,
            },
            () = tokio::time::sleep(NEXT_ADDRESS_DELAY), if has_next => {}
            else => return Err(last),
        }
    }
}

/// The result of a DNS lookup: the addresses, or the kind and text of the error.
type LookupResult = Result<Vec<IpAddr>, (io::ErrorKind, String)>;

/// The DNS lookups in progress in this process, by host, so that connection attempts can share
/// them. A lookup blocks a thread and cannot be cancelled. Without sharing, each attempt would add
/// a thread while DNS is unresponsive. A [late answer](LATE_ANSWER_LIFETIME) stays a little longer.
static PENDING_LOOKUPS: LazyLock<Mutex<HashMap<LookupKey, Lookup>>> = LazyLock::new(Mutex::default);

/// A host, and the id of the process. A forked process inherits the lookups, but not their threads.
type LookupKey = (String, u32);

fn lookup_key(host: &str) -> LookupKey {
    (host.to_owned(), std::process::id())
}

/// A lookup that callers share. Each caller has a receiver of the answer while it waits.
#[derive(Clone, Default)]
struct Lookup {
    answer: watch::Sender<Option<LookupResult>>,
    /// The number of callers so far, including those that have given up.
    callers: usize,
}

/// Resolves a host name on a separate thread. Concurrent calls for the same host share one lookup.
/// Cancel safe.
async fn shared_lookup(
    host: &str,
    resolve: fn(&str) -> io::Result<Vec<IpAddr>>,
) -> io::Result<Vec<IpAddr>> {
    let (is_first, mut answer) = {
        let mut under_way = PENDING_LOOKUPS.lock();
        let lookup = under_way.entry(lookup_key(host)).or_default();
        lookup.callers += 1;
        (lookup.callers == 1, lookup.answer.subscribe())
    };
    if is_first {
        let look_up = LookupGuard(lookup_key(host));
        // Use a plain thread, because tokio would panic if the OS refuses to create another one.
        thread::Builder::new()
            .name("look-up".to_owned())
            .spawn(move || {
                let (host, _) = &look_up.0;
                let found = resolve(host).map_err(|error| (error.kind(), error.to_string()));
                look_up.finish(found);
            })?;
    }
    let found = answer
        .wait_for(Option::is_some)
        .await
        .map(|found| found.clone());
    match found {
        Ok(Some(Ok(addresses))) => Ok(addresses),
        Ok(Some(Err((kind, text)))) => Err(io::Error::new(kind, text)),
        Ok(None) | Err(_) => Err(io::Error::other("the look-up could not begin")),
    }
}

/// Removes a host's entry from `PENDING_LOOKUPS` on drop, even if the lookup thread fails to start.
struct LookupGuard(LookupKey);

impl LookupGuard {
    /// Passes the result to the callers. Blocks the thread while a late answer is kept.
    fn finish(self, found: LookupResult) {
        let Lookup { answer, callers } = PENDING_LOOKUPS.lock()[&self.0].clone();
        if found.is_ok() && answer.receiver_count() < callers {
            answer.send_replace(Some(found));
            thread::sleep(LATE_ANSWER_LIFETIME);
        } else {
            // Remove the entry first, so that a caller's next lookup is a new one.
            drop(self);
            answer.send_replace(Some(found));
        }
    }
}

impl Drop for LookupGuard {
    fn drop(&mut self) {
        PENDING_LOOKUPS.lock().remove(&self.0);
    }
}

fn resolve_blocking(host: &str) -> io::Result<Vec<IpAddr>> {
    Ok((host, 0)
        .to_socket_addrs()?
        .map(|address| address.ip())
        .collect())
}

#[cfg(test)]
mod tests {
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
}
