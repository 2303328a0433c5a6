//! No secret appears in the tool's output: settings shown and checked, errors, logs in full detail.

use std::fs;
use std::path::Path;

use redlock_quorum::Setting;
use redlock_testing::LocalCluster;

use crate::certificates::{Authority, Validity};
use crate::support::{Ended, Scene, assert_like, shell};

/// Each secret is given in another way. No secret is part of another one or of any other text.
const SECRETS: [&str; 9] = [
    "in-the-url@plain",
    "in-the-url%40plain",
    "in-the-file",
    "in-a-secret-file",
    "in-a-variable",
    "in-a-flag",
    "of-sentinels-in-the-file",
    "of-sentinels-in-a-secret-file",
    "of-sentinels-in-a-variable",
];

/// Runs the tool in `directory` with `settings` as its file. Checks the exit code, and that the
/// output has no secret and no line of `key`. Returns stdout and stderr.
#[track_caller]
fn run(directory: &Path, settings: &str, key: &str, arguments: &str, code: i32) -> String {
    fs::write(directory.join("redlock.toml"), settings).unwrap();
    let mut redlock = shell(&format!("exec redlock {arguments}"));
    redlock
        .current_dir(directory)
        .env("A_PASSWORD", "in-a-variable")
        .env("A_SENTINEL_PASSWORD", "of-sentinels-in-a-variable")
        .env("REDLOCK_CONFIG", "redlock.toml");
    let ended = Ended::of(&mut redlock);
    let text = format!("{}{}", ended.ends(code).stdout, ended.stderr);
    for secret in SECRETS.into_iter().chain(key.lines()) {
        assert!(!text.contains(secret), "{secret:?} is in:\n{text}");
    }
    text
}

#[test]
fn config_output_settings_errors_and_connection_failure_logs_contain_no_secret() {
    let authority = Authority::new("ours");
    let files = authority.issue("127.0.0.1", Validity::Now);
    let key = fs::read_to_string(&files.key).unwrap();
    let directory = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| fs::write(directory.path().join(name), text).unwrap();
    write("password", "in-a-secret-file\n");
    write("sentinel-password", "of-sentinels-in-a-secret-file\n");
    write("ca.pem", &fs::read_to_string(&files.ca).unwrap());
    let certificate = fs::read_to_string(&files.certificate).unwrap();
    write("client.pem", &certificate);
    write("client.key", &key);

    let everything = "\
        password = \"in-the-file\"\nsentinel_password = \"of-sentinels-in-the-file\"\n\
        tls_ca_file = \"ca.pem\"\ntls_cert_file = \"client.pem\"\ntls_key_file = \"client.key\"\n\
        [[nodes]]\nurl = \"rediss://user:in-the-url%40plain@127.0.0.1:1\"\n\
        [[nodes]]\nurl = \"redis://127.0.0.1:2\"\npassword_file = \"password\"\n\
        [[nodes]]\nurl = \"redis://127.0.0.1:3\"\npassword_env = \"A_PASSWORD\"\n\
        [[nodes]]\nurl = \"redis+sentinel://127.0.0.1:4/service\"\n\
        sentinel_password_file = \"sentinel-password\"\n\
        [[nodes]]\nurl = \"redis+sentinel://127.0.0.1:5/service\"\nname = \"e\"\n\
        sentinel_password_env = \"A_SENTINEL_PASSWORD\"\n";
    for (arguments, code, part) in [
        ("config show", 0, "***"),
        ("config show --json", 0, "***"),
        ("config check", 0, "no mistakes"),
        ("config show --set password=in-a-flag", 0, "--set password"),
        ("-vv run --no-wait job -- true", 69, "redlock_quorum"),
        (
            "-vv run --no-wait --set password=in-a-flag job -- true",
            69,
            "redlock_quorum",
        ),
    ] {
        let text = run(directory.path(), everything, &key, arguments, code);
        assert!(text.contains(part), "{arguments:?}: {text}");
    }

    let nodes = "nodes = [\"redis://a\"]\n";
    for mistakes in [
        // Settings in which a secret is invalid, or is next to an error.
        "nodes = [\"redis://user:in-the-url%40plain@h:x\", \"redis://user:in-the-url@plain@h/x\"]",
        "nodes = [\"in-the-url@plain\", \"http://:in-the-url%40plain@h\", \"redis://:in-the-url@plain\"]",
        "nodes = [\"redis+sentinel://u:in-the-url@plain/s\", \"redis+sentinel://u:in-the-url/plain@h/s\"]",
        "nodes = [\"redis://:in-the-url%40plain@a\", \"redis://:in-the-url%40plain@a\"]",
        "[[nodes]]\nurl = \"redis://:in-the-url%40plain@a\"\npassword = \"in-the-file\"",
        "[[nodes]]\nurl = \"redis://:in-the-url%40plain@a\"\ntls_ca_file = \"x\"",
        "[[nodes]]\nurl = [\"redis://:in-the-url%40plain@a\"]",
        "nodes = \"http://:in-the-url%40plain@h\"",
        &format!("{nodes}next_nodes = \"http://:in-the-url%40plain@h\""),
        &format!("{nodes}password = [\"in-the-file\"]"),
        &format!("{nodes}password = \"in-the-file\"\npassword_file = \"password\""),
        &format!("{nodes}password = \"in-the-file"),
        &format!("{nodes}password = in-the-file"),
        &format!("{nodes}sentinel_password = \"of-sentinels-in-the-file\""),
        &format!("{nodes}tls_key_file = \"client.key\""),
        "nodes = [\"rediss://a\"]\ntls_ca_file = \"client.key\"",
        "nodes = [\"rediss://a\"]\ntls_cert_file = \"client.key\"\ntls_key_file = \"client.pem\"",
        "nodes = [\"rediss://a\"]\ntls_cert_file = \"client.pem\"\ntls_key_file = \"password\"",
    ] {
        for arguments in ["config check", "config check --json", "config show"] {
            run(directory.path(), mistakes, &key, arguments, 78);
        }
    }
}

