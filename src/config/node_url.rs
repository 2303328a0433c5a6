//! Parsing of a node's URL. It accepts the URLs of redis-rs, and a form for Sentinel.

use std::collections::BTreeMap;
use std::net::Ipv6Addr;
use std::sync::Arc;

use url::{ParseError, Url};

use super::location::{Address, Location, REDIS_PORT, SEVERAL_HOSTS_PROBLEM};
use super::{Credentials, Password, Transport};
use crate::error::SettingsError;
use crate::types::RespVersion;

/// The scheme suffix of a URL whose hosts are sentinels.
const SENTINEL_SUFFIX: &str = "+sentinel";

/// The scheme of Celery, which lists one URL for each sentinel.
const CELERY_SCHEME: &str = "sentinel";

/// The schemes of a URL whose path is that of a Unix socket.
const SOCKET_SCHEMES: [&str; 3] = ["unix", "redis+unix", "valkey+unix"];

pub(crate) const URL_SYNTAX: &str = "redis://[user:password@]host[:port][/db]";
const SOCKET_URL_SYNTAX: &str = "unix:///path/to/socket[?db=number&user=name&pass=password]";
const SENTINEL_URL_SYNTAX: &str =
    "redis+sentinel://[user:password@]host[:port],host[:port],host[:port]/service[/db]";

/// The error text for a URL with a `/`, `?` or `#` before its last `@`. Such a character ends the
/// address, so the beginning of the password would be parsed as a host or a port.
const NOT_ENCODED_PROBLEM: &str = "special characters in the user or password must be percent-encoded: write # as %23, / as \
     %2F, ? as %3F and @ as %40";

/// The error text for a connection string of .NET, such as `host:6379,password=a@b`. As a URL, it
/// would have the end of the password as its host.
const CONNECTION_STRING_PROBLEM: &str = "this looks like a connection string with a password option; put the password \
     before the host, and write each @ in it as %40. If the password itself has such an option in \
     it, write its , as %2C and its ; as %3B";

/// The error text for several URLs in a string that should hold one, as when a program passes an
/// environment variable without splitting it.
const SEVERAL_URLS_PROBLEM: &str = "one string contains several URLs; in code or a file, pass a list (for example with \
     `split(',')`), and in REDLOCK_NODES or a flag, separate the URLs with commas";

/// The error text for a URL with [`CELERY_SCHEME`].
const CELERY_PROBLEM: &str = "sentinel:// is Celery's notation; write one URL with the hosts of all \
    sentinels, and with Celery's master_name as the service";

/// The error text for redis-rs's way to turn off certificate verification. A URL often comes from a
/// provider's environment variable, so it must not be able to weaken security.
pub(crate) const INSECURE_PROBLEM: &str = "#insecure is not supported; to accept any certificate, \
    remove it and set dangerous_skip_tls_verification, which lets anybody on the network path \
    impersonate the server";

/// A URL's scheme, which selects plain TCP or TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scheme {
    Plain,
    Tls,
}

impl Scheme {
    fn parse(scheme: &str) -> Option<Self> {
        match scheme {
            "redis" | "valkey" => Some(Self::Plain),
            "rediss" | "valkeys" => Some(Self::Tls),
            _ => None,
        }
    }
}

/// One node's address, credentials and transport.
#[derive(Clone, Debug)]
pub(crate) struct NodeUrl {
    /// The node's name in messages. By default, this is the host and port, or the path of the
    /// socket. A node behind Sentinels is named by its service and first sentinel instead. A
    /// database other than 0 adds `/db`.
    pub(crate) name: Arc<str>,
    pub(crate) location: Location,
    pub(crate) db: i64,
    /// The protocol version that the URL demands. Without one, the client negotiates it.
    pub(crate) resp: Option<RespVersion>,
    pub(crate) credentials: Credentials,
    /// Credentials for the sentinels, which are not in the URL.
    pub(crate) sentinel: Credentials,
    pub(super) scheme: Scheme,
    /// The transport for `scheme`. Its TLS settings come from outside the URL.
    pub(crate) transport: Transport,
    /// Whether `dangerous_allow_lost_writes` applies to the node. This is not in the URL either.
    pub(crate) allows_lost_writes: bool,
}

