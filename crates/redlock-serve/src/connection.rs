//! The IO loop of one client connection: reads requests, and writes the replies in request order.
//! Each command starts at once, unless an earlier command of the connection is still running on the
//! same lock.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::{BoxFuture, FutureExt as _};
use futures::stream::FuturesOrdered;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::{oneshot, watch};

use crate::commands::Client;
use crate::log_limit::warn_rate_limited;
use crate::requests::{REQUEST_BYTES_MAX, next_request};
use crate::session::{Session, StartedCommand};
use redlock_resp::{Protocol, Reply};

/// The maximum number of concurrent commands on one connection. At this limit, the server stops
/// reading from the socket.
const RUNNING_MAX: usize = 64;

/// Timeout for the TLS handshake, and likewise for authentication.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout for shutting down the stream, which with TLS sends a closing message to the client.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Serves a connection until it closes, or until the sender of `is_stopping` is dropped.
pub(crate) async fn serve_connection(
    client: Client,
    stream: TcpStream,
    address: SocketAddr,
    is_stopping: watch::Receiver<()>,
) {
    let _ = stream.set_nodelay(true);
    let Some(tls) = client.server.options.tls.clone() else {
        return run_session(Session::new(client, address), stream, is_stopping).await;
    };
    match tokio::time::timeout(HANDSHAKE_TIMEOUT, tls.accept(stream)).await {
        Ok(Ok(stream)) => run_session(Session::new(client, address), stream, is_stopping).await,
        Ok(Err(error)) => warn_rate_limited("TLS", format_args!("refused {address}: TLS: {error}")),
        Err(_) => {
            warn_rate_limited(
                "no TLS",
                format_args!("refused {address}: no TLS handshake within {HANDSHAKE_TIMEOUT:?}"),
            );
        }
    }
}

async fn run_session(
    mut session: Session,
    stream: impl AsyncRead + AsyncWrite,
    mut is_stopping: watch::Receiver<()>,
) {
    let (mut reader, mut writer) = tokio::io::split(stream);
    let mut input = Vec::new();
    let mut output = Vec::new();
    let mut running = RunningCommands::default();
    let mut is_flushed = true;
    // Set when the client has stopped sending, or the server has stopped reading. Commands that
    // have started still get their replies.
    let mut is_input_closed = false;
    let mut auth_timeout = pin!(tokio::time::sleep(HANDSHAKE_TIMEOUT));
    loop {
        start_buffered_requests(&mut session, &mut input, &mut running);
        is_input_closed |= session.is_closing;
        if is_input_closed && running.replies.is_empty() && output.is_empty() && is_flushed {
            break;
        }
        let has_room = running.replies.len() < RUNNING_MAX && output.len() < REQUEST_BYTES_MAX;
        // No `select!` branch may await in its body. This loop also polls the connection's running
        // commands, so they would stall, and so would other connections that wait for them.
        tokio::select! {
            biased;
            Some(reply) = running.replies.next() => {
                output.extend(reply);
                // All replies that are ready go out in one write.
                while let Some(Some(reply)) = running.replies.next().now_or_never() {
                    output.extend(reply);
                }
            }
            sent = write_or_flush(&mut writer, &output), if !output.is_empty() || !is_flushed => match sent {
                Ok(sent) => {
                    is_flushed = output.is_empty();
                    output.drain(..sent);
                }
                Err(_) => break,
            },
            read = reader.read_buf(&mut input), if has_room && !is_input_closed => match read {
                Ok(0) => is_input_closed = true,
                Ok(_) => {}
                Err(_) => break,
            },
            _ = is_stopping.changed(), if !session.is_closing => session.is_closing = true,
            () = &mut auth_timeout, if !session.is_authenticated => {
                let address = session.address;
                warn_rate_limited("no password", format_args!("closed {address}: no password within {HANDSHAKE_TIMEOUT:?}"));
                break;
            }
        }
    }
    // A command that has started runs to completion, even if its client has disconnected.
    let ended = async { while running.replies.next().await.is_some() {} };
    let closed = tokio::time::timeout(CLOSE_TIMEOUT, writer.shutdown());
    let _ = futures::future::join(ended, closed).await;
}

