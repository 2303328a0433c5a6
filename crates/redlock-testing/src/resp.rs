//! A minimal blocking Redis client that sends one command per connection. It lets a test examine a
//! server without the library under test.

use std::io::{self, BufReader, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use super::error::ClusterError;
use super::wait::now;

/// A server's reply. Bytes that are not valid UTF-8 are replaced by U+FFFD.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Reply {
    /// The null reply, for example for a missing key or a condition that did not hold.
    Nil,
    /// An integer.
    Int(i64),
    /// A status such as `OK` or `PONG`.
    Simple(String),
    /// A bulk string, usually the value of a key.
    Bulk(String),
    /// An array of replies.
    Array(Vec<Reply>),
    /// An error reply, beginning with its code: `WRONGTYPE Operation against a key …`.
    Error(String),
}

impl Reply {
    /// The text of a status or string reply; `None` for all others.
    pub fn text(&self) -> Option<&str> {
        if let Self::Simple(text) | Self::Bulk(text) = self {
            Some(text)
        } else {
            None
        }
    }

    /// The number of an integer reply; `None` for all others, also for a string of digits.
    pub fn int(&self) -> Option<i64> {
        if let Self::Int(number) = self {
            Some(*number)
        } else {
            None
        }
    }

    /// Converts a decoded reply. This is not a `From` impl, because that would expose a type of
    /// `redlock-resp` in the public API.
    fn from_wire(reply: redlock_resp::Reply) -> Self {
        use redlock_resp::Reply as Wire;
        match reply {
            Wire::Nil | Wire::NilArray => Self::Nil,
            Wire::Int(number) => Self::Int(number),
            Wire::Status(text) => Self::Simple(text),
            Wire::Error(text) => Self::Error(text),
            Wire::Bulk(bytes) => Self::Bulk(String::from_utf8_lossy_owned(bytes)),
            Wire::Double(text) | Wire::Verbatim(text) => Self::Bulk(text),
            Wire::Array(_) | Wire::Push(_) | Wire::Several(_) | Wire::Map(_) | Wire::Pairs(_) => {
                let items = reply.items().into_iter().cloned();
                Self::Array(items.map(Self::from_wire).collect())
            }
        }
    }
}

/// Sends one command like [`connect_and_call`], and maps an IO error to the [`ClusterError`] for
/// `node`.
pub(super) fn call_node(
    node: usize,
    address: SocketAddr,
    login: &[&str],
    arguments: &[&str],
    limit: Duration,
) -> Result<Reply, ClusterError> {
    connect_and_call(address, login, arguments, limit).map_err(node_error(node, address, limit))
}

/// Returns a function that maps an IO error to the [`ClusterError`] for `node`.
pub(super) fn node_error(
    node: usize,
    address: SocketAddr,
    limit: Duration,
) -> impl Fn(io::Error) -> ClusterError {
    let port = address.port();
    move |source| {
        if source.kind() == io::ErrorKind::TimedOut {
            ClusterError::NoAnswer { node, port, limit }
        } else if source.kind() == io::ErrorKind::InvalidData {
            ClusterError::BadReply { node, port, source }
        } else {
            ClusterError::Unreachable { node, port, source }
        }
    }
}

/// Connects, authenticates, sends one command and reads its reply. No single wait is longer than
/// `limit`. `login` holds the arguments of `AUTH`: none, a password, or a user and a password.
///
/// # Errors
///
/// `TimedOut` after `limit`; `InvalidData` if the reply is malformed or exceeds a limit; otherwise
/// the connection's error.
pub(super) fn connect_and_call(
    address: SocketAddr,
    login: &[&str],
    arguments: &[&str],
    limit: Duration,
) -> io::Result<Reply> {
    let deadline = now() + limit;
    let stream = connect(address, login, limit)?;
    send_and_read_reply(&stream, arguments, deadline)
}

/// Connects and authenticates as [`connect_and_call`] does. Reads of the stream time out after
/// `limit`.
pub(super) fn connect(
    address: SocketAddr,
    login: &[&str],
    limit: Duration,
) -> io::Result<TcpStream> {
    let deadline = now() + limit;
    let stream = TcpStream::connect_timeout(&address, limit)?;
    stream.set_nodelay(true)?;
    if !login.is_empty() {
        send_and_read_reply(&stream, &[&["AUTH"], login].concat(), deadline)?;
    }
    stream.set_read_timeout(Some(limit))?;
    Ok(stream)
}

fn send_and_read_reply(
    mut stream: &TcpStream,
    arguments: &[&str],
    deadline: Instant,
) -> io::Result<Reply> {
    let left = deadline.saturating_duration_since(now());
    if left.is_zero() {
        return Err(io::ErrorKind::TimedOut.into());
    }
    stream.set_write_timeout(Some(left))?;
    stream.set_read_timeout(Some(left))?;
    let request = redlock_resp::encode(arguments);
    stream
        .write_all(&request)
        .map_err(map_would_block_to_timeout)?;
    let reply = redlock_resp::Reply::read(&mut BufReader::new(stream));
    reply
        .map(Reply::from_wire)
        .map_err(map_would_block_to_timeout)
}

/// Turns `WouldBlock` into `TimedOut`, because Unix reports a socket timeout as `WouldBlock`.
fn map_would_block_to_timeout(error: io::Error) -> io::Error {
    if error.kind() == io::ErrorKind::WouldBlock {
        io::ErrorKind::TimedOut.into()
    } else {
        error
    }
}
