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
