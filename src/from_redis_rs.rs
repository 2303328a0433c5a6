//! Conversion of a redis-rs client, or its connection information, into [`NodeOptions`].

use std::path::Path;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use redis::io::tcp::TcpSettings;
use redis::{Client, ConnectionAddr, ConnectionInfo};

use crate::config::{INSECURE_PROBLEM, NodeOptions, URL_SYNTAX};
use crate::error::SettingsError;

/// The characters that are escaped in the path of a socket's URL.
const ESCAPED_IN_PATH: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/');

/// Takes the address, database and credentials of a redis-rs client. The lock client opens its own
/// connections.
///
/// ```
/// use redlock_quorum::{NodeOptions, Redlock};
///
/// let client = redis::Client::open("redis://10.0.0.1")?;
/// let builder = Redlock::builder().nodes([NodeOptions::try_from(&client)?]);
/// # Ok::<_, Box<dyn std::error::Error>>(())
/// ```
///
/// # Errors
///
/// The same as for [`ConnectionInfo`].
impl TryFrom<&Client> for NodeOptions {
    type Error = SettingsError;

    fn try_from(client: &Client) -> Result<Self, SettingsError> {
        client.get_connection_info().try_into()
    }
}

/// Takes the address, database and credentials. RESP3 is kept. RESP2, which is the default of
/// redis-rs, becomes the default of this library: RESP3 if the server has it.
///
/// # Errors
///
/// [`SettingsError::NodeUrl`] for an option that cannot be carried over: certificates, which
/// redis-rs does not expose, `insecure`, TCP timers, or a library name.
impl TryFrom<&ConnectionInfo> for NodeOptions {
    type Error = SettingsError;

    fn try_from(info: &ConnectionInfo) -> Result<Self, SettingsError> {
        let url = to_url(info).map_err(|problem| SettingsError::NodeUrl {
            url: format!("the redis-rs connection to {}", info.addr()),
            problem: problem.to_owned(),
            expected: URL_SYNTAX,
        })?;
        let mut options = Self::new(url);
        if let Some(username) = info.redis_settings().username() {
            options = options.username(username);
        }
        if let Some(password) = info.redis_settings().password() {
            options = options.password(password);
        }
        Ok(options)
    }
}

/// Returns the URL without credentials, or the reason why no URL means the same.
fn to_url(info: &ConnectionInfo) -> Result<String, &'static str> {
    let redis = info.redis_settings();
    if has_tcp_timers(info.tcp_settings()) {
        return Err(
            "its TCP settings cannot be carried over, because the lock client sets its own; \
             convert a copy with TcpSettings::default()",
        );
    }
    if redis.lib_name().is_some() && !redis.skip_set_lib_name() {
        return Err(
            "its library name cannot be carried over, because the lock client names its own \
             connections; convert a copy with set_skip_set_lib_name()",
        );
    }
    let db = redis.db();
    let protocol = if redis.protocol().supports_resp3() {
        "protocol=resp3"
    } else {
        ""
    };
    match info.addr() {
        ConnectionAddr::Tcp(host, port) => {
            Ok(format!("redis://{}:{port}/{db}?{protocol}", url_host(host)))
        }
        ConnectionAddr::TcpTls { insecure: true, .. } => Err(INSECURE_PROBLEM),
        ConnectionAddr::TcpTls {
            tls_params: Some(_),
            ..
        } => Err(
            "redis-rs does not expose its certificates; give the URL instead, with tls_ca_file, \
             tls_cert_file and tls_key_file",
        ),
        ConnectionAddr::TcpTls { host, port, .. } => Ok(format!(
            "rediss://{}:{port}/{db}?{protocol}",
            url_host(host)
        )),
        ConnectionAddr::Unix(path) => Ok(format!("unix://{}?db={db}&{protocol}", url_path(path)?)),
        _ => Err("this kind of address is not supported"),
    }
}

/// Whether the TCP settings differ from the default in more than `nodelay`, which our connections
/// always set. They are compared as text, because redis-rs has no getter for the linger time.
fn has_tcp_timers(settings: &TcpSettings) -> bool {
    let [given, default] = [settings.clone(), TcpSettings::default()]
        .map(|settings| format!("{:?}", settings.set_nodelay(true)));
    given != default
}

