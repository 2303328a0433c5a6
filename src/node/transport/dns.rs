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
mod tests;
