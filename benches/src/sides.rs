//! The lock implementations and configurations that are compared, called *sides*.
//!
//! A *cycle* acquires a lock and releases it. Every side except [`Side::Redlock`] has one
//! connection per node.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use clap::ValueEnum;
use futures::stream::{FuturesUnordered, StreamExt};
use rand::TryRng as _;
use rand::rngs::SysRng;
use redis::aio::MultiplexedConnection;
use redis::io::tcp::TcpSettings;
use redis::{AsyncConnectionConfig, Client, Cmd, IntoConnectionInfo, Script, Value};
use redlock_quorum::{Fencing, Redlock, RedlockBuilder};
use rslock::LockManager;

use crate::Error;

/// The TTL of every lock, far longer than any measured time, so that nothing expires.
const TTL: Duration = Duration::from_secs(10);

/// The number of permits of each semaphore.
const PERMITS: usize = 5;

/// What is compared. All before the floor are this library, and differ from its defaults in one thing.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, ValueEnum)]
pub enum Side {
    /// A mutex with all defaults: every guard is on.
    Ours,
    /// Without fencing tokens, which the other sides do not have.
    NoFencing,
    /// Without the restart guard.
    NoRestartGuard,
    /// Without the clock guard.
    NoClockGuard,
    /// Without renewals.
    NoKeepAlive,
    /// Without any of the four.
    Bare,
    /// A lock of two resources at once.
    TwoResources,
    /// One of many readers.
    Reader,
    /// One of a semaphore's permits.
    Permit,
    /// The simplest correct exchange of commands.
    Floor,
    /// The crate `rslock` as its README sets it up, with its own defaults for retries and time limits.
    Rslock,
    /// The crate `redlock`, version 2, with its defaults. It blocks, and connects to every node for each command.
    Redlock,
}

impl Side {
    /// Whether this side is a configuration of redlock-quorum.
    #[must_use]
    pub fn is_ours(self) -> bool {
        self < Self::Floor
    }

    /// Connects this side to the nodes. Only the redlock-quorum sides use `builder`.
    ///
    /// # Errors
    ///
    /// Fails if a node cannot be used.
    pub async fn connect(self, urls: &[String], builder: RedlockBuilder) -> Result<Locker, Error> {
        let builder = match self {
            Self::Floor => return Ok(Locker::Floor(Floor::connect(urls).await?)),
            Self::Rslock => {
                let clients: Result<_, _> = urls.iter().map(|url| client(url)).collect();
                return Ok(Locker::Rslock(LockManager::from_clients(clients?)));
            }
            Self::Redlock => {
                let manager = redlock::RedLock::new(urls.to_vec());
                return Ok(Locker::Redlock(Arc::new(manager)));
            }
            Self::Ours | Self::TwoResources | Self::Reader | Self::Permit => builder,
            Self::NoFencing => builder.fencing(Fencing::Off),
            Self::NoRestartGuard => builder.dangerous_no_restart_guard(),
            Self::NoClockGuard => builder.dangerous_no_clock_guard(),
            Self::NoKeepAlive => builder.keep_alive(false),
            Self::Bare => builder
                .fencing(Fencing::Off)
                .dangerous_no_restart_guard()
                .dangerous_no_clock_guard()
                .keep_alive(false),
        };
        let redlock = builder.nodes(urls).connect().await?;
        match redlock.nodes().iter().find_map(|node| node.failure()) {
            Some(failure) => Err(failure.to_string().into()),
            None => Ok(Locker::Ours(redlock, self)),
        }
    }
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Ours => "ours",
            Self::NoFencing => "ours, no fencing",
            Self::NoRestartGuard => "ours, no restart guard",
            Self::NoClockGuard => "ours, no clock guard",
            Self::NoKeepAlive => "ours, no renewals",
            Self::Bare => "ours, none of the four",
            Self::TwoResources => "ours, two resources",
            Self::Reader => "ours, reader",
            Self::Permit => "ours, permit",
            Self::Floor => "floor",
            Self::Rslock => "rslock",
            Self::Redlock => "redlock",
        })
    }
}

/// A connected client of one side, ready to run lock-and-release cycles.
#[derive(Clone)]
pub enum Locker {
    /// A redlock-quorum client, and the side that it was configured for.
    Ours(Redlock, Side),
    /// The minimal baseline on redis-rs.
    Floor(Floor),
    /// A client of the `rslock` crate.
    Rslock(LockManager),
    /// A client of the `redlock` crate.
    Redlock(Arc<redlock::RedLock>),
}

impl Locker {
    /// Acquires and releases the uncontended lock `name`.
    ///
    /// # Errors
    ///
    /// Fails if the lock cannot be acquired or released.
    pub async fn cycle(&self, name: &str) -> Result<(), Error> {
        match self {
            Self::Ours(redlock, side) => cycle_of_ours(redlock, *side, name).await,
            Self::Floor(floor) => floor.cycle(name).await,
            Self::Rslock(manager) => {
                let lock = manager.lock(name.as_bytes(), TTL).await?;
                manager.unlock(&lock).await;
                Ok(())
            }
            Self::Redlock(manager) => {
                let manager = Arc::clone(manager);
                let name = name.to_owned();
                let cycle = move || {
                    let ttl = usize::try_from(TTL.as_millis())?;
                    let lock = manager.lock(name.as_bytes(), ttl)?;
                    manager.unlock(&lock.ok_or("redlock missed a quorum")?);
                    Ok(())
                };
                tokio::task::spawn_blocking(cycle).await?
            }
        }
    }
}

