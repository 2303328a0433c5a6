//! Error classification: translates redis-rs errors, IO errors and a server's error messages into
//! [`NodeFailure`].

use std::borrow::Borrow;
use std::fmt::Display;
use std::io;
use std::time::Duration;

use redis::{ErrorKind, RedisError, Value};
use rustix::io::Errno;

use crate::error::{FailureCause, NodeFailure, TlsCause};

/// Maximum number of characters of a server's message that a failure quotes.
const DETAIL_CHARS_MAX: usize = 200;

/// The failure text for a server in protected mode, which has no password and so refuses remote
/// clients.
const PROTECTED_MODE_DETAIL: &str = "the server is in protected mode, and accepts only local connections, because its default \
     user has no password; set a password, or set `protected-mode no` if you trust the network";
/// The failure text for a server that lacks the selected database. Clusters and many managed
/// services have only database 0.
const ONE_DATABASE_DETAIL: &str = "the server has no such database; it may have only database 0; \
     remove the number from the URL only if no client has used it yet, because a lock could get \
     two holders; see docs/change-nodes.md, \"Move locks\"";

/// The first two bytes of the TLS records that a server may send first: an alert or a handshake.
const TLS_RECORD_PREFIXES: [[u8; 2]; 2] = [[0x15, 3], [0x16, 3]];

pub(crate) fn refused(detail: impl Display) -> NodeFailure {
    NodeFailure::Refused {
        detail: detail.to_string(),
    }
}

pub(crate) fn unexpected(detail: impl Display) -> NodeFailure {
    NodeFailure::Unexpected {
        detail: detail.to_string(),
    }
}

pub(crate) fn unreachable(detail: impl Display) -> NodeFailure {
    NodeFailure::Unreachable {
        detail: detail.to_string(),
    }
}

/// Translates the error of a command on an established connection.
pub(crate) fn from_command_error(error: impl Borrow<RedisError>) -> NodeFailure {
    let error = error.borrow();
    from_server_error(error).unwrap_or_else(|| NodeFailure::ConnectionLost {
        detail: sanitize_detail(error),
    })
}

/// Translates an error that occurred while connecting.
pub(crate) fn from_connect_error(error: impl Borrow<RedisError>) -> NodeFailure {
    let error = error.borrow();
    from_server_error(error).unwrap_or_else(|| unreachable(sanitize_detail(error)))
}

/// Like [`from_connect_error`], but for the first command on a connection. A dropped connection
/// gets its own cause, because an OS error such as "broken pipe" would make users suspect their
/// firewall.
pub(crate) fn from_first_command_error(error: impl Borrow<RedisError>) -> NodeFailure {
    if error.borrow().is_connection_dropped() {
        return unreachable(FailureCause::ClosedAtOnce);
    }
    from_connect_error(error)
}

/// Translates an error that occurred while opening the socket.
pub(crate) fn from_socket_error(error: &io::Error) -> NodeFailure {
    if let Some(failure) = from_tls_error(error) {
        return failure;
    }
    let cause = match Errno::from_io_error(error) {
        Some(Errno::CONNREFUSED) => FailureCause::ConnectionRefused,
        Some(Errno::MFILE) => FailureCause::OpenFiles,
        Some(_) | None => return unreachable(sanitize_detail(error)),
    };
    let code = error.raw_os_error().unwrap_or_default();
    unreachable(format_args!("{cause} (os error {code})"))
}

/// Translates a TLS error; `None` for any other error.
#[cfg(feature = "tls-no-provider")]
pub(crate) fn from_tls_error(error: &io::Error) -> Option<NodeFailure> {
    let (cause, text) = super::tls_failure::cause_and_detail(error)?;
    let detail = sanitize_detail(text);
    Some(NodeFailure::Tls { cause, detail })
}

#[cfg(not(feature = "tls-no-provider"))]
pub(crate) fn from_tls_error(_: &io::Error) -> Option<NodeFailure> {
    None
}

