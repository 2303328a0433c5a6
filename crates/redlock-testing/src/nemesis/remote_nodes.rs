//! Externally managed nodes, which are known only by their URLs.

use std::fmt;
use std::net::{SocketAddr, ToSocketAddrs as _};

use url::Url;

use super::super::error::ClusterError;
use super::super::links::link_fault_of;
use super::super::monitor::Monitor;
use super::super::resp::{self, Reply};
use super::{
    COMMAND_TIMEOUT, DEFAULT_PORT, Nemesis, NemesisError, Nodes, Refusal, ensure_supported,
};

/// Externally managed nodes, given by their URLs: `redis://[user:password@]host[:port]`. Their
/// processes, clocks and data are never changed. To inject network faults, put
/// [`Linked`](super::super::Linked) in front of the nodes.
#[derive(Clone)]
pub struct RemoteNodes {
    urls: Vec<Url>,
    /// The arguments of `AUTH` for nodes whose URL has no password.
    login: Vec<String>,
}

/// Shows only hosts and ports, so that no password is printed.
impl fmt::Debug for RemoteNodes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let servers = self.urls.iter().map(|url| (url.host_str(), url.port()));
        f.debug_list().entries(servers).finish()
    }
}

impl RemoteNodes {
    /// Creates the set of nodes with these URLs.
    ///
    /// # Errors
    ///
    /// [`ClusterError::Address`] for the first URL that is not a valid `redis://` URL.
    pub fn new<I>(urls: I) -> Result<Self, ClusterError>
    where
        I: IntoIterator,
        I::Item: AsRef<str>,
    {
        let mut parsed = Vec::new();
        for url in urls {
            let url = parse_redis_url(url.as_ref())?;
            if url.scheme() != "redis" {
                return Err(invalid_url("commands can only be sent to redis:// URLs"));
            }
            parsed.push(url);
        }
        Ok(Self {
            urls: parsed,
            login: Vec::new(),
        })
    }

    /// Sets the password, and optionally the user, for the nodes whose URL contains no password.
    #[must_use]
    pub fn login(self, user: Option<&str>, password: &str) -> Self {
        let login = user.into_iter().chain([password]);
        Self {
            login: login.map(str::to_owned).collect(),
            ..self
        }
    }

    /// Starts to stream the commands that a node executes. The user needs the permission for
    /// `MONITOR`, which slows a busy server down.
    ///
    /// # Errors
    ///
    /// [`ClusterError::Refused`] if the node refuses `MONITOR`, and the errors of [`Nodes::ask`].
    ///
    /// # Panics
    ///
    /// If the node index is out of range.
    pub fn monitor(&self, node: usize) -> Result<Monitor, ClusterError> {
        let address = resolve_url(self.urls[node].as_str())?;
        let login = self.login_of(node);
        let login: Vec<&str> = login.iter().map(String::as_str).collect();
        resp::connect(address, &login, COMMAND_TIMEOUT)
            .and_then(Monitor::start)
            .map_err(resp::node_error(node, address, COMMAND_TIMEOUT))?
            .map_err(|text| ClusterError::Refused {
                node,
                command: "MONITOR".to_owned(),
                text,
            })
    }

    /// Returns the arguments of `AUTH` for a node.
    fn login_of(&self, node: usize) -> Vec<String> {
        let url = &self.urls[node];
        let decode = |text: &str| {
            percent_encoding::percent_decode_str(text)
                .decode_utf8_lossy()
                .into_owned()
        };
        match (url.username(), url.password()) {
            (_, None) => self.login.clone(),
            ("", Some(password)) => vec![decode(password)],
            (user, Some(password)) => vec![decode(user), decode(password)],
        }
    }
}

/// Parses a URL. An error never repeats the URL, because it may contain a password.
fn parse_redis_url(url: &str) -> Result<Url, ClusterError> {
    let mut url = Url::parse(url).map_err(invalid_url)?;
    let scheme = match url.scheme() {
        "redis" | "valkey" => "redis",
        "rediss" | "valkeys" => "rediss",
        _ => "",
    };
    url.set_scheme(scheme).map_err(|()| {
        invalid_url(
            "a fault proxy needs a TCP address: redis://, rediss://, valkey:// or valkeys://",
        )
    })?;
    if url.host_str().is_none_or(str::is_empty) {
        return Err(invalid_url("it has no host"));
    }
    Ok(url)
}

fn invalid_url(reason: impl fmt::Display) -> ClusterError {
    ClusterError::Address {
        reason: reason.to_string(),
    }
}

/// Resolves the host and port of a URL to a socket address.
pub(in super::super) fn resolve_url(url: &str) -> Result<SocketAddr, ClusterError> {
    let url = parse_redis_url(url)?;
    let host = url.host_str().unwrap_or_default();
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let found = (host, url.port().unwrap_or(DEFAULT_PORT))
        .to_socket_addrs()
        .map_err(invalid_url)?;
    // Avoid ::1: `localhost` may resolve to it first, but servers and containers often listen only
    // on 127.0.0.1.
    found
        .min_by_key(|address| address.ip().is_loopback() && address.is_ipv6())
        .ok_or_else(|| invalid_url(format!("{host} does not resolve to an address")))
}

/// Replaces the host and port of a URL with the proxy's, and keeps the user, password and database.
pub(in super::super) fn url_via_proxy(
    url: &str,
    proxy: SocketAddr,
) -> Result<String, ClusterError> {
    let mut url = parse_redis_url(url)?;
    let changed = url
        .set_ip_host(proxy.ip())
        .and_then(|()| url.set_port(Some(proxy.port())));
    changed.map_err(|()| invalid_url("its host cannot be replaced"))?;
    Ok(url.into())
}

impl Nodes for RemoteNodes {
    fn count(&self) -> usize {
        self.urls.len()
    }

    fn node_url(&self, node: usize) -> String {
        self.urls[node].as_str().trim_end_matches('/').to_owned()
    }

    fn check(&self, nemesis: &Nemesis) -> Result<(), Refusal> {
        Err(match link_fault_of(nemesis) {
            Some(_) => Refusal::NoProxy,
            None => Refusal::NotOurs,
        })
    }

    fn apply(&self, node: usize, nemesis: &Nemesis) -> Result<(), NemesisError> {
        ensure_supported(self, node, nemesis)
    }

    fn heal(&self, node: usize, nemesis: &Nemesis) -> Result<(), NemesisError> {
        ensure_supported(self, node, nemesis)
    }

    fn ask(&self, node: usize, arguments: &[&str]) -> Result<Reply, ClusterError> {
        let address = resolve_url(self.urls[node].as_str())?;
        let login = self.login_of(node);
        let login: Vec<&str> = login.iter().map(String::as_str).collect();
        resp::call_node(node, address, &login, arguments, COMMAND_TIMEOUT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_keep_their_password_on_the_way_through_a_proxy() {
        let proxy = SocketAddr::from(([127, 0, 0, 1], 4321));
        assert_eq!(
            url_via_proxy("redis://10.0.0.1", proxy).unwrap(),
            "redis://127.0.0.1:4321"
        );
        assert_eq!(
            url_via_proxy("redis://me:p%40ss@db.example:7000/3", proxy).unwrap(),
            "redis://me:p%40ss@127.0.0.1:4321/3"
        );
    }

    #[test]
    fn wrong_urls_are_refused_without_repeating_their_password() {
        for url in [
            "",
            "rediss://:secret@10.0.0.1",
            "redis:///0",
            "redis://:secret@",
            "10.0.0.1",
        ] {
            let error = RemoteNodes::new([url]).unwrap_err().to_string();
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
