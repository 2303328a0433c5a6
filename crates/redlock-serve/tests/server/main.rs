//! Tests of the server's replies, with in-process nodes.

#![expect(clippy::unwrap_used, reason = "helpers of tests are tests")]

mod differences;
mod node_failures;
mod random_holders;
mod site;

use std::collections::BTreeSet;
use std::future::pending;
use std::io::{BufReader, Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use redlock_quorum::Redlock;
use redlock_quorum::testing::InProcessCluster;
use redlock_resp::{Reply, encode};
use redlock_serve::metrics::Page;
use redlock_serve::{Options, Tls, serve};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

/// Longer than anything takes on a machine that is busy.
const LONG: Duration = Duration::from_secs(30);
/// Longer than a stall of a busy machine, but short enough to wait for: keys outlive their locks by
/// the node timeout, and a command in an outage takes the server's patience.
const NODE_TIMEOUT: Duration = Duration::from_secs(1);
const PATIENCE: Duration = Duration::from_secs(3);
/// The interval for polling a condition.
const PAUSE: Duration = Duration::from_millis(20);

/// The scripts of some clients, by the names that stand for them in commands.
const SCRIPTS: [(&str, &str); 4] = [
    // redis-py.
    (
        "<release>",
        "
        local token = redis.call('get', KEYS[1])
        if not token or token ~= ARGV[1] then
            return 0
        end
        redis.call('del', KEYS[1])
        return 1",
    ),
    // node-redlock 5, which writes without `NX` where it has seen that the key is free, or its own.
    (
        "<take>",
        "
        for i, key in ipairs(KEYS) do if redis.call('exists', key) == 1 then return 0 end end
        for i, key in ipairs(KEYS) do redis.call('set', key, ARGV[1], 'PX', ARGV[2]) end
        return #KEYS",
    ),
    (
        "<extend>",
        "
        for i, key in ipairs(KEYS) do if redis.call('get', key) ~= ARGV[1] then return 0 end end
        for i, key in ipairs(KEYS) do redis.call('set', key, ARGV[1], 'PX', ARGV[2]) end
        return #KEYS",
    ),
    // bsm/redislock for Go, which takes the lock again if its value begins alike. Several changes become one.
    (
        "<obtain>",
        "
        local function pexpire(ttl) for _, key in ipairs(KEYS) do redis.call('pexpire', key, ttl) end end
        local function can_override()
            local offset = tonumber(ARGV[2])
            for _, key in ipairs(KEYS) do
                if redis.call('getrange', key, 0, offset - 1) ~= string.sub(ARGV[1], 1, offset) then return false end
            end
            return true
        end
        local pairs = {}
        for _, key in ipairs(KEYS) do table.insert(pairs, key) table.insert(pairs, ARGV[1]) end
        if redis.call('msetnx', unpack(pairs)) ~= 1 then
            if can_override() == false then return false end
            redis.call('mset', unpack(pairs))
        end
        pexpire(ARGV[3])
        return redis.status_reply('OK')",
    ),
];

/// Splits a command into arguments. Single quotes group an argument, and the name of a script
/// stands for its text.
fn words(command: &str) -> Vec<&str> {
    let mut words = Vec::new();
    for (number, part) in command.split('\'').enumerate() {
        if number % 2 == 1 {
            words.push(part);
        } else {
            words.extend(part.split_whitespace());
        }
    }
    for word in &mut words {
        let script = SCRIPTS.iter().find(|(name, _)| name == word);
        *word = script.map_or(*word, |(_, text)| text);
    }
    words
}

/// A connection that takes commands as text.
struct Client(BufReader<TcpStream>);

impl Client {
    fn connect(port: u16) -> Self {
        let stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        stream.set_read_timeout(Some(LONG)).unwrap();
        Self(BufReader::new(stream))
    }

    fn send(&mut self, command: &str) {
        let request = encode(&words(command));
        self.0.get_mut().write_all(&request).unwrap();
    }

    fn answer(&mut self) -> String {
        shown(&Reply::read(&mut self.0).unwrap())
    }

    fn ask(&mut self, command: &str) -> String {
        self.send(command);
        self.answer()
    }

    /// Reads until the server closes the connection.
    fn rest(&mut self) -> String {
        let mut rest = Vec::new();
        // The connection may be reset after the last byte.
        let _ = self.0.read_to_end(&mut rest);
        String::from_utf8(rest).unwrap()
    }
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "what is not named here is a list"
)]
fn shown(reply: &Reply) -> String {
    match reply {
        Reply::Status(text) => format!("+{text}"),
        Reply::Error(text) => format!("-{text}"),
        Reply::Int(number) => format!(":{number}"),
        Reply::Bulk(text) => String::from_utf8(text.clone()).unwrap(),
        Reply::Nil => "nil".to_owned(),
        Reply::NilArray => "no list".to_owned(),
        list => {
            let items: Vec<_> = list.items().into_iter().map(shown).collect();
            format!("[{}]", items.join(" "))
        }
    }
}