impl NodeUrl {
    /// Parses a URL. `number` is its 1-based position in the node list. Errors identify the URL by
    /// this number, because its text may contain a password.
    pub(super) fn parse(number: usize, text: &str) -> Result<Self, SettingsError> {
        let (scheme, rest) = split_scheme(text).unwrap_or(("", text));
        let scheme = scheme.to_ascii_lowercase();
        let url = format!("URL number {number}");
        if scheme == CELERY_SCHEME {
            return Err(url_error(&scheme, url, CELERY_PROBLEM));
        }
        let mut further = rest.split([',', ' ', ';', '\n']).skip(1);
        let has_scheme = |part: &str| {
            let mut schemes = ["redis", "valkey", "unix"].into_iter();
            schemes.any(|scheme| part.starts_with(scheme)) && split_scheme(part).is_some()
        };
        if further.any(has_scheme) {
            return Err(url_error(&scheme, url, SEVERAL_URLS_PROBLEM));
        }
        if SOCKET_SCHEMES.contains(&scheme.as_str()) {
            return Self::parse_socket(rest).map_err(|problem| url_error(&scheme, url, problem));
        }
        let before = rest.rsplit_once('@').map_or_default(|(before, _)| before);
        if has_password_option(before) {
            return Err(url_error(&scheme, url, CONNECTION_STRING_PROBLEM));
        }
        if before.contains(['/', '?', '#']) {
            return Err(url_error(&scheme, url, NOT_ENCODED_PROBLEM));
        }
        match scheme.strip_suffix(SENTINEL_SUFFIX) {
            Some(plain) => Self::parse_sentinel(plain, rest)
                .map_err(|problem| url_error(&scheme, url, problem)),
            None if text.starts_with('/') => Err(url_error("unix", url, "unix:// is missing")),
            // Report a missing scheme here. The URL parser would take `localhost` in
            // `localhost:6379` for the scheme.
            None if scheme.is_empty() => Err(url_error(&scheme, url, "redis:// is missing")),
            None => Self::parse_direct(text).map_err(|problem| url_error(&scheme, url, &problem)),
        }
    }

    fn parse_direct(text: &str) -> Result<Self, String> {
        let url = Url::parse(text).map_err(|error| explain_parse_error(text, error))?;
        let scheme = Scheme::parse(url.scheme());
        let scheme = scheme.ok_or_else(|| format!("scheme {:?} is not supported", url.scheme()))?;
        let location = Location::Fixed(Address::from_url(&url, REDIS_PORT)?);
        Ok(Self::new(scheme, location, UrlOptions::of_host(&url)?))
    }