async fn cycle_of_ours(redlock: &Redlock, side: Side, name: &str) -> Result<(), Error> {
    let guard = if side == Side::TwoResources {
        let names = [name, &format!("{name}:also")];
        redlock.multi(names)?.ttl(TTL).lock().await?
    } else if side == Side::Reader {
        redlock.rwlock(name)?.ttl(TTL).read().await?
    } else if side == Side::Permit {
        let semaphore = redlock.semaphore(name, PERMITS)?.ttl(TTL);
        semaphore.acquire().await?.into()
    } else {
        redlock.mutex(name)?.ttl(TTL).lock().await?
    };
    guard.release().await?;
    Ok(())
}

/// The baseline: the simplest correct Redlock exchange on redis-rs alone.
///
/// A cycle sends `SET NX PX` with a fresh token to all nodes at once and awaits a quorum of
/// successes. It then does the same with a compare-and-delete. There are no timeouts, deadlines,
/// error reasons or reconnects.
///
/// A spawned task awaits the replies that are still outstanding after that. Their futures cannot be
/// dropped, because redis-rs does not send a queued command whose caller has gone. An unsent
/// release would leave its key behind, and the baseline would seem faster than any correct exchange
/// can be. Both steps share one set of futures, so that a late `SET` makes progress while the
/// releases are awaited, and is always sent before its own release.
#[derive(Clone)]
pub struct Floor {
    connections: Arc<[MultiplexedConnection]>,
    release: Arc<str>,
}

impl Floor {
    const RELEASE: &str = "if redis.pcall('GET', KEYS[1]) ~= ARGV[1] then return 0 end \
                           return redis.call('DEL', KEYS[1])";

    /// Connects to the nodes, and loads the release script.
    async fn connect(urls: &[String]) -> Result<Self, Error> {
        let script = Script::new(Self::RELEASE);
        // The default queue of redis-rs holds 50 commands, which 64 tasks would fill. A `SET` that
        // waits for queue capacity can be overtaken by its own release, which leaves the key
        // behind.
        let config = AsyncConnectionConfig::new()
            .set_response_timeout(None)
            .set_pipeline_buffer_size(1 << 20);
        let mut connections = Vec::new();
        for url in urls {
            let mut connection = client(url)?
                .get_multiplexed_async_connection_with_config(&config)
                .await?;
            script.prepare_invoke().load_async(&mut connection).await?;
            connections.push(connection);
        }
        Ok(Self {
            connections: connections.into(),
            release: script.get_hash().into(),
        })
    }

    async fn cycle(&self, name: &str) -> Result<(), Error> {
        let quorum = self.connections.len() / 2 + 1;
        let token = token()?;
        let mut set = Cmd::new();
        set.arg("SET")
            .arg(name)
            .arg(&token)
            .arg("NX")
            .arg("PX")
            .arg(10_000);
        let mut release = Cmd::new();
        release
            .arg("EVALSHA")
            .arg(&*self.release)
            .arg(1)
            .arg(name)
            .arg(&token);

        let mut answers = FuturesUnordered::new();
        for (command, success) in [(set, Value::Okay), (release, Value::Int(1))] {
            let command = Arc::new(command);
            for connection in &*self.connections {
                answers.push(send(connection.clone(), Arc::clone(&command)));
            }
            let mut successes = 0;
            while successes < quorum {
                let answer = answers.next().await.ok_or("the floor missed a quorum")?;
                // A late reply to the `SET` must not count as a successful release.
                successes += usize::from(answer.is_ok_and(|answer| answer == success));
            }
        }
        if !answers.is_empty() {
            tokio::spawn(async move { while answers.next().await.is_some() {} });
        }
        Ok(())
    }
}

async fn send(
    mut connection: MultiplexedConnection,
    command: Arc<Cmd>,
) -> redis::RedisResult<Value> {
    connection.send_packed_command(&command).await
}

/// Creates a redis-rs client with Nagle's algorithm disabled, as in this library. redis-rs leaves
/// it enabled by default.
fn client(url: &str) -> Result<Client, Error> {
    let info = url.into_connection_info()?;
    let settings = TcpSettings::default().set_nodelay(true);
    Ok(Client::open(info.set_tcp_settings(settings))?)
}

/// Returns a random token about as long as this library's tokens, which include an owner label.
fn token() -> Result<String, Error> {
    let mut bytes = [0; 16];
    SysRng.try_fill_bytes(&mut bytes)?;
    let number = u128::from_ne_bytes(bytes);
    Ok(format!("localhost:12345:{number:032x}"))
}