/// How often a command is repeated before the test fails.
const REPEATS_MAX: usize = 6000;

/// Runs a conversation, in which `a` is the first client. `…` matches any text in a reply. A
/// command followed by `~>` is repeated until it gets that reply, for example to read a change that
/// another server has just made.
#[track_caller]
fn play(clients: &mut [Client], conversation: &str) {
    for line in conversation.trim().lines() {
        let (who, talk) = line.trim().split_once(": ").unwrap();
        let client = &mut clients[usize::from(who.as_bytes()[0] - b'a')];
        if let Some((command, expected)) = talk.split_once(" ~> ") {
            let is_met = (0..REPEATS_MAX).any(|_| {
                thread::sleep(PAUSE);
                is_about(&client.ask(command), expected)
            });
            assert!(is_met, "{line}");
            continue;
        }
        let (command, expected) = talk.split_once(" => ").unwrap();
        let answer = client.ask(command);
        let is_expected = match expected.split_once('…') {
            Some((begin, part)) => answer.starts_with(begin) && answer.contains(part),
            None => answer == expected,
        };
        assert!(is_expected, "{line}: {answer}");
    }
}

/// Whether this is the answer, or a number that is a little lower: seconds of a TTL pass while the machine stalls.
fn is_about(answer: &str, expected: &str) -> bool {
    let [found, wanted] =
        [answer, expected].map(|text| text.strip_prefix(':')?.parse::<u64>().ok());
    let passed = wanted
        .zip(found)
        .and_then(|(wanted, found)| wanted.checked_sub(found));
    answer == expected || passed.is_some_and(|seconds| seconds < 5)
}

/// Nodes, and the runtime of the servers for them.
struct Scene {
    runtime: Runtime,
    cluster: InProcessCluster,
}

impl Scene {
    fn new() -> Self {
        Self {
            runtime: Runtime::new().unwrap(),
            cluster: InProcessCluster::new(),
        }
    }

    /// Starts a server, and returns its port.
    fn serve(&self, options: Options) -> u16 {
        let redlock = self.connect(&options);
        start(&self.runtime, redlock, options, pending()).0
    }

    fn connect(&self, options: &Options) -> Redlock {
        let nodes = Redlock::builder()
            .max_ttl(options.max_ttl)
            .node_timeout(NODE_TIMEOUT);
        let connecting = self.cluster.connect_with(nodes);
        self.runtime.block_on(connecting).unwrap()
    }

    /// Starts a server that waits for nodes whose answers are delayed.
    fn serve_patiently(
        &self,
        stop: impl Future<Output = ()> + Send + 'static,
    ) -> (u16, JoinHandle<BTreeSet<String>>) {
        let patient = Redlock::builder().node_timeout(Duration::from_secs(4));
        let connecting = self.cluster.connect_with(patient);
        let redlock = self.runtime.block_on(connecting).unwrap();
        let mut options = Options::default();
        options.patience = LONG;
        start(&self.runtime, redlock, options, stop)
    }

    /// Connects to a server of its own.
    fn client(&self) -> Client {
        Client::connect(self.serve(Options::default()))
    }

