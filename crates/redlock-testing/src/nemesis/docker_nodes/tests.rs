use super::*;

#[test]
fn tls_is_used_only_without_a_plain_port() {
    let table = [
        ("redis-server", (6379, false)),
        ("redis-server --port 7001", (7001, false)),
        ("redis-server --port 7001 --tls-port 7002", (7001, false)),
        ("redis-server --tls-port 7002", (6379, false)),
        ("redis-server --port 0 --tls-port 7002", (7002, true)),
    ];
    for (command, expected) in table {
        let words: Vec<_> = command.split(' ').map(str::to_owned).collect();
        assert_eq!(server_port_and_tls(&words), expected, "{command}");
    }
}

/// The bug: docker 29 says "invalid IP" of a container on the host's network, which was mistaken
/// for a stopped container.
#[test]
fn host_network_container_uses_loopback_and_others_need_their_own_address() {
    let host = |found| {
        parse_inspect_output(found)
            .map(|(image, network, address)| format!("{image} {network} {address}"))
    };
    let table = [
        ("redis:7 host", Some("redis:7 host 127.0.0.1")),
        ("redis:7 host invalid IP", Some("redis:7 host 127.0.0.1")),
        (
            "redis:7 bridge 172.17.0.2",
            Some("redis:7 bridge 172.17.0.2"),
        ),
        ("redis:7 bridge invalid IP", None),
        ("redis:7 bridge", None),
        ("redis:7", None),
    ];
    for (found, expected) in table {
        assert_eq!(host(found).as_deref(), expected, "{found}");
    }
}

/// The bug: a password with a space was truncated or ignored.
#[test]
fn splitting_a_container_command_keeps_spaces_within_arguments() {
    let table = [
        (
            "redis-server\n--requirepass\ntwo words",
            vec!["redis-server", "--requirepass", "two words"],
        ),
        (
            "redis-server\n--save\n\n--port\n7001",
            vec!["redis-server", "--save", "", "--port", "7001"],
        ),
        (
            "sh\n-c\nexec redis-server --requirepass 'two words' --save \"\"",
            vec![
                "sh",
                "-c",
                "exec",
                "redis-server",
                "--requirepass",
                "two words",
                "--save",
                "",
            ],
        ),
    ];
    for (command, expected) in table {
        assert_eq!(split_command_line(command), expected);
    }
}

#[test]
fn port_and_password_are_read_from_options_or_else_from_the_environment() {
    let words = "sh -c exec redis-server --port 7001 --requirepass p REDIS_PASSWORD=q A=";
    let words: Vec<_> = words.split(' ').map(str::to_owned).collect();
    let value = |option, variable| option_or_env(&words, option, variable);
    assert_eq!(
        value("--port", "REDIS_PORT_NUMBER=").as_deref(),
        Some("7001")
    );
    assert_eq!(
        value("--requirepass", "REDIS_PASSWORD=").as_deref(),
        Some("p")
    );
    assert_eq!(value("--other", "REDIS_PASSWORD=").as_deref(), Some("q"));
    assert_eq!((value("--other", "A="), value("A=", "B=")), (None, None));
}

#[test]
fn debug_omits_the_password_of_a_container() {
    let container = Container {
        name: "node".to_owned(),
        image: "redis".to_owned(),
        network: "default".to_owned(),
        address: Mutex::new(Ipv4Addr::LOCALHOST.into()),
        port: DEFAULT_PORT,
        published: None,
        has_tls: false,
        password: Some("hunter2".to_owned()),
        is_removed_on_exit: false,
    };
    let shown = format!("{container:?}");
    assert!(
        shown.contains("node") && !shown.contains("hunter2"),
        "{shown}"
    );
}