/// The full log with real servers, which accept a secret or refuse it.
#[test]
fn no_secret_is_logged_when_authentication_succeeds_or_fails() {
    let authority = Authority::new("ours");
    let files = authority.issue("127.0.0.1", Validity::Now);
    let key = fs::read_to_string(&files.key).unwrap();
    let cluster = LocalCluster::builder()
        .nodes(3)
        .tls(files.clone())
        .directive("requirepass", "in-the-file")
        .start()
        .unwrap();
    let directory = tempfile::tempdir().unwrap();
    for (password, code, expected_log) in [
        ("in-the-file", 0, "node is up"),
        ("in-a-variable", 69, "authentication failed"),
    ] {
        let settings = format!(
            "nodes = {:?}\npassword = {password:?}\ntls_ca_file = {:?}\ntls_cert_file = {:?}\ntls_key_file = {:?}\n",
            cluster.urls(),
            files.ca,
            files.certificate,
            files.key
        );
        // A debug build needs a while for the TLS handshakes of the probes.
        let arguments =
            "-vv run --set connect_timeout=5s --set node_timeout=3s --no-wait job -- true";
        let text = run(directory.path(), &settings, &key, arguments, code);
        assert!(text.contains(expected_log), "{text}");
    }
}

/// The order of events: redis-rs 1.8.5 began to pass on what a server answers to `AUTH`, and a server that
/// does not know `AUTH` answers with its arguments, cut short after 128 bytes. The log and `doctor` repeated
/// both.
#[test]
fn secrets_echoed_by_a_server_are_masked() {
    let servers = LocalCluster::builder().nodes(1);
    let servers = servers
        .directive("rename-command", "AUTH \"\"")
        .directive("rename-command", "HELLO \"\"");
    let cluster = servers.start().unwrap();
    let port = cluster.port(0);
    let long = "Zq9/".repeat(50);
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("password"), &long).unwrap();
    // The same server, as a node and as the sentinel of another one.
    let settings = format!(
        "connect_timeout = \"20s\"\n\
         [[nodes]]\nurl = \"redis://127.0.0.1:{port}\"\npassword_env = \"A_PASSWORD\"\n\
         [[nodes]]\nurl = \"redis+sentinel://127.0.0.1:{port}/service\"\nsentinel_password_file = \"password\"\n"
    );
    let refused = "authentication failed: unknown command";
    for arguments in ["-vv doctor", "doctor --json"] {
        // A prefix of a password is a secret too.
        let text = run(directory.path(), &settings, "Zq9", arguments, 69);
        assert_like(&text, &format!("…{refused}…{refused}…"));
    }
}

