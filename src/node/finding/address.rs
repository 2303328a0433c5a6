//! The addresses of a host: looks them up, and connects to the first that answers.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::sync::LazyLock;
use std::thread;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::net::TcpStream;
use tokio::sync::watch;

use crate::types::sync::Mutex;

/// How long one address has before the next is tried as well: a firewall may drop all packets to the first.
/// The time is that of RFC 8305.
const HEAD_START: Duration = Duration::from_millis(250);

/// Connects to a host, by whichever of its addresses answers first.
pub(super) async fn connect(host: &str, port: u16) -> io::Result<TcpStream> {
    let addresses = of(host).await?.into_iter();
    connect_to_any(addresses.map(|address| SocketAddr::new(address, port))).await
}

/// Returns the addresses of a host, which may be an address itself.
pub(super) async fn of(host: &str) -> io::Result<Vec<IpAddr>> {
    match host.parse() {
        Ok(address) => Ok(vec![address]),
        Err(_) => look_up(host, resolve).await,
    }
}

async fn connect_to_any(mut addresses: impl Iterator<Item = SocketAddr>) -> io::Result<TcpStream> {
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
            () = tokio::time::sleep(HEAD_START), if has_next => {}
            else => return Err(last),
        }
    }
}

/// The end of a look-up: the addresses, or what went wrong.
type Found = Result<Vec<IpAddr>, (io::ErrorKind, String)>;

/// The look-ups that are under way in this process, by host. The operating system looks up in a thread that
/// nobody can stop. Where DNS does not answer, each attempt to connect would add one.
static UNDER_WAY: LazyLock<Mutex<HashMap<String, watch::Receiver<Option<Found>>>>> =
    LazyLock::new(Mutex::default);

/// Returns the addresses of a host. Whoever asks while a look-up is under way gets its answer. Cancel safe.
async fn look_up(
    host: &str,
    resolve: fn(&str) -> io::Result<Vec<IpAddr>>,
) -> io::Result<Vec<IpAddr>> {
    let (tell, mut answer) = {
        let mut under_way = UNDER_WAY.lock();
        match under_way.get(host) {
            Some(answer) => (None, answer.clone()),
            None => {
                let (tell, answer) = watch::channel(None);
                under_way.insert(host.to_owned(), answer.clone());
                (Some(tell), answer)
            }
        }
    };
    if let Some(tell) = tell {
        let look_up = LookUp(host.to_owned());
        // tokio would panic where the operating system allows no further thread.
        thread::Builder::new()
            .name("look-up".to_owned())
            .spawn(move || {
                let found = resolve(&look_up.0).map_err(|error| (error.kind(), error.to_string()));
                drop(look_up);
                tell.send_replace(Some(found));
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

/// A look-up that is under way until this is dropped, also where its thread cannot be started.
struct LookUp(String);

impl Drop for LookUp {
    fn drop(&mut self) {
        UNDER_WAY.lock().remove(&self.0);
    }
}

fn resolve(host: &str) -> io::Result<Vec<IpAddr>> {
    Ok((host, 0)
        .to_socket_addrs()?
        .map(|address| address.ip())
        .collect())
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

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

    /// The bug: the first address had all the time that there was.
    #[tokio::test]
    async fn an_address_that_drops_packets_is_not_waited_for() {
        let (_full, silent, _waiting) = full_listener();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let refusing = SocketAddr::from(([127, 0, 0, 1], 1));
        let good = listener.local_addr().unwrap();
        let stream = connect_to_any([silent, refusing, good].into_iter())
            .await
            .unwrap();
        assert_eq!(stream.peer_addr().unwrap(), good);
        let refused = connect_to_any([refusing].into_iter()).await.unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
        let nowhere = connect_to_any(std::iter::empty()).await.unwrap_err();
        assert_eq!(nowhere.kind(), io::ErrorKind::NotFound);
    }

    /// The bug: every attempt to connect left another thread behind.
    #[tokio::test]
    async fn one_look_up_of_a_host_at_a_time() {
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
            let asked = tokio::time::timeout(Duration::from_millis(5), look_up("silent.test", dns));
            assert!(asked.await.is_err(), "DNS does not answer");
        }
        IS_SILENT.store(false, Ordering::Relaxed);
        assert_eq!(
            look_up("silent.test", dns).await.unwrap(),
            [IpAddr::from([127, 0, 0, 1])]
        );
        assert!(
            ASKED.load(Ordering::Relaxed) <= 2,
            "one that hung, and perhaps a new one after its end"
        );
        assert!(
            look_up("refused.test", |_| Err(io::Error::other("no such host")))
                .await
                .is_err()
        );
        assert!(!UNDER_WAY.lock().contains_key("refused.test"));
    }
}