/// Recognises a refusal in the first bytes from a server, which may send them unprompted and then
/// close. A refusal is a TLS record on a plain connection, or an error about the client limit or
/// protected mode.
pub(crate) fn from_first_bytes(bytes: &[u8]) -> Option<NodeFailure> {
    if TLS_RECORD_PREFIXES
        .iter()
        .any(|answer| bytes.starts_with(answer))
    {
        return Some(NodeFailure::Tls {
            cause: TlsCause::TlsOnly,
            detail: "the server answered a plain connection with TLS".to_owned(),
        });
    }
    let line = bytes
        .strip_prefix(b"-")?
        .split(|byte| *byte == b'\r')
        .next()?;
    let message = String::from_utf8_lossy(line);
    if is_client_limit(&message) {
        return Some(NodeFailure::TooManyClients);
    }
    // Describe protected mode in our own words. The server's message is so long that we would cut
    // off the remedy at its end.
    message
        .starts_with("DENIED ")
        .then(|| refused(PROTECTED_MODE_DETAIL))
}

pub(crate) fn from_stall(after: Duration) -> NodeFailure {
    NodeFailure::ConnectionLost {
        detail: format!("the server stopped answering for {after:?}; reconnecting"),
    }
}

pub(crate) fn unexpected_reply(command: &str, reply: &Value) -> NodeFailure {
    unexpected(sanitize_detail(format_args!(
        "{command} answered {reply:?}"
    )))
}

/// Whether a command failed because its key has another type. Kvrocks says so with
/// `ERR Invalid argument: WRONGTYPE ...`.
pub(crate) fn is_wrong_type(error: &RedisError) -> bool {
    let detail = error.detail().unwrap_or_default();
    error.code() == Some("WRONGTYPE") || detail.starts_with("Invalid argument: WRONGTYPE")
}

/// Translates an error reply or an unparsable reply. Returns `None` if the connection failed
/// instead.
fn from_server_error(error: &RedisError) -> Option<NodeFailure> {
    if let ErrorKind::UnexpectedReturnType | ErrorKind::Parse = error.kind() {
        return Some(unexpected(sanitize_detail(error)));
    }
    let text = error.to_string();
    Some(from_error_reply(
        error.code()?,
        error.detail().unwrap_or(&text),
    ))
}

/// Translates an error reply, given its code and message. The failure may quote the message.
pub(crate) fn from_error_reply(code: &str, message: &str) -> NodeFailure {
    if code == "ERR" {
        from_generic_error(message)
    } else {
        from_error_code(code, sanitize_detail(message))
    }
}

/// Translates an error by its code, which may have been extracted from a script's error.
fn from_error_code(code: &str, message: String) -> NodeFailure {
    match code {
        "NOAUTH" => NodeFailure::Authentication {
            detail: "the server requires a password, but none is configured".to_owned(),
        },
        "WRONGPASS" => NodeFailure::Authentication { detail: message },
        "NOPERM" => NodeFailure::Permission { detail: message },
        "READONLY" | "MASTERDOWN" => NodeFailure::ReadOnly { detail: message },
        "BUSY" => refused(format_args!("{}: {message}", FailureCause::Busy)),
        "MISCONF" => refused(FailureCause::DiskFails),
        "NOREPLICAS" => refused(FailureCause::TooFewReplicas),
        "OOM" => NodeFailure::OutOfMemory,
        "LOADING" => NodeFailure::Loading,
        "MOVED" | "ASK" | "TRYAGAIN" | "CLUSTERDOWN" | "CROSSSLOT" => {
            NodeFailure::Cluster { detail: message }
        }
        _ => refused(message),
    }
}

/// Translates a generic `ERR` reply, whose cause can be recognised only by its message.
fn from_generic_error(message: &str) -> NodeFailure {
    if is_client_limit(message) {
        return NodeFailure::TooManyClients;
    }
    // An ACL refusal inside a script reaches us as the script's error. Redis uses the first text up
    // to 7.0, and the second since 7.2.
    if message.contains("The user executing the script")
        || message.contains("ACL failure in script")
    {
        return NodeFailure::Permission {
            detail: sanitize_detail(message),
        };
    }
    if let Some((unknown, _arguments)) = message.split_once(", with args beginning with") {
        return refused(unknown);
    }
    // Dragonfly has no code `OOM`.
    if message.contains("Out of memory") {
        return NodeFailure::OutOfMemory;
    }
    if message.contains("SELECT is not allowed in cluster mode")
        || message.contains("DB index is out of range")
    {
        return refused(ONE_DATABASE_DETAIL);
    }
    from_error_code(
        inner_error_code(message).unwrap_or_default(),
        sanitize_detail(message),
    )
}

