//! Parsing of a node's URL, and the node's location: a fixed address, or the address that Sentinels
//! report.

use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use url::{ParseError, Url};

use super::{Credentials, Password, Transport};
use crate::error::SettingsError;

/// The scheme suffix of a URL whose hosts are sentinels.
const SENTINEL_SUFFIX: &str = "+sentinel";

const URL_SYNTAX: &str = "redis://[user:password@]host[:port][/db]";
const SENTINEL_URL_SYNTAX: &str =
    "redis+sentinel://[user:password@]host[:port],host[:port],host[:port]/service[/db]";

/// The error text for a URL with a `/`, `?` or `#` before its last `@`. Such a character ends the
/// address, so the beginning of the password would be parsed as a host or a port.
const NOT_ENCODED_PROBLEM: &str = "in the user or password, write # as %23, / as %2F, ? as %3F and @ as %40, because they end the address";

/// The error text for several URLs in a string that should hold one, as when a program passes an
/// environment variable without splitting it.
const SEVERAL_URLS_PROBLEM: &str = "several URLs are in one text; write commas between them in REDLOCK_NODES or a flag, and make a list in code or a file, as by `split(',')`";

const SEVERAL_HOSTS_PROBLEM: &str =
    "the host has a comma in it; each URL is one server, and begins with redis://";

/// A URL's scheme, which selects plain TCP or TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scheme {
    Plain,
    Tls,
}

impl Scheme {
    fn parse(scheme: &str) -> Option<Self> {
        match scheme {
            "redis" => Some(Self::Plain),
            "rediss" => Some(Self::Tls),
            _ => None,
        }
    }
}

/// One node's address, credentials and transport.
#[derive(Clone, Debug)]
pub(crate) struct NodeUrl {
    /// The node's name in messages. By default, this is the host and port. A node behind Sentinels
    /// is named by its service and first sentinel instead. A database other than 0 adds `/db`.
    pub(crate) name: Arc<str>,
    pub(crate) location: Location,
    pub(crate) db: i64,
    pub(crate) credentials: Credentials,
    /// Credentials for the sentinels, which are not in the URL.
    pub(crate) sentinel: Credentials,
    pub(super) scheme: Scheme,
    /// The transport for `scheme`. Its TLS settings come from outside the URL.
    pub(crate) transport: Transport,
}

impl NodeUrl {
    /// Parses a URL. `number` is its 1-based position in the node list. Errors identify the URL by
    /// this number, because its text may contain a password.
    pub(super) fn parse(number: usize, text: &str) -> Result<Self, SettingsError> {
        let (scheme, rest) = text.split_once("://").unwrap_or(("", text));
        let scheme = scheme.to_ascii_lowercase();
        let url = format!("URL number {number}");
        let mut further = rest.split([',', ' ', ';', '\n']).skip(1);
        if further.any(|part| part.starts_with("redis") && part.contains("://")) {
            return Err(url_error(&scheme, url, SEVERAL_URLS_PROBLEM));
        }
        let before = rest.rsplit_once('@').map_or("", |(before, _)| before);
        if before.contains(['/', '?', '#']) {
            return Err(url_error(&scheme, url, NOT_ENCODED_PROBLEM));
        }
        match scheme.strip_suffix(SENTINEL_SUFFIX) {
            // The hosts are not shown, because they may be part of a password with an unexpected
            // `/` in it.
            Some(plain) => Self::parse_sentinel(plain, rest)
                .map_err(|problem| url_error(&scheme, format!("{url} ({scheme}://)"), problem)),
            // Report a missing scheme here. The URL parser would take `localhost` in
            // `localhost:6379` for the scheme.
            None if scheme.is_empty() => Err(url_error(&scheme, url, "redis:// is missing")),
            None => Self::parse_direct(text).map_err(|problem| {
                let address = redacted_address(text).unwrap_or_default();
                url_error(&scheme, url + &address, &problem)
            }),
        }
    }