    /// Parses `rest` as `/path[?parameters]`.
    fn parse_socket(rest: &str) -> Result<Self, &'static str> {
        if cfg!(not(unix)) {
            return Err("Unix sockets are not available on this platform");
        }
        let path_problem =
            "the socket's path must be absolute, so the URL must begin with unix:///";
        let url = Url::parse(&format!("unix://{rest}")).map_err(|_| path_problem)?;
        let has_host = url.host_str().is_some_and(|host| host != "localhost");
        let has_more = url.port().is_some() || url.authority().contains('@');
        if has_host || has_more || url.path().len() < "/a".len() {
            return Err(path_problem);
        }
        let path = percent_decode(url.path()).ok();
        let path = path.filter(|path| !path.contains(char::is_control));
        let path = path.ok_or("the socket's path must be UTF-8 without control characters")?;
        // The path is shown in messages, so it must not swallow a mistyped password.
        if path.contains("pass=") {
            return Err("the parameters must be separated from the path by ?");
        }
        let options = UrlOptions::of_socket(&url)?;
        Ok(Self::new(Scheme::Plain, Location::Socket(path), options))
    }

    /// Parses `rest` as `[user:password@]host[:port][,host[:port]]/service[/db]`. The URL parser
    /// cannot do this directly, because a URL has only one host.
    fn parse_sentinel(scheme: &str, rest: &str) -> Result<Self, &'static str> {
        let scheme = Scheme::parse(scheme)
            .ok_or("the scheme for Sentinel must be redis+sentinel or rediss+sentinel")?;
        let (rest, parameters) = rest.split_at(rest.find(['?', '#']).unwrap_or(rest.len()));
        let (authority, path) = rest
            .split_once('/')
            .ok_or("the service's name is missing: host,host,host/service")?;
        let (user, hosts) = authority.rsplit_once('@').unwrap_or(("", authority));
        let (service, path) = path.split_once('/').unwrap_or((path, ""));
        // Substitute a dummy host for the sentinels, so that the URL parser can parse user and
        // path.
        let url = Url::parse(&format!("redis://{user}@host/{path}{parameters}"))
            .map_err(|_| "the user or the password before the @ has to be percent-encoded")?;
        let location = Location::parse_sentinel(hosts, service)?;
        Ok(Self::new(scheme, location, UrlOptions::of_host(&url)?))
    }

    fn new(scheme: Scheme, location: Location, options: UrlOptions) -> Self {
        let db = options.db;
        let name = if db == 0 {
            location.default_name()
        } else {
            format!("{}/{db}", location.default_name())
        };
        Self {
            name: name.into(),
            location,
            db,
            resp: options.resp,
            allows_lost_writes: false,
            credentials: options.credentials,
            sentinel: Credentials::default(),
            scheme,
            transport: Transport::Plain,
        }
    }

    /// Formats the URL with its password masked, preceded by the node's name if that is not the
    /// default.
    #[cfg(feature = "config")]
    pub(super) fn redacted_url(&self) -> String {
        let user = self.credentials.username.as_deref();
        let user = user.map(super::redact::mask_url_with_password);
        let has_password = self.credentials.password.is_some();
        let db = (self.db != 0).then_some(self.db);
        let db_suffix = db.map(|db| format!("/{db}")).unwrap_or_default();
        let mut url = format!("{}://", self.scheme_name());
        let mut parameters = Vec::new();
        if let Location::Socket(path) = &self.location {
            url += &escape(path, "%?#");
            parameters.extend(db.map(|db| format!("db={db}")));
            parameters.extend(user.map(|user| format!("user={}", escape(&user, "%&+#"))));
            parameters.extend(has_password.then(|| "pass=***".to_owned()));
        } else {
            if has_password {
                url += &format!("{}:***@", escape(&user.unwrap_or_default(), "%:/?#"));
            }
            url += &format!("{}{db_suffix}", self.location.format_for_url());
        }
        parameters.extend(self.resp.map(|resp| match resp {
            RespVersion::Resp2 => "protocol=resp2".to_owned(),
            RespVersion::Resp3 => "protocol=resp3".to_owned(),
        }));
        if !parameters.is_empty() {
            url += &format!("?{}", parameters.join("&"));
        }
        if *self.name == format!("{}{db_suffix}", self.location.default_name()) {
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
        match self.location {
            Location::Fixed(_) => format!("redis{tls}"),
            Location::Socket(_) => "unix".to_owned(),
            Location::Sentinel { .. } => format!("redis{tls}{SENTINEL_SUFFIX}"),
        }
    }
}

/// Percent-encodes the `reserved` characters, because the CLI prints commands with redacted URLs.
/// Unlike `utf8_percent_encode`, it keeps non-ASCII letters readable.
#[cfg(feature = "config")]
fn escape(text: &str, reserved: &str) -> String {
    let mut escaped = String::new();
    for character in text.chars() {
        if reserved.contains(character) {
            escaped += &format!("%{:02X}", u32::from(character));
        } else {
            escaped.push(character);
        }
    }
    escaped
}

/// Whether `text` has `,password=` or `;password=`. .NET ignores case, and spaces around the name.
fn has_password_option(text: &str) -> bool {
    let options = text.split([',', ';']).skip(1);
    let mut pairs = options.filter_map(|option| option.split_once('='));
    pairs.any(|(name, _)| name.trim().eq_ignore_ascii_case("password"))
}

/// Splits a URL into its scheme and the text after `://`. A socket's URL may omit the two slashes,
/// as in `unix:/path`.
pub(super) fn split_scheme(text: &str) -> Option<(&str, &str)> {
    let (scheme, rest) = text.split_once(':')?;
    let is_socket = SOCKET_SCHEMES.contains(&scheme.to_ascii_lowercase().as_str());
    if is_socket && rest.starts_with('/') && !rest.starts_with("//") {
        return Some((scheme, rest));
    }
    text.split_once("://")
}

