//! The baseline: the simplest correct Redlock exchange, on redis-rs alone.

pub(crate) mod replay;

use std::sync::Arc;

use futures::stream::{FuturesUnordered, StreamExt as _};
use rand::TryRng as _;
use rand::rngs::SysRng;
use redis::aio::MultiplexedConnection;
use redis::io::tcp::TcpSettings;
use redis::{AsyncConnectionConfig, Client, Cmd, IntoConnectionInfo as _, Pipeline, Script, Value};

use crate::Error;
use crate::sides::TTL;

const RELEASE: &str = "if redis.pcall('GET', KEYS[1]) ~= ARGV[1] then return 0 end \
                       return redis.call('DEL', KEYS[1])";

/// A client of the baseline.
///
/// A cycle sends `SET NX PX` with a fresh token to all nodes at once and awaits a quorum of
/// successes. It then does the same with a compare-and-delete. There are no timeouts, deadlines,
/// error reasons or reconnects.
#[derive(Clone)]
pub struct Baseline {
    connections: Arc<[MultiplexedConnection]>,
    /// The hash of [`RELEASE`].
    release: Arc<str>,
}

/// What is sent to each node in one step of a cycle.
enum Request {
    Command(Cmd),
    /// Only the reply to the first command decides the vote.
    Pipeline(Pipeline),
    /// A release of this library, which looks for a waiter on only one node.
    Release {
        first_node: Box<Cmd>,
        other_nodes: Cmd,
    },
}

impl Baseline {
    /// Connects to the nodes, and loads the scripts.
    pub(crate) async fn connect(urls: &[String]) -> Result<Self, Error> {
        let release = Script::new(RELEASE);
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
            for script in [&release].into_iter().chain(replay::scripts()) {
                script.prepare_invoke().load_async(&mut connection).await?;
            }
            connections.push(connection);
        }
        Ok(Self {
            connections: connections.into(),
            release: release.get_hash().into(),
        })
    }

    pub(crate) async fn cycle(&self, name: &str) -> Result<(), Error> {
        let token = token()?;
        let set = set_if_free(name, &token);
        let mut release = Cmd::new();
        release.arg("EVALSHA").arg(&*self.release).arg(1);
        release.arg(name).arg(&token);
        self.exchange(Request::Command(set), Request::Command(release))
            .await
    }

    /// Sends the bare `SET NX` to all nodes, and returns whether the first quorum of replies denies
    /// it. A denial needs no rollback. A task awaits the other replies, as in a cycle.
    pub(crate) async fn is_refused(&self, name: &str) -> Result<bool, Error> {
        let set = Arc::new(set_if_free(name, &token()?));
        let mut replies = FuturesUnordered::new();
        for mut connection in self.connections.iter().cloned() {
            let set = Arc::clone(&set);
            replies.push(async move { connection.send_packed_command(&set).await });
        }
        for _ in 0..=self.connections.len() / 2 {
            if replies.next().await.transpose()? != Some(Value::Nil) {
                return Ok(false);
            }
        }
        tokio::spawn(async move { while replies.next().await.is_some() {} });
        Ok(true)
    }

    /// Sends `acquire` and then `release` to all nodes, and awaits a quorum for each.
    ///
    /// A spawned task awaits the replies that are still outstanding after that. Their futures
    /// cannot be dropped, because redis-rs does not send a queued command whose caller has gone. An
    /// unsent release would leave its key behind, and the baseline would seem faster than any
    /// correct exchange can be. Both steps share one set of futures, so that a late `SET` makes
    /// progress while the releases are awaited, and is always sent before its own release.
    async fn exchange(&self, acquire: Request, release: Request) -> Result<(), Error> {
        let quorum = self.connections.len() / 2 + 1;
        let mut replies = FuturesUnordered::new();
        for request in [acquire, release] {
            let request = Arc::new(request);
            for (node, connection) in self.connections.iter().enumerate() {
                replies.push(send(node, connection.clone(), Arc::clone(&request)));
            }
            let mut successes = 0;
            while successes < quorum {
                let done = replies.next().await.ok_or("the baseline missed a quorum")?;
                // A late reply to the acquire must not count as a successful release.
                successes += usize::from(done.is_some_and(|done| Arc::ptr_eq(&done, &request)));
            }
        }
        if !replies.is_empty() {
            tokio::spawn(async move { while replies.next().await.is_some() {} });
        }
        Ok(())
    }
}

fn set_if_free(name: &str, token: &str) -> Cmd {
    let mut set = Cmd::new();
    set.arg("SET").arg(name).arg(token);
    set.arg("NX").arg("PX").arg(TTL.as_secs() * 1000);
    set
}

/// Sends `request` to one node, and returns the request if it has succeeded.
async fn send(
    node: usize,
    mut connection: MultiplexedConnection,
    request: Arc<Request>,
) -> Option<Arc<Request>> {
    let reply = match &*request {
        Request::Command(command) => connection.send_packed_command(command).await.ok()?,
        Request::Pipeline(pipeline) => {
            // Boxed, so that the future of a plain command is no larger for this branch.
            let replies = connection.send_packed_commands(pipeline, 0, pipeline.len());
            Box::pin(replies).await.ok()?.swap_remove(0)
        }
        Request::Release {
            first_node,
            other_nodes,
        } => {
            let command = if node == 0 { first_node } else { other_nodes };
            connection.send_packed_command(command).await.ok()?
        }
    };
    matches!(reply, Value::Okay | Value::Int(1)).then_some(request)
}

/// Creates a redis-rs client with Nagle's algorithm disabled, as in this library. redis-rs leaves
/// it enabled by default.
pub(crate) fn client(url: &str) -> Result<Client, Error> {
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