    fn parse_direct(text: &str) -> Result<Self, String> {
        let url = Url::parse(text).map_err(|error| explain_parse_error(text, error))?;
        let scheme = Scheme::parse(url.scheme());
        let scheme = scheme.ok_or_else(|| format!("scheme {:?} is not supported", url.scheme()))?;
        Ok(Self::new(
            scheme,
            Location::Fixed(Address::from_url(&url, REDIS_PORT)?),
            &url,
        )?)
    }

    /// Parses `rest` as `[user:password@]host[:port][,host[:port]]/service[/db]`. The URL parser
    /// cannot do this directly, because a URL has only one host.
    fn parse_sentinel(scheme: &str, rest: &str) -> Result<Self, &'static str> {
        let scheme = Scheme::parse(scheme)
            .ok_or("for a master by sentinels the scheme is redis+sentinel or rediss+sentinel")?;
        let (authority, path) = rest
            .split_once('/')
            .ok_or("the service's name is missing: host,host,host/service")?;
        let (user, hosts) = authority.rsplit_once('@').unwrap_or(("", authority));
        let (service, path) = path.split_once('/').unwrap_or((path, ""));
        // Substitute a dummy host for the sentinels, so that the URL parser can parse user and
        // path.
        let url = Url::parse(&format!("redis://{user}@host/{path}"))
            .map_err(|_| "the user or the password before the @ has to be percent-encoded")?;
        Self::new(scheme, Location::parse_sentinel(hosts, service)?, &url)
    }

    /// Creates a node with the user, password and database of `url`.
    fn new(scheme: Scheme, location: Location, url: &Url) -> Result<Self, &'static str> {
        let db = match url.path().trim_matches('/') {
            "" => Some(0),
            db => db.parse().ok().filter(|db| *db >= 0),
        };
        let db = db.ok_or("the database at the end must be a number from 0")?;
        if url.query().is_some() || url.fragment().is_some() {
            return Err("parameters are not supported");
        }
        let username = Some(percent_decode(url.username())?).filter(|name| !name.is_empty());
        let password = url
            .password()
            .map(percent_decode)
            .transpose()?
            .map(Password::from_text);
        let name = if db == 0 {
            location.default_name()
        } else {
            format!("{}/{db}", location.default_name())
        };
        Ok(Self {
            name: name.into(),
            location,
            db,
            credentials: Credentials { username, password },
            sentinel: Credentials::default(),
            scheme,
            transport: Transport::Plain,
        })
    }

    /// Formats the URL with its password masked, preceded by the node's name if that is not the
    /// default.
    #[cfg(feature = "config")]
    pub(super) fn redacted_url(&self) -> String {
        let who = match &self.credentials {
            Credentials {
                username: Some(user),
                ..
            } => format!("{user}:***@"),
            Credentials {
                username: None,
                password: Some(_),
            } => ":***@".to_owned(),
            Credentials {
                username: None,
                password: None,
            } => String::new(),
        };
        let db = if self.db == 0 {
            String::new()
        } else {
            format!("/{}", self.db)
        };
        let url = format!(
            "{}://{who}{}{db}",
            self.scheme_name(),
            self.location.format_for_url()
        );
        if *self.name == format!("{}{db}", self.location.default_name()) {
            url
        } else {
            format!("{} = {url}", self.name)
        }
    }

    /// Builds an error about this node, for options that are set outside of its URL.
    pub(super) fn settings_error(&self, number: usize, problem: &str) -> SettingsError {
        url_error(&self.scheme_name(), self.error_label(number), problem)
    }

    /// Formats the URL for error messages: its position and address, without credentials.
    pub(super) fn error_label(&self, number: usize) -> String {
        format!(
            "URL number {number} ({}://{})",
            self.scheme_name(),
            self.location.default_name()
        )
    }

    /// Whether the node's password, or that of its sentinels, is sent to another machine without
    /// TLS.
    pub(super) fn sends_password_unencrypted(&self) -> bool {
        let has_one = self.credentials.password.is_some() || self.sentinel.password.is_some();
        self.scheme == Scheme::Plain && has_one && !self.location.is_loopback()
    }

    fn scheme_name(&self) -> String {
        let tls = if self.scheme == Scheme::Tls { "s" } else { "" };
        let by_sentinel = if let Location::Sentinel { .. } = self.location {
            SENTINEL_SUFFIX
        } else {
            ""
        };
        format!("redis{tls}{by_sentinel}")
    }
}

