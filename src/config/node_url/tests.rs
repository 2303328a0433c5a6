use super::*;

#[test]
fn a_url_is_parsed_into_node_name_address_and_percent_decoded_credentials() {
    let url = |text| NodeUrl::parse(1, text).unwrap();
    assert_eq!(&*url("redis://Example.org").name, "example.org:6379");
    assert_eq!(&*url("redis://10.0.0.1:7001/2").name, "10.0.0.1:7001/2");
    let ipv6 = url("redis://[::1]:7001");
    assert_eq!(&*ipv6.name, "[::1]:7001");
    assert_eq!(
        ipv6.location,
        Location::Fixed(Address {
            host: "::1".into(),
            port: 7001
        })
    );
    let node = url("redis://al%20ice:p%40ss@h");
    assert_eq!(node.credentials.username.as_deref(), Some("al ice"));
    assert_eq!(
        node.credentials
            .password
            .as_ref()
            .map(Password::reveal)
            .as_deref(),
        Some("p@ss")
    );
    assert!(!format!("{node:?}").contains("p@ss"));
}

#[cfg(all(unix, feature = "config"))]
#[test]
fn a_url_is_shown_with_its_parameters_but_without_its_password() {
    for (text, shown) in [
        (
            "valkey://u:p@h/1?protocol=2",
            "redis://u:***@h:6379/1?protocol=resp2",
        ),
        (
            "valkeys+sentinel://s/a?protocol=3",
            "rediss+sentinel://s:26379/a?protocol=resp3",
        ),
        ("redis+unix:///r.sock", "unix:///r.sock"),
        ("unix:/r.sock", "unix:///r.sock"),
        ("Redis+Unix:/r.sock?pass=a://b", "unix:///r.sock?pass=***"),
        (
            "unix:///r.sock?pass=p&user=u&db=1",
            "unix:///r.sock?db=1&user=u&pass=***",
        ),
        ("redis://a%3Ab%2F+é:p@h", "redis://a%3Ab%2F+é:***@h:6379"),
        (
            "unix:///r%3F%25.sock?user=a%2Bb:&pass=p",
            "unix:///r%3F%25.sock?user=a%2Bb:&pass=***",
        ),
    ] {
        assert_eq!(NodeUrl::parse(1, text).unwrap().redacted_url(), shown);
    }
}

#[test]
fn a_sentinel_url_is_parsed_into_sentinels_service_database_and_password() {
    let node = NodeUrl::parse(
        1,
        "rediss+sentinel://u:p%40ss@S1,10.0.0.2:7000,[::1]/locks-a/3",
    )
    .unwrap();
    let address = |host: &str, port| Address {
        host: host.into(),
        port,
    };
    let sentinels = vec![
        address("s1", 26379),
        address("10.0.0.2", 7000),
        address("::1", 26379),
    ];
    assert_eq!(
        node.location,
        Location::Sentinel {
            sentinels,
            service: "locks-a".into()
        }
    );
    assert_eq!(
        (&*node.name, node.db, node.scheme),
        ("locks-a@s1:26379/3", 3, Scheme::Tls)
    );
    assert_eq!(
        node.credentials
            .password
            .as_ref()
            .map(Password::reveal)
            .as_deref(),
        Some("p@ss")
    );
    let other = NodeUrl::parse(1, "redis+sentinel://10.0.0.2:7000/locks-a").unwrap();
    assert!(node.location.is_same_server(&other.location));
    let other = NodeUrl::parse(1, "redis+sentinel://10.0.0.2:7000/locks-b").unwrap();
    assert!(!node.location.is_same_server(&other.location));
}

#[test]
fn no_error_shows_a_password() {
    for url in [
        "http://u:hunter2@h",
        "redis://u:hunter2@",
        "redis://u:hunter2@h:x",
        "redis://u:hun@ter2@h/x",
        "u:hunter2@h",
        "redis+sentinel://u:hunter2@",
        "redis+sentinel://u:hunter2@h",
        "redis+sentinel://u:hun/ter2@h/service",
        "redis+sentinel://u:hunter2@h:x/service",
        "http+sentinel://u:hunter2@h/service",
        "redis+sentinel://u:hunter2@h/ser vice",
        "redis+sentinel://u:hunter2@h/service/x",
        "redis+sentinel://u:hunter2@h/service?hunter2",
        "redis://u:p@hunter2#x",
        "redis://u:p@hunter2/x",
        "redis://h;password=hunter2",
        "redis://h&password=hunter2",
        "redis+sentinel://h,password=hunter2/service",
        "redis://h?hunter2=x",
        "redis://h?protocol=hunter2",
        "unix://u:hunter2@/socket",
        "unix://u:hunter2@localhost/socket",
        "unix:///socket?pass=x&hunter2",
        "unix:///socket&pass=hunter2",
        "/socket?pass=hunter2",
        "unix:/socket&pass=hunter2",
        "unix:socket?pass=hunter2",
        "unix:/a,unix:/b?pass=hunter2",
        "unix:///socket?pass=x#hunter2",
        "unix:///socket?pass=hunter2&db=x",
    ] {
        let error = NodeUrl::parse(1, url).unwrap_err();
        for text in [error.to_string(), format!("{error:?}")] {
            assert!(
                !text.contains("hunter2") && !text.contains("ter2"),
                "{text}"
            );
        }
    }
}

