//! The login, and other requests on a connection that is not yet multiplexed.
//!
//! A server that does not know `AUTH` or `HELLO` echoes the arguments in its error, including the
//! password. A login failure therefore quotes only phrases from a fixed list.

use std::borrow::Borrow;
use std::future::poll_fn;
use std::sync::{Arc, LazyLock};

use futures::future::BoxFuture;
use redis::{Cmd, ProtocolVersion, RedisError, RedisResult, Value};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};

use crate::error::NodeFailure;
use crate::node::connection::{self, CLUSTER_MODE, Info, ReadBuffer, classify_errors};
use crate::types::Login;

/// An async function that supplies the current value of something that may change, such as
/// credentials.
pub(crate) type AsyncSupplier<T> =
    Arc<dyn Fn() -> BoxFuture<'static, Result<T, NodeFailure>> + Send + Sync>;

/// Phrases from login errors that are safe to quote, because they contain no arguments.
const QUOTABLE_ERRORS: [&str; 6] = [
    "invalid username-password pair or user is disabled",
    "unknown command",
    "without any password configured",
    "no password is set",
    "HELLO must be called with the client already authenticated",
    "max number of clients",
];

/// Sends a command on an exclusively owned stream, and awaits its reply.
pub(crate) async fn send_request(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    command: &Cmd,
) -> RedisResult<Value> {
    // Read the reply even if the write fails: a server that refuses us sends the reason and closes
    // at once, possibly before our first bytes arrive.
    let _ = stream.write_all(&command.get_packed_command()).await;
    let _ = stream.flush().await;
    let mut inbound = ReadBuffer::default();
    loop {
        poll_fn(|cx| inbound.poll_fill(cx, stream)).await?;
        if let Some(reply) = inbound.next_reply()? {
            return reply.extract_error();
        }
    }
}

/// Logs in, with `HELLO` for RESP3, and selects the database. Returns whether the server is a
/// cluster member.
pub(crate) async fn log_in(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    protocol: ProtocolVersion,
    login: &Login,
    db: i64,
) -> Result<bool, NodeFailure> {
    let mode = if protocol.supports_resp3() {
        send_hello(stream, login).await?
    } else {
        send_auth(stream, login).await?;
        None
    };
    if db != 0 {
        let selected = send_request(stream, redis::cmd("SELECT").arg(db)).await;
        selected.map_err(classify_errors::from_connect_error)?;
    }
    if let Some(mode) = mode {
        return Ok(mode == CLUSTER_MODE);
    }
    let info = send_request(stream, redis::cmd("INFO").arg("server")).await;
    let info: String =
        connection::parse("INFO", &info.map_err(classify_errors::from_connect_error)?)?;
    Ok(Info::new(&info).mode() == Some(CLUSTER_MODE))
}

/// Logs in with `HELLO 3`, and names the connection for `CLIENT LIST`. Returns the server's mode,
/// if the reply includes it.
async fn send_hello(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    login: &Login,
) -> Result<Option<String>, NodeFailure> {
    let mut hello = redis::cmd("HELLO");
    hello.arg(3);
    if let Some(password) = &login.password {
        hello
            .arg("AUTH")
            .arg(login.username.as_deref().unwrap_or("default"))
            .arg(password.reveal());
    }
    // Name the connection within `HELLO`, because a separate `CLIENT SETNAME` would need its own
    // ACL permission.
    let reply = send_request(stream, hello.arg("SETNAME").arg(client_name())).await;
    let reply = reply.map_err(|error| name_line_break(login_failure(error), login))?;
    // Kvrocks with `resp3-enabled no` accepts the command, but goes on in RESP2, which has no maps.
    if matches!(reply, Value::Array(_)) {
        return Err(classify_errors::refused("the server does not speak RESP3"));
    }
    let mut fields = reply.as_map_iter().into_iter().flatten();
    let mode = fields.find(|(name, _)| matches!(name, Value::BulkString(name) if name == b"mode"));
    Ok(mode.and_then(|(_, mode)| redis::from_redis_value_ref(mode).ok()))
}

/// The prefix of our connection names in `CLIENT LIST`.
pub(crate) const CLIENT_NAME_PREFIX: &str = "redlock-quorum:";