    /// Connects twice to one server.
    fn two_clients(&self) -> [Client; 2] {
        let port = self.serve(Options::default());
        [Client::connect(port), Client::connect(port)]
    }
}

fn start(
    runtime: &Runtime,
    redlock: Redlock,
    mut options: Options,
    stop: impl Future<Output = ()> + Send + 'static,
) -> (u16, JoinHandle<BTreeSet<String>>) {
    options.patience = options.patience.max(PATIENCE);
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let port = listener.local_addr().unwrap().port();
    let server = runtime.spawn(serve(redlock, listener, options, stop));
    (port, server)
}

#[test]
fn a_lock_is_taken_read_extended_and_released_through_any_server() {
    let scene = Scene::new();
    // ShedLock extends and shortens by `XX`. The value stays.
    let conversation = "
        a: CLIENT SETINFO lib-name SE.Redis-v2.8.16 => +OK
        a: SET k 1 NX PX 10000 => +OK
        a: SET k 1 NX PX 10000 => nil
        b: set k 1 ex 10 nx => nil
        b: GET k => 1
        b: EXISTS k l => :1
        b: PEXPIRE k 20000 => :1
        a: TTL k ~> :20
        a: SET k 2 XX PX 15000 => +OK
        b: GET k => 1
        a: TTL k ~> :15
        b: DEL k => :1
        a: GET k => nil
        a: DEL k => :0
        a: PTTL k => :-2";
    play(&mut [scene.client(), scene.client()], conversation);
}

/// Spring Integration 7.1, and clients of Valkey.
#[test]
fn ifeq_commands_extend_or_release_a_lock_only_if_its_value_matches() {
    let scene = Scene::new();
    let conversation = "
        a: SET k a NX PX 10000 => +OK
        b: SET k b IFEQ b PX 60000 => nil
        b: SET k a IFEQ a PX 60000 => +OK
        a: TTL k ~> :60
        b: SET k a IFEQ a PX 20000 => +OK
        a: TTL k ~> :20
        b: DELEX k IFEQ b => :0
        b: DELEX k IFEQ a => :1
        a: SET k a NX PX 10000 => +OK
        b: DELIFEQ k a => :1
        a: SET k a NX PX 10000 => +OK
        b: EVAL 'return server.call([[del]], KEYS[1])' 1 k => :1
        a: EXISTS k => :0";
    play(&mut [scene.client(), scene.client()], conversation);
}

#[test]
fn errors_have_the_prefixes_that_clients_expect() {
    let conversation = r#"
        a: SET k 1 PX 1000 => -REFUSED…add NX
        a: SET k 1 NX EX 86401 => -REFUSED…the limit of 86400s
        a: SET redlock-quorum:node 1 NX EX 1 => -REFUSED…own keys
        a: MSETNX k 1 l 1 => -REFUSED…one lock
        a: SET k 1 NX EX 0 => -ERR invalid expire time…
        a: SET k 1 NX GET => -REFUSED…GET
        a: SET k 1 NX NEW => -ERR syntax error…NEW
        a: EXPIRE k 9 NX => -REFUSED…
        a: SET k 1 NX XX => -ERR syntax error…
        a: GET => -ERR wrong number of arguments for 'get'…
        a: INCR k => -REFUSED unknown command 'INCR'…lock proxy
        a: LPUSH k 1 => -REFUSED unknown command 'LPUSH'…
        a: BLPOP k 1 => -REFUSED the proxy sends no notifications…
        a: SUBSCRIBE released => -REFUSED the proxy sends no notifications…
        a: EVAL 'return redis.call("get", "k")' 0 => -REFUSED…KEYS[1]
        a: EXISTS k => :0
        a: EVAL 'return 1' 0 => :1"#;
    play(&mut [Scene::new().client()], conversation);
}

