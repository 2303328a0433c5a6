//! Nodes that answer anything: simulated servers on loopback ports. The fuzzer's bytes decide what becomes of their
//! replies. The client must not panic, hang, or leave a task behind, and must not take a lock that no majority has granted.

use std::future::Future;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use redlock_quorum::{Fencing, Redlock};
use redlock_sim::{ConnectionId, Server, Settings, WallTime};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;

/// A bound for a busy machine. The client's work here takes milliseconds.
const LIMIT: Duration = Duration::from_secs(20);
const NODES: usize = 5;
/// Short, because the client keeps a release that is never answered for a TTL.
const TTL: Duration = Duration::from_millis(12);
/// The clocks of the servers stand still, so that a run can be repeated.
const NOW: WallTime = WallTime(1_800_000_000_000_000);

pub(crate) fn run(data: &[u8]) {
    run_with(data, TTL);
}

/// Runs the target with another TTL, and returns how many locks were acquired, out of two.
pub(crate) fn run_with(data: &[u8], ttl: Duration) -> usize {
    static RUNTIME: OnceLock<Runtime> = OnceLock::new();
    let runtime = RUNTIME.get_or_init(|| {
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("a runtime starts")
    });
    runtime.block_on(async {
        let won = within("the client is done", meet(data, ttl)).await;
        let tasks = || {
            tokio::runtime::Handle::current()
                .metrics()
                .num_alive_tasks()
        };
        let ended = async {
            while tasks() > 0 {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        within("every task has ended", ended).await;
        won
    })
}

async fn within<T>(what: &str, future: impl Future<Output = T>) -> T {
    tokio::time::timeout(LIMIT, future)
        .await
        .unwrap_or_else(|_| panic!("not within {LIMIT:?}: {what}"))
}

async fn meet(data: &[u8], ttl: Duration) -> usize {
    let mut urls = Vec::new();
    let mut scripts = Vec::new();
    let mut servers = Vec::new();
    for node in 0..NODES {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))
            .await
            .expect("there is a port");
        let port = listener.local_addr().expect("it has one").port();
        urls.push(format!("redis://127.0.0.1:{port}"));
        // Every fifth byte goes to the same node, so that an additional byte changes little.
        let bytes: Vec<u8> = data.iter().skip(node).step_by(NODES).copied().collect();
        let script = Arc::new(Mutex::new(Script {
            bytes: bytes.into_iter(),
            server: Server::new(&node.to_string(), Settings::default(), NOW),
            said_ok: false,
        }));
        servers.push(tokio::spawn(serve(listener, Arc::clone(&script))));
        scripts.push(script);
    }
    let redlock = Redlock::builder()
        .nodes(urls)
        .ttl(ttl)
        .max_ttl(ttl)
        .node_timeout(ttl / 4)
        .connect_timeout(ttl / 2)
        .max_wait(ttl / 2)
        // The server's clock may show any time.
        .max_clock_skew(Duration::from_hours(1000 * 24))
        .fence_retention(Duration::from_hours(3650 * 24))
        .fencing(if data.len().is_multiple_of(4) {
            Fencing::Off
        } else {
            Fencing::On
        })
        .keep_alive(data.len().is_multiple_of(2))
        .dangerous_no_restart_guard()
        .connect()
        .await
        .expect("the settings are right");
    let mut won = 0;
    // Two names, because the first lock may stay on the nodes.
    for name in ["a", "b"] {
        let mutex = redlock.mutex(name).expect("a good name");
        let Ok(guard) = mutex.lock().await else {
            continue;
        };
        let granted = scripts.iter().filter(|script| locked(script).said_ok);
        assert!(granted.count() > NODES / 2, "no majority has granted it");
        won += 1;
        let _ = guard.extend(ttl).await;
        let _ = redlock.inspect(name).await;
        let _ = guard.release().await;
    }
    let _ = format!("{redlock:?} {:?}", redlock.nodes());
    redlock.shutdown().await;
    drop(redlock);
    servers.iter().for_each(JoinHandle::abort);
    won
}

/// Serves one connection after the other, because the client has only one at a time.
async fn serve(listener: TcpListener, script: Arc<Mutex<Script>>) {
    while let Ok((stream, _)) = listener.accept().await {
        // Closes with a reset, because ports that wait for late bytes would run out.
        let _ = stream.set_zero_linger();
        let _ = stream.set_nodelay(true);
        let _ = answer(stream, &script).await;
    }
}

