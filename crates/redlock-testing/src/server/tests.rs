use std::net::TcpListener;

use super::super::binary;
use super::*;

#[test]
fn a_server_whose_port_is_occupied_moves_to_another_only_if_retries_are_allowed() {
    let directory = tempfile::tempdir().unwrap();
    // Ends the servers that a failing test leaves.
    let reaper = CleanupProcess::start(directory.path()).unwrap();
    let directives = "bind 127.0.0.1\ndir data\nsave \"\"\n".to_owned();
    let settings = ServerSettings {
        binary: binary::find_default_server().unwrap(),
        has_tls: false,
        chosen_ports: Vec::new(),
        extra_ports: ExtraPorts::None,
        directives,
        password: None,
        cleanup: reaper,
        clock_library: None,
    };
    let mut server = Server::new(0, directory.path(), &settings).unwrap();
    let taken = server.port();
    let _other = TcpListener::bind(localhost_address(taken)).unwrap();

    server.spawn_process(&settings).unwrap();
    let error = server.wait_until_ready(&settings, 0).unwrap_err();
    assert!(
        error.to_string().contains("Address already in use"),
        "{error}"
    );
    assert_eq!(server.state(&settings), NodeState::Stopped);
    assert_eq!(server.port(), taken);

    server.spawn_process(&settings).unwrap();
    server.wait_until_ready(&settings, 1).unwrap();
    assert_ne!(server.port(), taken);
    server.kill(&settings).unwrap();
}

#[test]
fn an_info_reply_is_rejected_only_if_it_has_another_process_id() {
    let table = [
        (
            Reply::Bulk("# Server\r\nprocess_id:12\r\nrun_id:a\r\n".into()),
            true,
        ),
        (Reply::Bulk("# Server\r\nprocess_id:123\r\n".into()), false),
        (Reply::Bulk("# Server\r\n".into()), true),
        (Reply::Error("NOPERM no".into()), true),
    ];
    for (info, expected) in table {
        assert_eq!(is_from_process(12, &info), expected, "{info:?}");
    }
}