/// Writes a prefix of `output`, and returns the number of bytes written. If `output` is empty,
/// flushes the writer instead, so that TLS keeps nothing buffered. Cancel safe.
async fn write_or_flush(
    writer: &mut (impl AsyncWrite + Unpin),
    output: &[u8],
) -> io::Result<usize> {
    if output.is_empty() {
        return writer.flush().await.map(|()| 0);
    }
    match writer.write(output).await {
        Ok(0) => Err(io::ErrorKind::WriteZero.into()),
        sent => sent,
    }
}

/// Starts the complete requests in `input`, up to the connection's limit, and removes them from the
/// buffer.
fn start_buffered_requests(
    session: &mut Session,
    input: &mut Vec<u8>,
    running: &mut RunningCommands,
) {
    let mut rest = &input[..];
    while !session.is_closing && running.replies.len() < RUNNING_MAX {
        match next_request(&mut rest) {
            Ok(Some(request)) if request.is_empty() => {}
            Ok(Some(request)) => {
                let begun = session.start_command(request);
                running.push(session.protocol, begun);
            }
            Ok(None) => break,
            Err(error) => {
                warn_rate_limited(
                    "protocol",
                    format_args!("closed {}: {error}", session.address),
                );
                let reply = Reply::Error(format!("ERR Protocol error: {error}"));
                running.push(session.protocol, StartedCommand::with_ready_reply(reply));
                session.is_closing = true;
            }
        }
    }
    let begun = input.len() - rest.len();
    input.drain(..begun);
}

/// The running commands of a connection, in order of arrival.
#[derive(Default)]
struct RunningCommands {
    /// The pending replies. Each is encoded in the protocol that was in effect for its command.
    replies: FuturesOrdered<BoxFuture<'static, Vec<u8>>>,
    /// For each lock name, a receiver that completes when the latest command on that lock has
    /// finished.
    last_by_lock: HashMap<Vec<u8>, oneshot::Receiver<()>>,
}

impl RunningCommands {
    fn push(&mut self, protocol: Protocol, begun: StartedCommand) {
        let StartedCommand {
            lock_names: mut names,
            reply,
        } = begun;
        names.sort_unstable();
        names.dedup();
        if self.last_by_lock.len() > 2 * RUNNING_MAX {
            let is_open = |end: &mut oneshot::Receiver<()>| {
                end.try_recv() == Err(oneshot::error::TryRecvError::Empty)
            };
            self.last_by_lock.retain(|_, end| is_open(end));
        }
        let mut earlier = Vec::new();
        let mut ends = Vec::new();
        for name in names {
            let (end, ended) = oneshot::channel::<()>();
            earlier.extend(self.last_by_lock.insert(name, ended));
            ends.push(end);
        }
        let answer = async move {
            for ended in earlier {
                // Wait for the earlier command on this lock, which drops the sender when it
                // finishes.
                let _ = ended.await;
            }
            let mut bytes = Vec::new();
            reply.await.write(protocol, &mut bytes);
            drop(ends);
            bytes
        };
        self.replies.push_back(answer.boxed());
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    /// Otherwise a command that waits for the nodes would block all others on a shared connection.
    #[tokio::test]
    async fn a_command_waits_only_for_earlier_ones_about_its_lock() {
        let mut running = RunningCommands::default();
        let ran = Arc::<AtomicUsize>::default();
        let (end, ended) = oneshot::channel::<()>();
        let first = async { ended.await.map_or(Reply::Nil, |()| Reply::ok()) };
        running.push(Protocol::Resp2, begun(&["a"], first));
        for (number, names) in [
            (1, &["b", "b"][..]),
            (10, &["b", "a"]),
            (100, &["c"]),
            (1000, &["b"]),
        ] {
            let ran = Arc::clone(&ran);
            let reply = async move {
                ran.fetch_add(number, Ordering::Relaxed);
                Reply::Nil
            };
            running.push(Protocol::Resp2, begun(names, reply));
        }
        assert!(running.replies.next().now_or_never().is_none());
        assert_eq!(ran.load(Ordering::Relaxed), 101);
        end.send(()).unwrap();
        assert_eq!(running.replies.next().await.unwrap(), b"+OK\r\n");
        let rest = running.replies.count().await;
        assert_eq!((rest, ran.load(Ordering::Relaxed)), (4, 1111));
    }

    fn begun(
        names: &[&str],
        reply: impl Future<Output = Reply> + Send + 'static,
    ) -> StartedCommand {
        StartedCommand {
            lock_names: names.iter().map(|name| name.as_bytes().to_vec()).collect(),
            reply: reply.boxed(),
        }
    }
}