fn percent_decode(part: &str) -> Result<String, &'static str> {
    let decoded = percent_encoding::percent_decode_str(part).decode_utf8();
    let decoded = decoded.map_err(|_| "user and password must be UTF-8")?;
    Ok(decoded.into_owned())
}

/// Builds the error for an invalid URL with this scheme. `url` is the text that identifies the URL
/// in the message.
fn url_error(scheme: &str, url: String, problem: &str) -> SettingsError {
    let expected = if scheme.ends_with(SENTINEL_SUFFIX) {
        SENTINEL_URL_SYNTAX
    } else {
        URL_SYNTAX
    };
    SettingsError::NodeUrl {
        url,
        problem: problem.to_owned(),
        expected,
    }
}

/// Formats a URL's scheme, host and port for error messages, and omits the parts that may contain a
/// password.
///
/// Returns `None` if the URL cannot be parsed, or if anything follows the address. In the second
/// case, the parser may have taken part of the password for the address. That happens when the
/// password has an unescaped `/`, `?` or `#`.
fn redacted_address(url: &str) -> Option<String> {
    let url = Url::parse(url).ok()?;
    let ends_with_address =
        matches!(url.path(), "" | "/") && url.query().or(url.fragment()).is_none();
    let host = url
        .host_str()
        .filter(|host| ends_with_address && !host.is_empty())?;
    let port = url
        .port()
        .map(|port| format!(":{port}"))
        .unwrap_or_default();
    Some(format!(" ({}://{host}{port})", url.scheme()))
}

const REDIS_PORT: u16 = 6379;
const SENTINEL_PORT: u16 = 26379;

/// The maximum number of sentinels per node. Each sentinel is polled once a second; Redis
/// recommends three or five.
const SENTINELS_MAX: usize = 15;
/// Maximum length of a Sentinel service name in bytes. The service name is part of the node's name.
const SERVICE_BYTES_MAX: usize = 64;

/// A server's host and port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Address {
    /// The host in the form for sockets: lower case, without the brackets that URLs put around
    /// IPv6.
    pub(crate) host: String,
    pub(crate) port: u16,
}

/// The location of a node: a fixed address, or a service behind Sentinels.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Location {
    Fixed(Address),
    /// The master of a service that Sentinels monitor.
    Sentinel {
        sentinels: Vec<Address>,
        service: String,
    },
}

impl Address {
    /// Extracts and validates the host and port of a parsed URL.
    pub(super) fn from_url(url: &Url, default_port: u16) -> Result<Self, &'static str> {
        let host = url
            .host_str()
            .filter(|host| !host.is_empty())
            .ok_or("the host is missing")?;
        if host.contains(',') {
            return Err(SEVERAL_HOSTS_PROBLEM);
        }
        let port = url.port().unwrap_or(default_port);
        if port == 0 {
            return Err("port 0 cannot be connected to");
        }
        let host = host
            .to_ascii_lowercase()
            .trim_start_matches('[')
            .trim_end_matches(']')
            .to_owned();
        Ok(Self { host, port })
    }

    /// Formats the address as in a URL, with brackets around an IPv6 host.
    pub(super) fn host_and_port(&self) -> String {
        let Self { host, port } = self;
        if host.contains(':') {
            format!("[{host}]:{port}")
        } else {
            format!("{host}:{port}")
        }
    }
}