/// A proxy client's lock value may equal the owner label of a library client's lock.
#[test]
fn proxy_clients_cannot_take_extend_or_delete_a_library_clients_lock() {
    let scene = Scene::new();
    let redlock = scene.connect(&Options::default());
    let mutex = redlock.mutex("k").unwrap();
    let guard = scene.runtime.block_on(mutex.try_lock()).unwrap();
    let (owner, _) = guard.token().rsplit_once(':').unwrap();
    let mut client = scene.client();
    assert_eq!(client.ask("SET k 1 NX PX 10000"), "nil");
    assert_ne!(client.ask("GET k"), owner);
    assert_eq!(client.ask("DEL k"), ":0");
    assert_eq!(client.ask("EXPIRE k 100"), ":0");
    let release = format!("EVAL <release> 1 k '{owner}'");
    assert_eq!(client.ask(&release), ":0");
    assert!(guard.is_valid());
    scene.runtime.block_on(guard.release()).unwrap();
    assert_eq!(client.ask("SET k 1 NX PX 10000"), "+OK");
    assert!(scene.runtime.block_on(mutex.try_lock()).is_err());
}

#[test]
fn scripts_act_on_the_current_value_and_a_refused_script_changes_nothing() {
    let scene = Scene::new();
    // Another server has released the lock, and granted it to another client.
    let conversation = r#"
        a: SET k mine NX PX 10000 => +OK
        b: DEL k => :1
        b: SET k another NX PX 10000 => +OK
        a: EVAL <release> 1 k mine => :0
        a: EVAL <release> 1 k another => :1
        a: SET k mine NX PX 10000 => +OK
        a: EVAL 'local t = {} t[1] = t return t' 1 k => [[…"#;
    let mut clients = [scene.client(), scene.client()];
    play(&mut clients, conversation);
    let [mut client, _] = clients;
    for refused in [
        r#"return redis.call("incr", "n")"#,
        r#"return redis.call("set", KEYS[1], "next", "nx", "px", 1000)"#,
        r#"return redis.pcall("lpush", "queue", "job")"#,
        r#"redis.call("del", "another")"#,
        r#"redis.call("set", KEYS[1], "stolen", "px", 1000)"#,
        r#"error("no")"#,
        r#"while true do end"#,
        r#"local s = "x" while true do s = s .. s end"#,
        r#"return io.open("/etc/passwd")"#,
        r#"this is no Lua"#,
    ] {
        let script = format!(r#"EVAL 'redis.call("del", KEYS[1]) {refused}' 1 k"#);
        let reply = client.ask(&script);
        assert!(
            reply.starts_with("-ERR") || reply.starts_with("-REFUSED"),
            "{refused}: {reply}"
        );
        assert_eq!(client.ask("GET k"), "mine", "{refused}");
    }
}

/// A holder reads its value, is delayed, and deletes the key of the next holder, which uses another
/// server.
#[test]
fn an_expired_holder_cannot_delete_or_shorten_the_next_holders_lock() {
    let conversation = "
        a: SET k a NX PX 3000 => +OK
        a: GET k => a
        b: SET k b NX PX 60000 ~> +OK
        a: EXPIRE k 1 => :0
        a: SET k a XX PX 1 => nil
        a: TTL k ~> :60
        a: DEL k => :0
        b: GET k => b
        b: DEL k => :1
        a: SETNX k a => :1
        a: PEXPIRE k 5 => :1
        b: SET k b NX PX 60000 ~> +OK
        a: DEL k => :0
        b: DEL k => :1";
    let scene = Scene::new();
    play(&mut [scene.client(), scene.client()], conversation);
}

/// Threads share connections. The bug: a connection remembered a lock that had run out, and refused to delete the next
/// one, which a thread had taken by another connection and released in time.
#[test]
fn pooled_connections_can_delete_locks_of_their_host() {
    let conversation = "
        a: SET k 1 NX PX 100 => +OK
        b: SET k 2 NX PX 60000 ~> +OK
        a: EXPIRE k 50 => :1
        a: DEL k => :1
        b: EXISTS k => :0";
    play(&mut Scene::new().two_clients(), conversation);
}

/// The bug: after one holder that was late, the next correct `DEL` was refused, and all runs were skipped until
/// that lock expired.
#[test]
fn a_client_whose_lock_expired_can_acquire_and_release_it_again() {
    let conversation = "
        a: SET k a NX PX 100 => +OK
        a: EXISTS k ~> :0
        a: SET k a NX PX 60000 => +OK
        a: DEL k => :1
        a: SET k a NX PX 100 => +OK
        a: EXISTS k ~> :0
        a: DEL k => :0
        a: SET k a NX PX 60000 => +OK
        a: DEL k => :1";
    play(&mut [Scene::new().client()], conversation);
}

/// The order of events: a late `DEL` sees that its lock still lasts, because another server has extended it; the lock
/// is released and taken; the `DEL` is carried out. The bug: it released the new lock.
#[test]
fn a_delayed_del_does_not_release_a_lock_acquired_while_it_was_in_flight() {
    let scene = Scene::new();
    let (port, _server) = scene.serve_patiently(pending());
    let [mut late, mut next] = [Client::connect(port), scene.client()];
    while next.ask("PEXPIRE k 60000") != ":1" {
        late.ask("SET k a NX PX 100");
    }
    thread::sleep(Duration::from_millis(100));
    // The read arrives after 0.5 s, and the next command after 1 s.
    scene.cluster.delay(Duration::from_millis(500));
    late.send("DEL k");
    thread::sleep(Duration::from_millis(750));
    scene.cluster.delay(Duration::ZERO);
    next.ask("DEL k");
    while next.ask("SET k b NX PX 60000") != "+OK" {
        thread::sleep(PAUSE);
    }
    late.answer();
    assert_eq!(next.ask("GET k"), "b");
}

/// Many programs use the same lock value for every acquisition.
#[test]
fn exec_aborts_if_the_watched_lock_was_reacquired_with_the_same_value() {
    let conversation = "
        a: SET k 1 NX PX 60000 => +OK
        a: WATCH k => +OK
        a: GET k => 1
        b: DEL k => :1
        b: SET k 1 NX PX 60000 => +OK
        a: MULTI => +OK
        a: DEL k => +QUEUED
        a: EXEC => no list
        a: EXISTS k => :1
        a: MULTI => +OK
        a: INCR n => -ERR…'INCR'
        a: DEL k => +QUEUED
        a: EXEC => -EXECABORT…
        a: EXISTS k => :1";
    play(&mut Scene::new().two_clients(), conversation);
}

#[test]
fn an_empty_transaction_aborts_if_any_watched_lock_has_changed() {
    let conversation = "
        a: WATCH k l => +OK
        b: SET l 1 NX PX 60000 => +OK
        a: MULTI => +OK
        a: EXEC => no list
        a: WATCH k l => +OK
        a: MULTI => +OK
        a: EXEC => []
        a: WATCH l l => +OK
        b: DEL l => :1
        a: MULTI => +OK
        a: EXEC => no list";
    play(&mut Scene::new().two_clients(), conversation);
}

/// The bug: `EXEC` answered a list of errors, which most libraries treat as success, so that each
/// client continued as the holder.
#[test]
fn an_unsupported_command_fails_the_whole_transaction() {
    let table = [
        ("SET l 1 NX PX 60000", "-ERR not in…one lock"),
        ("SET k 1 NX EX 86401", "-ERR not in…the limit of 86400s"),
        ("SET k 1 NX WRONG", "-ERR not in…syntax error"),
        ("EVAL <release> 1 k 1", "-ERR not in…'EVAL'"),
        ("PING", "-ERR not in…'PING'"),
    ];
    let scene = Scene::new();
    let mut clients = [scene.client()];
    for (refused, answer) in table {
        let conversation = format!(
            "a: MULTI => +OK
             a: SET k 1 NX PX 60000 => +QUEUED
             a: {refused} => {answer}
             a: EXEC => -EXECABORT…
             a: EXISTS k l => :0"
        );
        play(&mut clients, &conversation);
    }
    let held = "
        a: SET k 1 NX PX 60000 => +OK
        a: MULTI => +OK
        a: SET k 2 PX 60000 => +QUEUED
        a: EXEC => -EXECABORT…add NX
        a: WATCH k l => +OK
        a: MULTI => +OK
        a: DEL k => -ERR…watch only one lock
        a: EXEC => -EXECABORT…
        a: GET k => 1";
    play(&mut clients, held);
}

/// python-redis-lock 4, walrus and Spring's `PUB_SUB_LOCK` publish their releases. Waiting for such
/// a message is refused.
#[test]
fn a_release_script_may_publish_a_notification() {
    let conversation = r#"
        a: SET k me NX PX 60000 => +OK
        a: EVAL 'redis.call("del",KEYS[2]) redis.call("lpush",KEYS[2],1) redis.call("pexpire",KEYS[2],9) return redis.call("del",KEYS[1])' 2 k signal => :1
        a: SET k me NX PX 60000 => +OK
        a: EVAL 'redis.call("lpush",KEYS[2],1) redis.call("ltrim",KEYS[2],0,0) return redis.call("del",KEYS[1])' 2 k event => :1
        a: SET k me NX PX 60000 => +OK
        a: EVAL 'redis.call("unlink",KEYS[1]) return redis.call("publish",ARGV[1],KEYS[1])' 1 k channel => :0
        a: SET k me NX PX 60000 => +OK
        a: EVAL 'redis.call("lpush",KEYS[2],ARGV[1]) return redis.call("del",KEYS[1])' 2 k queue job-7 => -REFUSED…'LPUSH'
        a: EVAL 'redis.call("del",KEYS[2]) return redis.call("del",KEYS[1])' 2 k l => -REFUSED…one lock
        a: EVAL 'redis.call("del",KEYS[2],KEYS[3]) redis.call("lpush",KEYS[2],1) return redis.call("del",KEYS[1])' 3 k signal l => -REFUSED…one lock
        a: EVAL 'return redis.call("publish",ARGV[1],KEYS[1])' 1 k channel => -REFUSED…'PUBLISH'
        a: DEL k => :1"#;
    play(&mut [Scene::new().client()], conversation);
}

#[test]
fn a_command_with_more_than_1024_keys_is_refused() {
    let scene = Scene::new();
    let mut client = scene.client();
    let names = " k".repeat(1025);
    let answer = client.ask(&format!("DEL{names}"));
    assert!(answer.contains("at most 1024 locks"), "{answer}");
    assert_eq!(client.ask("PING"), "+PONG");
}

/// phpredis leaves the error unread. The bug: it read the error as the reply to its next command,
/// and from then on each command got the reply to the previous one.
#[test]
fn the_scan_command_is_refused_and_closes_the_connection() {
    let scene = Scene::new();
    let mut client = scene.client();
    client.send("SCAN 0");
    client.send("PING");
    let answer = client.rest();
    assert!(
        answer.starts_with("-REFUSED") && answer.lines().count() == 1,
        "{answer}"
    );
}

/// A connection that all tasks of a process share: replies come in the order of the commands, and those about
/// one lock run one after the other.
#[test]
fn pipelined_commands_are_answered_in_order() {
    let scene = Scene::new();
    let mut client = scene.client();
    for number in 0..200 {
        let name = number % 5;
        client.send(&format!("SET k{name} a NX PX 60000"));
        client.send("PING");
        client.send(&format!("GET k{name}"));
        client.send(&format!("DEL k{name}"));
    }
    for number in 0..200 {
        for expected in ["+OK", "+PONG", "a", ":1"] {
            assert_eq!(client.answer(), expected, "{number}");
        }
    }
}

#[test]
fn a_half_closed_connection_gets_its_replies() {
    let scene = Scene::new();
    let mut client = scene.client();
    let stream = client.0.get_mut();
    let commands = b"set k a NX PX 5000\r\nPING\r\n";
    stream.write_all(commands).unwrap();
    stream.shutdown(Shutdown::Write).unwrap();
    assert_eq!(client.rest(), "+OK\r\n+PONG\r\n");
}

/// A web page can make a browser send such a request to localhost.
#[test]
fn an_http_request_gets_a_protocol_error_and_is_disconnected() {
    let scene = Scene::new();
    let mut client = scene.client();
    let request = b"POST / HTTP/1.1\r\nHost: localhost\r\n\r\nDEL k\r\n";
    client.0.get_mut().write_all(request).unwrap();
    let answer = client.rest();
    assert!(
        answer.starts_with("-ERR Protocol error") && answer.lines().count() == 1,
        "{answer}"
    );
}

#[test]
fn nothing_is_served_without_the_password() {
    let scene = Scene::new();
    let mut options = Options::default();
    options.password = Some("secret".to_owned());
    let port = scene.serve(options);
    let conversation = "
        a: SET k 1 NX PX 1000 => -NOAUTH…
        a: HELLO 3 => -NOAUTH…
        a: AUTH wrong => -WRONGPASS…
        a: AUTH secre => -WRONGPASS…
        a: AUTH secret2 => -WRONGPASS…
        a: HELLO 3 AUTH default wrong => -WRONGPASS…
        a: GET k => -NOAUTH…
        a: HELLO 3 AUTH default secret => [server redis…proto :3
        b: AUTH secret => +OK
        b: AUTH wrong => -WRONGPASS…
        b: HELLO 3 AUTH default wrong => -WRONGPASS…
        b: SET k 1 NX PX 1000 => +OK";
    play(
        &mut [Client::connect(port), Client::connect(port)],
        conversation,
    );
}

#[test]
fn a_connection_over_the_limit_gets_an_error() {
    let scene = Scene::new();
    let mut options = Options::default();
    options.max_connections = 1;
    let port = scene.serve(options);
    let mut first = Client::connect(port);
    assert_eq!(first.ask("PING"), "+PONG");
    let refused = Client::connect(port).answer();
    assert_eq!(refused, "-ERR max number of clients reached");
    assert_eq!(first.ask("PING"), "+PONG");
}

/// Without a quorum the state of a lock is unknown, so neither "held" nor "free" is a valid reply.
#[test]
fn lock_commands_fail_with_unavailable_while_the_nodes_are_unreachable() {
    let scene = Scene::new();
    let mut clients = [scene.client()];
    play(&mut clients, "a: SET k a NX PX 60000 => +OK");
    scene.cluster.cut_off();
    let conversation = "
        a: SET k b NX PX 60000 => -UNAVAILABLE…
        a: SET l b NX PX 60000 => -UNAVAILABLE…
        a: GET k => -UNAVAILABLE…
        a: GET l => -UNAVAILABLE…
        a: EXPIRE k 100 => -UNAVAILABLE…
        a: DEL k => -UNAVAILABLE…
        a: MULTI => +OK
        a: SETNX m b => +QUEUED
        a: EXPIRE m 60 => +QUEUED
        a: EXEC => -EXECABORT…UNAVAILABLE";
    play(&mut clients, conversation);
    scene.cluster.reconnect();
    // The release continues, and no lock was acquired.
    let conversation = "
        a: SET k b NX PX 60000 ~> +OK
        a: SET l b NX PX 60000 => +OK
        a: SET m b NX PX 60000 => +OK";
    play(&mut clients, conversation);
}

#[test]
fn shutdown_during_an_outage_returns_locks_with_an_unconfirmed_acquire_or_release() {
    let scene = Scene::new();
    let (stop, stopped) = oneshot::channel::<()>();
    let stopping = async { drop(stopped.await) };
    let options = Options::default();
    let redlock = scene.connect(&options);
    let (port, server) = start(&scene.runtime, redlock, options, stopping);
    let mut clients = [Client::connect(port)];
    play(
        &mut clients,
        "a: SET released a NX PX 60000 => +OK\na: SET held a NX PX 60000 => +OK",
    );
    scene.cluster.cut_off();
    let conversation = "
        a: SET asked a NX PX 60000 => -UNAVAILABLE…
        a: GET held => -UNAVAILABLE…
        a: DEL released => -UNAVAILABLE…";
    play(&mut clients, conversation);
    stop.send(()).unwrap();
    let left = scene.runtime.block_on(server).unwrap();
    assert_eq!(left.iter().collect::<Vec<_>>(), ["asked", "released"]);
}

#[test]
fn shutdown_completes_running_commands() {
    let scene = Scene::new();
    let (stop, stopped) = oneshot::channel::<()>();
    let stopping = async { drop(stopped.await) };
    let (port, server) = scene.serve_patiently(stopping);
    let mut client = Client::connect(port);
    assert_eq!(client.ask("SET k a NX PX 15000"), "+OK");
    scene.cluster.delay(Duration::from_secs(1));
    client.send("DEL k");
    thread::sleep(Duration::from_millis(500));
    stop.send(()).unwrap();
    assert_eq!(client.answer(), ":1");
    let left = scene.runtime.block_on(server).unwrap();
    assert_eq!(left, BTreeSet::new());
    assert!(TcpStream::connect(("127.0.0.1", port)).is_err());
}

#[test]
fn a_server_with_a_certificate_answers_ping_over_tls() {
    let directory = tempfile::tempdir().unwrap();
    let [cert_file, key_file] = ["cert.pem", "key.pem"].map(|name| directory.path().join(name));
    let key = rcgen::KeyPair::generate().unwrap();
    let cert = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
    let cert = cert.self_signed(&key).unwrap();
    std::fs::write(&cert_file, cert.pem()).unwrap();
    std::fs::write(&key_file, key.serialize_pem()).unwrap();
    assert!(Tls::from_files(&key_file, &cert_file).is_err());
    let scene = Scene::new();
    let mut options = Options::default();
    options.tls = Some(Tls::from_files(&cert_file, &key_file).unwrap());
    let port = scene.serve(options);

    let mut roots = RootCertStore::empty();
    roots.add(cert.der().clone()).unwrap();
    #[allow(deprecated, reason = "the server uses the same provider")]
    let config = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let name = "localhost".try_into().unwrap();
    let connection = ClientConnection::new(Arc::new(config), name).unwrap();
    let stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    let mut stream = BufReader::new(StreamOwned::new(connection, stream));
    stream.get_mut().write_all(&encode(&["PING"])).unwrap();
    let reply = Reply::read(&mut stream).unwrap();
    assert_eq!(reply, Reply::Status("PONG".to_owned()));
}

/// Runs in a process of its own, because the recorder would also count the commands of other tests.
#[test]
fn prometheus_metrics_count_served_commands() {
    const IS_CHILD: &str = "REDLOCK_TEST_METRICS_ALONE";
    if std::env::var_os(IS_CHILD).is_none() {
        let mut child = std::process::Command::new(std::env::current_exe().unwrap());
        child.args(["--exact", "prometheus_metrics_count_served_commands"]);
        let output = child.env(IS_CHILD, "1").output().unwrap();
        let stdout = String::from_utf8_lossy(&output.stdout);
        assert!(stdout.contains("ok. 1 passed"), "{stdout}");
        return;
    }
    let page = Page::install().unwrap();
    let scene = Scene::new();
    let listening = TcpListener::bind("127.0.0.1:0");
    let listener = scene.runtime.block_on(listening).unwrap();
    let port = listener.local_addr().unwrap().port();
    scene.runtime.spawn(page.serve(listener));
    let conversation = "
        a: SET metered a NX PX 20000 => +OK
        a: SET metered a NX PX 20000 => nil
        a: SET metered b NX PX 20000 => nil";
    play(&mut [scene.client()], conversation);
    let mut prometheus = Client::connect(port);
    let request = b"GET /metrics HTTP/1.1\r\nHost: here\r\n\r\n";
    prometheus.0.get_mut().write_all(request).unwrap();
    let answer = prometheus.rest();
    for line in [
        "HTTP/1.1 200 OK",
        r#"redlock_serve_commands_total{command="set",outcome="yes"} 1"#,
        r#"redlock_serve_commands_total{command="set",outcome="no"} 2"#,
        r#"redlock_serve_command_seconds_count{command="set",outcome="no"} 2"#,
        r#"redlock_attempts_total{outcome="won"} 1"#,
    ] {
        assert!(answer.lines().any(|it| it == line), "{line}: {answer}");
    }
}