/// Returns the connection name `redlock-quorum:PROGRAM:PID`. Characters that servers reject in a
/// name are replaced by `_`.
fn client_name() -> String {
    static PROGRAM: LazyLock<String> = LazyLock::new(|| {
        let program = std::env::current_exe().unwrap_or_default();
        let program = program.file_stem().unwrap_or_default().to_string_lossy();
        program.replace(|c: char| !c.is_ascii_graphic(), "_")
    });
    format!("{CLIENT_NAME_PREFIX}{}:{}", *PROGRAM, std::process::id())
}

/// Logs in with `AUTH`, if there is a password.
pub(crate) async fn send_auth(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    login: &Login,
) -> Result<(), NodeFailure> {
    let Some(password) = &login.password else {
        return Ok(());
    };
    let mut auth = redis::cmd("AUTH");
    auth.arg(login.username.as_deref()).arg(password.reveal());
    let mut reply = send_request(stream, &auth).await;
    if let Err(error) = &reply
        && error.to_string().contains("wrong number of arguments")
    {
        // Servers without ACL users accept only a password.
        reply = send_request(stream, redis::cmd("AUTH").arg(password.reveal())).await;
    }
    let failure = match reply.map_err(login_failure) {
        Ok(_) => return Ok(()),
        Err(NodeFailure::Refused { detail }) => NodeFailure::Authentication { detail },
        Err(failure) => failure,
    };
    Err(name_line_break(failure, login))
}

/// Adds the likely cause to the refusal of a password that has a line break. Such a password is
/// valid in Redis, so it is neither trimmed nor rejected beforehand.
fn name_line_break(mut failure: NodeFailure, login: &Login) -> NodeFailure {
    if let NodeFailure::Authentication { detail } = &mut failure
        && let Some(password) = &login.password
        && password.reveal().contains('\n')
    {
        detail.push_str(" (the password contains a line break; look for a blank line in its file)");
    }
    failure
}

/// Translates a login error without quoting anything that could contain the password.
pub(crate) fn login_failure(error: impl Borrow<RedisError>) -> NodeFailure {
    let error = error.borrow();
    let Some(code) = error.code() else {
        return classify_errors::from_first_command_error(error);
    };
    let message = error.detail().unwrap_or_default();
    let known = QUOTABLE_ERRORS
        .iter()
        .find(|words| message.contains(**words));
    classify_errors::from_error_reply(code, known.unwrap_or(&"it refuses the login"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Tests of the servers' replies to a login, and of the resulting errors.
    #[test]
    fn no_error_of_a_login_repeats_a_password() {
        let table = [
            // Redis 7 and Redis 5.
            (
                "ERR unknown command 'AUTH', with args beginning with: 'locks' 'hunter2' ",
                "refused: unknown command",
            ),
            (
                "ERR unknown command `AUTH`, with args beginning with: `locks`, `h`, ",
                "refused: unknown command",
            ),
            ("ERR no user locks:hunter2", "refused: it refuses the login"),
            ("DENIED \"hunter2\"", "refused: it refuses the login"),
            (
                "WRONGPASS invalid username-password pair or user is disabled.",
                "authentication failed: invalid username-password pair or user is disabled; check the user \
                 and password of this node",
            ),
            (
                "ERR max number of clients reached",
                "it has too many clients; raise `maxclients`, or see who keeps so many connections open",
            ),
        ];
        for (said, expected) in table {
            let reply = redis::parse_redis_value(format!("-{said}\r\n").as_bytes()).unwrap();
            assert_eq!(
                login_failure(reply.extract_error().unwrap_err()).to_string(),
                expected,
                "{said}"
            );
        }
    }

    /// The bug: the client subscribed on such a connection, and mistook the messages for replies.
    #[tokio::test]
    async fn a_resp3_login_fails_if_the_server_answers_hello_in_resp2() {
        let (mut ours, mut server) = tokio::io::duplex(1024);
        let reply = b"*2\r\n$4\r\nmode\r\n$10\r\nstandalone\r\n";
        server.write_all(reply).await.unwrap();
        let failure = send_hello(&mut ours, &Login::new("secret"))
            .await
            .unwrap_err();
        assert_eq!(
            failure.to_string(),
            "refused: the server does not speak RESP3"
        );
    }
}