/// The bug: a node's URL was echoed with its password when it was given as a file name, or as the
/// value of another setting.
#[test]
fn secrets_in_a_misplaced_url_are_masked() {
    let directory = tempfile::tempdir().unwrap();
    let nodes = "nodes = [\"redis://a\"]\n";
    // Errors quote only the beginning of a long value, which here ends within the password.
    let long = format!("redis://:in-a-flag{}@h", "x".repeat(200));
    for url in ["unix:///s?pass=in-a-flag", "redis://:in-a-flag@h", &long] {
        for arguments in [
            format!("config check '{url}'"),
            format!("config check --json '{url}'"),
            format!("doctor --config '{url}'"),
            format!("tune --write '{url}'"),
            format!("chaos --scenario '{url}'"),
            format!("config check --set '{url}=1'"),
        ] {
            run(directory.path(), nodes, "", &arguments, 78);
        }
        let settings = Setting::all().map(Setting::name);
        let flags = settings.map(|name| (nodes.to_owned(), format!("--set '{name}={url}'")));
        let tables = ["name", "username", "tls_ca_file", "tls_server_name"].map(|name| {
            let table = format!("[[nodes]]\nurl = \"rediss://:pw@a\"\n{name} = {url:?}\n");
            (table, String::new())
        });
        for (file, flag) in flags.chain(tables) {
            fs::write(directory.path().join("redlock.toml"), &file).unwrap();
            let mut show = shell(&format!(
                "exec redlock config show --config redlock.toml {flag}"
            ));
            let ended = Ended::of(show.current_dir(directory.path()));
            let text = format!("{}{}", ended.stdout, ended.stderr);
            // Some settings accept any string.
            assert!([0, 78].contains(&ended.code), "{file}{flag}: {text}");
            assert!(!text.contains("in-a-flag"), "{file}{flag}: {text}");
        }
    }
}

/// Messages about a command line repeat parts of it.
#[test]
fn secrets_in_an_invalid_command_line_are_masked() {
    let directory = tempfile::tempdir().unwrap();
    let urls = "redis://h,redis://u:in-the-url@plain@h";
    for (arguments, part) in [
        ("doctor redis://:in-the-url%40plain@h", "'redis:***'"),
        (&format!("doctor --wait={urls}"), "--wait"),
        ("doctor --set password:in-a-flag", "password:***"),
        (
            "run --node redis://u:in-the-url@plain@h key ls",
            "run [OPTIONS] KEY -- COMMAND",
        ),
        (
            "run --set=password=in-a-flag key ls",
            "run [OPTIONS] KEY -- COMMAND",
        ),
    ] {
        let text = run(directory.path(), "", "", arguments, 64);
        assert!(text.contains(part), "{arguments:?}: {text}");
    }
}

#[test]
fn a_blank_line_in_the_password_file_is_named_if_the_login_fails() {
    let scene = Scene::new(1);
    scene.redis(0, "ACL SETUSER locks on ~* &* +@all >hunter2");
    let two_lines = ["ACL", "SETUSER", "locks", ">two\nlines"];
    scene.cluster.command(0, &two_lines).unwrap();
    for protocol in ["resp2", "resp3"] {
        let node = format!("'--node=redis://{}?protocol={protocol}'", scene.name(0));
        let login = "--set=username=locks --set=password_file=password";
        for (content, code, is_named) in [
            ("hunter2\n\n", 69, true),
            ("\r\nhunter2\r\n", 69, true),
            ("hunter3\n", 69, false),
            ("two\nlines\n", 0, false),
        ] {
            scene.write("password", content);
            let ended = scene.run(&format!("run --no-wait {node} {login} job -- true"));
            let error = &ended.ends(code).stderr;
            assert_eq!(
                error.contains("blank line"),
                is_named,
                "{content:?}: {error}"
            );
            assert!(!error.contains("hunter"), "{error}");
        }
    }
}