impl Location {
    /// Parses a Sentinel location. `hosts` has the form `host[:port],host[:port]`.
    pub(super) fn parse_sentinel(hosts: &str, service: &str) -> Result<Self, &'static str> {
        let sentinels = hosts.split(',').map(|host| {
            let url = Url::parse(&format!("redis://{host}"))
                .map_err(|_| "a sentinel's host or port is wrong")?;
            Address::from_url(&url, SENTINEL_PORT)
        });
        let sentinels = sentinels.collect::<Result<Vec<_>, _>>()?;
        if sentinels.len() > SENTINELS_MAX {
            return Err("more than 15 sentinels");
        }
        if (1..sentinels.len()).any(|i| sentinels[..i].contains(&sentinels[i])) {
            return Err("a sentinel is listed twice");
        }
        let is_name = service
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte));
        if service.is_empty() || service.len() > SERVICE_BYTES_MAX || !is_name {
            return Err(
                "the service's name, behind the sentinels, must be 1 to 64 of A-Z, a-z, 0-9, and .-_",
            );
        }
        Ok(Self::Sentinel {
            sentinels,
            service: service.to_owned(),
        })
    }

    /// The default name of a node at this location, for messages.
    pub(super) fn default_name(&self) -> String {
        match self {
            Self::Fixed(address) => address.host_and_port(),
            Self::Sentinel { sentinels, service } => {
                format!("{service}@{}", sentinels[0].host_and_port())
            }
        }
    }

    /// Formats the location as in a URL.
    #[cfg(feature = "config")]
    pub(super) fn format_for_url(&self) -> String {
        match self {
            Self::Fixed(address) => address.host_and_port(),
            Self::Sentinel { sentinels, service } => {
                let hosts: Vec<_> = sentinels.iter().map(Address::host_and_port).collect();
                format!("{}/{service}", hosts.join(","))
            }
        }
    }

    /// Whether all hosts of this location are `localhost` or loopback addresses.
    pub(crate) fn is_loopback(&self) -> bool {
        self.hosts().all(|host| {
            let address = host.parse::<IpAddr>();
            host == "localhost" || address.is_ok_and(|address| address.is_loopback())
        })
    }

    /// The configured hosts: the node's own, or those of its sentinels.
    pub(super) fn hosts(&self) -> impl Iterator<Item = &str> {
        let addresses = match self {
            Self::Fixed(address) => std::slice::from_ref(address),
            Self::Sentinel { sentinels, .. } => sentinels,
        };
        addresses.iter().map(|address| address.host.as_str())
    }

    /// Whether both locations refer to the same server: the same address, or the same service with
    /// a sentinel in common.
    pub(super) fn is_same_server(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Fixed(one), Self::Fixed(other)) => one == other,
            (
                Self::Sentinel { sentinels, service },
                Self::Sentinel {
                    sentinels: others,
                    service: other_service,
                },
            ) => {
                service == other_service
                    && sentinels.iter().any(|sentinel| others.contains(sentinel))
            }
            (Self::Fixed(_), Self::Sentinel { .. }) | (Self::Sentinel { .. }, Self::Fixed(_)) => {
                false
            }
        }
    }
}

/// Explains why a URL could not be parsed. The result never quotes `text`, which may contain a
/// password.
fn explain_parse_error(text: &str, error: ParseError) -> String {
    let (_, rest) = text.split_once("://").unwrap_or_default();
    let address = rest.rsplit('@').next().unwrap_or_default();
    let address = address.split('/').next().unwrap_or_default();
    if error == ParseError::RelativeUrlWithoutBase {
        "something is before redis://, such as a quote or a bracket; take it away".to_owned()
    } else if address.contains(',') {
        SEVERAL_HOSTS_PROBLEM.to_owned()
    } else if address.parse::<Ipv6Addr>().is_ok() {
        "an IPv6 address needs brackets, as in redis://[::1]:6379".to_owned()
    } else {
        error.to_string()
    }
}

#[cfg(test)]
mod tests;
