//! `redlock dev`: the servers live exactly as long as the command.

use std::collections::HashMap;
use std::io::Write as _;
use std::net::TcpStream;

use rustix::process::Signal;

use crate::serve::ask;
use crate::support::{Running, Scene, eventually};

/// The addresses of the servers.
fn addresses(tool: &Running) -> Vec<String> {
    eventually("it prints", || tool.stdout().ends_with('\n'));
    let stdout = tool.stdout();
    let nodes = stdout.split_once("export REDLOCK_NODES=").unwrap().1;
    let urls = nodes.trim().split(',');
    urls.map(|url| url.replace("redis://", "")).collect()
}

#[test]
fn servers_run_until_a_signal_arrives() {
    let scene = Scene::new(1);
    for signal in [Signal::INT, Signal::TERM, Signal::HUP] {
        let tool = scene.shell("mkdir data; export TMPDIR=$PWD/data; exec redlock dev --nodes 3");
        let addresses = addresses(&tool);
        assert_eq!(addresses.len(), 3);
        let lines = addresses
            .iter()
            .map(|address| format!("redis://{address}\n"));
        assert!(tool.stdout().starts_with(&lines.collect::<String>()));
        for address in &addresses {
            assert_eq!(ask(address, "PING"), "+PONG");
        }
        tool.end(signal, 0);
        for address in &addresses {
            assert!(TcpStream::connect(address).is_err());
        }
        // Fails if anything is left there.
        scene.shell("rmdir data").finish().ends(0);
    }
}

#[test]
fn a_server_exit_is_reported() {
    let scene = Scene::new(1);
    let tool = scene.start("dev --nodes 2");
    let second = &addresses(&tool)[1];
    let mut connection = TcpStream::connect(second).unwrap();
    connection.write_all(b"SHUTDOWN NOSAVE\r\n").unwrap();
    tool.tells(&format!("redlock: redis://{second} has exited\n"));
    tool.end(Signal::TERM, 0);
}

#[test]
fn printed_urls_work_for_run_and_the_node_flag_overrides_the_environment() {
    let scene = Scene::new(1);
    let tool = scene.start("dev --json --quiet");
    // The nodes to which the environment points.
    scene.kill(&[0]);
    tool.prints("\n");
    // The whole object is on one line.
    let line = tool.stdout().lines().next().unwrap().to_owned();
    let printed: HashMap<String, [String; 5]> = serde_json::from_str(&line).unwrap();
    let nodes = printed["urls"].join(" --node=");
    scene
        .run(&format!("run --no-wait --node={nodes} k -- true"))
        .quietly(0);
    tool.signal(Signal::TERM);
    tool.finish().quietly(0).prints(0, &format!("{line}\n"));
}