#[test]
fn the_error_for_celerys_list_of_sentinels_names_our_notation() {
    for url in [
        "sentinel://a:26379",
        "sentinel://a/6;sentinel://b/6",
        "sentinel://:hunter2@a/6;sentinel://:hunter2@b/6",
    ] {
        let text = NodeUrl::parse(1, url).unwrap_err().to_string();
        assert!(text.contains("master_name"), "{text}");
        assert!(text.contains("expected redis+sentinel://"), "{text}");
        assert!(!text.contains("hunter2"), "{text}");
    }
}

/// The text after the `@` would otherwise become the host, which messages show.
#[test]
fn a_connection_string_with_an_at_sign_in_its_password_is_refused_and_not_shown() {
    for url in [
        "redis://host:6379,password=hun@ter2",
        "rediss://host:6380,ssl=True, Password = hun@ter2",
        "redis://host;password=hun@ter2:1/2",
        "redis://host:6379,password=h@u/n@ter2",
        "redis+sentinel://host:26379,password=hun@ter2/service",
    ] {
        let error = NodeUrl::parse(1, url).unwrap_err();
        let text = format!("{error} {error:?}");
        assert!(text.contains("connection string"), "{text}");
        assert!(!text.contains("hun") && !text.contains("ter2"), "{text}");
    }
    for (written, password) in [
        ("a%2Cpassword=b", "a,password=b"),
        ("a%3Bpassword=b", "a;password=b"),
        ("password=a,b", "password=a,b"),
    ] {
        let node = NodeUrl::parse(1, &format!("redis://:{written}@host")).unwrap();
        assert_eq!(node.credentials.password.unwrap().reveal(), password);
    }
}

/// The bug: digits before a `#`, `/` or `?` were parsed as a port. The start of the password thus
/// became an address, which the error printed.
#[test]
fn an_unencoded_password_is_rejected_with_an_encoding_hint_and_is_not_shown() {
    for scheme in [
        "redis",
        "rediss",
        "http",
        "redis+sentinel",
        "rediss+sentinel",
    ] {
        for password in [
            "2024#Winter",
            "2024/Winter",
            "2024?Winter",
            "2024/1",
            "20@24#Winter",
            "#",
            "Winter/2024",
        ] {
            for user in ["", "locks"] {
                let error =
                    NodeUrl::parse(7, &format!("{scheme}://{user}:{password}@host/service"))
                        .unwrap_err();
                let text = format!("{error} {error:?}");
                for part in [
                    "URL number 7",
                    "# as %23",
                    "/ as %2F",
                    "? as %3F",
                    "@ as %40",
                ] {
                    assert!(text.contains(part), "{part:?} is not in: {text}");
                }
                for part in ["locks", "20", "24", "Winter", "//host"] {
                    assert!(!text.contains(part), "{part:?} is in: {text}");
                }
            }
        }
    }
}

#[cfg(all(unix, feature = "config"))]
#[test]
fn short_socket_urls_are_split_at_commas() {
    let list = "unix:/a, redis+unix:/b,valkey+unix:/c";
    let builder = crate::Redlock::builder().flag("--node", "nodes", list);
    let settings = builder.settings_or_first_error().unwrap();
    let names: Vec<_> = settings.nodes.iter().map(|node| &*node.name).collect();
    assert_eq!(names, ["/a", "/b", "/c"]);
}

#[cfg(feature = "config")]
#[test]
fn short_socket_url_in_another_setting_is_masked() {
    let builder = crate::Redlock::builder().nodes(["redis://a"]);
    let builder = builder.flag("--ttl", "ttl", "unix:/a?pass=hunter2");
    let error = builder.settings_or_first_error().unwrap_err().to_string();
    assert!(error.contains("unix:***"), "{error}");
}