/// What a URL says besides scheme and location. No error quotes the name or the value of a
/// parameter, because it may be part of a password.
#[derive(Default)]
struct UrlOptions {
    credentials: Credentials,
    db: i64,
    resp: Option<RespVersion>,
}

impl UrlOptions {
    /// Reads the options of a URL with a host, where the credentials precede the host and the path
    /// is the database.
    fn of_host(url: &Url) -> Result<Self, &'static str> {
        let db = match url.path().trim_matches('/') {
            "" => 0,
            db => parse_db(db).ok_or("the database at the end must be a non-negative integer")?,
        };
        let unknown = "parameters are not supported, except for ?protocol=";
        match url.fragment() {
            Some("insecure") => return Err(INSECURE_PROBLEM),
            Some(_) => return Err(unknown),
            None => {}
        }
        let mut resp = None;
        for (name, value) in distinct_parameters(url)? {
            match name.as_str() {
                "protocol" => resp = Some(parse_resp_version(&value)?),
                _ => return Err(unknown),
            }
        }
        let username = Some(percent_decode(url.username())?).filter(|name| !name.is_empty());
        let password = url.password().map(percent_decode).transpose()?;
        let password = password.map(Password::from_text);
        Ok(Self {
            credentials: Credentials { username, password },
            db,
            resp,
        })
    }

    /// Reads the options of a socket's URL, all of which are parameters.
    fn of_socket(url: &Url) -> Result<Self, &'static str> {
        let unknown = "the parameters must be db, user, pass and protocol; in their values, write \
            & as %26, + as %2B and # as %23";
        if url.fragment().is_some() {
            return Err(unknown);
        }
        let mut options = Self::default();
        for (name, value) in distinct_parameters(url)? {
            match name.as_str() {
                "db" => options.db = parse_db(&value).ok_or("db must be a non-negative integer")?,
                "user" => {
                    options.credentials.username = Some(value).filter(|name| !name.is_empty());
                }
                "pass" => options.credentials.password = Some(Password::from_text(value)),
                "protocol" => options.resp = Some(parse_resp_version(&value)?),
                _ => return Err(unknown),
            }
        }
        Ok(options)
    }
}

/// Returns a URL's parameters, or an error if a name is repeated.
fn distinct_parameters(url: &Url) -> Result<BTreeMap<String, String>, &'static str> {
    let parameters: BTreeMap<_, _> = url.query_pairs().into_owned().collect();
    if parameters.len() < url.query_pairs().count() {
        return Err("a parameter is given twice");
    }
    Ok(parameters)
}

fn parse_db(text: &str) -> Option<i64> {
    text.parse().ok().filter(|db| *db >= 0)
}

fn parse_resp_version(text: &str) -> Result<RespVersion, &'static str> {
    match text {
        "2" | "resp2" => Ok(RespVersion::Resp2),
        "3" | "resp3" => Ok(RespVersion::Resp3),
        _ => Err("protocol must be resp2, resp3, 2 or 3"),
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
    let expected = if scheme.ends_with(SENTINEL_SUFFIX) || scheme == CELERY_SCHEME {
        SENTINEL_URL_SYNTAX
    } else if SOCKET_SCHEMES.contains(&scheme) {
        SOCKET_URL_SYNTAX
    } else {
        URL_SYNTAX
    };
    SettingsError::NodeUrl {
        url,
        problem: problem.to_owned(),
        expected,
    }
}

/// Explains why a URL could not be parsed. The result never quotes `text`, which may contain a
/// password.
fn explain_parse_error(text: &str, error: ParseError) -> String {
    let (_, rest) = text.split_once("://").unwrap_or_default();
    let address = rest.rsplit('@').next().unwrap_or_default();
    let address = address.split('/').next().unwrap_or_default();
    if error == ParseError::RelativeUrlWithoutBase {
        "there is text before redis://, such as a quote or a bracket; remove it".to_owned()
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