/// Whether an error message says that the server has reached its connection limit.
fn is_client_limit(message: &str) -> bool {
    // Match a substring: cluster members send a longer text, because their limit also counts the
    // connections between members.
    message.contains("max number of clients")
}

/// Extracts the code of a nested error. Redis 6.2 wraps a command's error in the error of its
/// script: `ERR Error running script (call to f_...): @user_script:7: @user_script: 7: -OOM command
/// not allowed ...`.
fn inner_error_code(message: &str) -> Option<&str> {
    let (_, within) = message.split_once("Error running script")?;
    let (_, inner) = within.split_once(": -")?;
    inner
        .split(' ')
        .next()
        .filter(|code| code.bytes().all(|byte| byte.is_ascii_uppercase()))
}

/// Prepares a server's text for quoting in a failure: removes control characters and truncates it.
pub(crate) fn sanitize_detail(text: impl Display) -> String {
    text.to_string()
        .chars()
        .filter(|c| !c.is_control())
        .take(DETAIL_CHARS_MAX)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Texts of real servers. The first words are how redis-rs displays an error without a code of its
    /// own.
    #[test]
    fn errors_without_a_code_are_classified_by_text() {
        let kind_of = |said: &str| from_generic_error(said).kind();
        let table = [
            ("max number of clients reached", "too many clients"),
            (
                "max number of clients + cluster connections reached",
                "too many clients",
            ),
            (
                "Error running script (call to f_ab): @user_script:1: @user_script: 1: The user executing the script \
                 can't run this command or subcommand",
                "permission missing",
            ),
            (
                "The user executing the script can't run this command or subcommand script: ab",
                "permission missing",
            ),
            (
                "ACL failure in script: User locks has no permissions to run the 'pttl' command script: ab, on \
                 @user_script:1.",
                "permission missing",
            ),
            (
                "Error running script (call to f_ab): @user_script:17: @user_script: 17: -OOM command not allowed when \
                 used memory > 'maxmemory'.",
                "out of memory",
            ),
            ("Out of memory", "out of memory"),
            (
                "Error running script (call to ab): @user_script:17: -ERR Out of memory",
                "out of memory",
            ),
            (
                "Error running script (call to f_ab): @user_script:1: @user_script: 1: -READONLY You can't write \
                 against a read only replica.",
                "read-only",
            ),
            (
                "Error running script (call to f_ab): @user_script:1: @user_script: 1: -NOREPLICAS Not enough good \
                 replicas to write.",
                "refused",
            ),
            (
                "Error running script (call to f_ab): @user_script:1: attempt to index - a nil value",
                "refused",
            ),
        ];
        for (said, kind) in table {
            assert_eq!(kind_of(said), kind, "{said}");
        }
        // The bug: the error quoted the first lines of our script, and did not mention
        // `rename-command`.
        let renamed = from_generic_error(
            "unknown command 'EVAL', with args beginning with: 'local function refuses(reply)' ",
        );
        assert_eq!(renamed.to_string(), "refused: unknown command 'EVAL'");
        assert_eq!(renamed.cause(), Some(FailureCause::UnknownCommand));
    }

    #[test]
    fn first_bytes_are_a_failure_only_for_a_connection_refusal_or_a_tls_alert() {
        let kind = |bytes: &[u8]| from_first_bytes(bytes).map(|failure| failure.kind());
        assert_eq!(
            kind(b"-ERR max number of clients reached\r\n"),
            Some("too many clients")
        );
        assert_eq!(
            kind(b"-DENIED Redis is running in protected mode because ...\r\n"),
            Some("refused")
        );
        assert_eq!(kind(&[0x15, 3, 1, 0, 2, 2, 50]), Some("TLS failed"));
        for answer in [
            &b"%7\r\n+server\r\n"[..],
            b"-ERR unknown command 'HELLO'\r\n",
            b"-NOAUTH ...\r\n",
            b"",
            b"-",
        ] {
            assert_eq!(kind(answer), None, "{answer:?}");
        }
    }
}