async fn answer(mut stream: TcpStream, script: &Mutex<Script>) -> std::io::Result<()> {
    let client = locked(script).server.connect(NOW).expect("it is up");
    let mut unread = Vec::new();
    loop {
        if stream.read_buf(&mut unread).await? == 0 {
            return Ok(());
        }
        while let Some(length) = command(&unread) {
            let command: Vec<u8> = unread.drain(..length).collect();
            let reply = locked(script).reply(client, &command);
            match reply {
                Some(reply) => stream.write_all(&reply).await?,
                None => return Ok(()),
            }
        }
    }
}

fn locked(script: &Mutex<Script>) -> MutexGuard<'_, Script> {
    script.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The length of the first command; `None` while it is incomplete.
fn command(bytes: &[u8]) -> Option<usize> {
    let mut rest = bytes;
    for _ in 0..number(&mut rest)? {
        let length = number(&mut rest)?;
        rest = rest.get(length + 2..)?;
    }
    Some(bytes.len() - rest.len())
}

/// Takes a line such as `$3` from the beginning, and returns its number.
fn number(rest: &mut &[u8]) -> Option<usize> {
    let end = rest.iter().position(|byte| *byte == b'\n')?;
    let digits = std::str::from_utf8(&rest[1..end]).ok()?;
    *rest = &rest[end + 1..];
    digits.trim_end().parse().ok()
}

/// The replies of a node, as the bytes decide them.
struct Script {
    bytes: std::vec::IntoIter<u8>,
    server: Server,
    /// Whether any reply could be taken for the grant of a lock.
    said_ok: bool,
}

impl Script {
    /// The next byte. After the last one 0, which stands for a regular reply.
    fn byte(&mut self) -> u8 {
        self.bytes.next().unwrap_or(0)
    }

    /// The next reply; `None` closes the connection.
    fn reply(&mut self, client: ConnectionId, command: &[u8]) -> Option<Vec<u8>> {
        let reply = match self.byte() {
            0..160 => self.right(client, command),
            160..210 => self.value(4),
            210..220 => [self.right(client, command), self.value(2)].concat(),
            220..230 => b"-ERR no\r\n".to_vec(),
            230..250 => self.raw(),
            // No reply, so that the client waits.
            250..253 => Vec::new(),
            253..=255 => return None,
        };
        // Also found within other values, because `+OK` may occur in any bytes.
        self.said_ok |= reply.windows(2).any(|window| window == b"OK");
        Some(reply)
    }

    /// The regular reply.
    fn right(&mut self, client: ConnectionId, command: &[u8]) -> Vec<u8> {
        self.server.receive(client, command, NOW);
        self.server.take_output(client)
    }

    fn raw(&mut self) -> Vec<u8> {
        let length = usize::from(self.byte());
        self.bytes.by_ref().take(length).collect()
    }

    /// Any value of RESP2 or RESP3, up to some depth.
    fn value(&mut self, depth: u8) -> Vec<u8> {
        const NUMBERS: [&str; 10] = [
            "0",
            "1",
            "-1",
            "2",
            "12",
            "9223372036854775807",
            "-9223372036854775808",
            "99999999999999999999",
            "",
            "x",
        ];
        const KINDS: &[u8] = b":$+-*~%,_#(!=>|";
        let kind = KINDS[usize::from(self.byte()) % KINDS.len()];
        let number = NUMBERS[usize::from(self.byte()) % NUMBERS.len()];
        let mut value = vec![kind];
        match kind {
            // A length without the contents.
            _ if depth == 0 || self.byte() > 240 => value.extend(number.bytes()),
            b'$' | b'!' | b'=' => {
                let text = self.raw();
                value.extend(format!("{}\r\n", text.len()).bytes());
                value.extend(text);
            }
            b'+' | b'-' => value.extend(
                self.raw()
                    .into_iter()
                    .filter(|byte| !b"\r\n".contains(byte)),
            ),
            b'*' | b'~' | b'%' | b'>' | b'|' => {
                let count = self.byte() % 8;
                value.extend(format!("{count}\r\n").bytes());
                let values = if matches!(kind, b'%' | b'|') {
                    count * 2
                } else {
                    count
                };
                (0..values).for_each(|_| value.extend(self.value(depth - 1)));
                return value;
            }
            b'#' => value.push(b't'),
            b'_' => {}
            _ => value.extend(number.bytes()),
        }
        value.extend(b"\r\n");
        value
    }
}