fn url_host(host: &str) -> String {
    if host.contains(':') {
        format!("[{host}]")
    } else {
        host.to_owned()
    }
}

fn url_path(path: &Path) -> Result<String, &'static str> {
    let path =
        std::path::absolute(path).map_err(|_| "the socket's path cannot be made absolute")?;
    let path = path.to_str().ok_or("the socket's path must be UTF-8")?;
    Ok(utf8_percent_encode(path, ESCAPED_IN_PATH).to_string())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use redis::IntoConnectionInfo as _;

    use super::*;
    use crate::Redlock;
    use crate::config::Password;
    use crate::types::RespVersion;

    #[test]
    fn address_database_credentials_and_protocol_are_carried_over() {
        let table = [
            ("redis://h", "h:6379", None, None),
            (
                "valkey://u:p%40%2F@[::1]:7000/2?protocol=3",
                "[::1]:7000/2",
                Some("p@/"),
                Some(RespVersion::Resp3),
            ),
            #[cfg(unix)]
            (
                "unix:///run/a%3Fb%25.sock?db=1&pass=p",
                "/run/a?b%.sock/1",
                Some("p"),
                None,
            ),
        ];
        for (url, name, password, resp) in table {
            let client = Client::open(url).unwrap();
            let options = NodeOptions::try_from(&client).unwrap();
            let settings = Redlock::builder().nodes([options]).settings().unwrap();
            let node = &settings.nodes[0];
            assert_eq!((&*node.name, node.resp), (name, resp));
            let username = client.get_connection_info().redis_settings().username();
            assert_eq!(node.credentials.username.as_deref(), username);
            let found = node.credentials.password.as_ref().map(Password::reveal);
            assert_eq!(found.as_deref(), password);
        }
    }

    /// redis-rs is the reference for the URLs that it accepts.
    #[cfg(unix)]
    #[test]
    fn a_url_means_the_same_here_as_in_redis_rs() {
        for url in [
            "valkey://u:p%40ss@h:7000/3",
            "redis://h?protocol=resp3",
            "redis://h/2?protocol=3",
            "unix:///run/redis@1.sock",
            "unix://localhost/run/redis.sock",
            "redis+unix:///run/my%20redis.sock?db=2&user=u&pass=p%26+q&protocol=3",
            "valkey+unix:///run/redis.sock?pass=a@b/c",
        ] {
            let converted = NodeOptions::try_from(&Client::open(url).unwrap()).unwrap();
            let [ours, theirs] = [url.into(), converted].map(|options: NodeOptions| {
                let settings = Redlock::builder().nodes([options]).settings().unwrap();
                let node = settings.nodes[0].clone();
                let password = node.credentials.password.as_ref().map(Password::reveal);
                let username = node.credentials.username;
                (node.location, node.db, node.resp, username, password)
            });
            assert_eq!(ours, theirs, "{url}");
        }
    }

    fn tls_address(insecure: bool) -> ConnectionAddr {
        ConnectionAddr::TcpTls {
            host: "h".into(),
            port: 6380,
            insecure,
            tls_params: None,
        }
    }

    #[test]
    fn a_tls_address_converts_to_a_rediss_url() {
        let info = tls_address(false).into_connection_info().unwrap();
        assert_eq!(to_url(&info).unwrap(), "rediss://h:6380/0?");
    }

    #[test]
    fn unconvertible_options_are_an_error() {
        let info: ConnectionInfo = "redis://:hunter2@h".parse().unwrap();
        let lingering = TcpSettings::default().set_linger_time(Duration::from_secs(1));
        let named = info.redis_settings().clone().set_lib_name("app", "1");
        for (info, remedy) in [
            (
                info.clone().set_addr(tls_address(true)),
                "dangerous_skip_tls_verification",
            ),
            (
                info.clone().set_tcp_settings(lingering),
                "TcpSettings::default()",
            ),
            (
                info.clone().set_redis_settings(named),
                "set_skip_set_lib_name()",
            ),
        ] {
            let error = NodeOptions::try_from(&info).unwrap_err().to_string();
            assert!(
                error.contains(remedy) && !error.contains("hunter2"),
                "{error}"
            );
        }
        let no_delay = info.set_tcp_settings(TcpSettings::default().set_nodelay(true));
        assert!(NodeOptions::try_from(&no_delay).is_ok());
    }
}
