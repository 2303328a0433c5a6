//! The connection and server commands that clients send during their handshake and as health
//! checks: `HELLO`, `AUTH`, `PING`, `CLIENT`, `INFO` and others.

use crate::error_replies::Refusal;
use crate::log_limit::warn_rate_limited;
use crate::session::Session;
use crate::transaction::{parse_integer, upper_keyword};
use redlock_resp::{Protocol, Reply};

/// The Redis version that this server reports, and whose commands clients may expect.
const REPORTED_REDIS_VERSION: &str = "7.2.0";

/// The channels that clients may subscribe to. StackExchange.Redis listens on the first for
/// configuration changes, and clients with key tracking listen on the second for invalidations.
/// Nothing is ever published on them.
const ALLOWED_CHANNELS: [&[u8]; 2] = [b"__Booksleeve_MasterChanged", b"__redis__:invalidate"];

/// Handles a connection or server command. Returns `None` for any other command.
pub(crate) fn handle_command(
    session: &mut Session,
    command: &str,
    arguments: &[Vec<u8>],
) -> Option<Result<Reply, Refusal>> {
    Some(match (command, arguments) {
        // In RESP2, a subscribed client gets the reply in the form of a message.
        ("PING", [] | [_])
            if session.subscription_count > 0 && session.protocol == Protocol::Resp2 =>
        {
            Ok(Reply::Array(vec![
                Reply::text("pong"),
                Reply::Bulk(arguments.first().cloned().unwrap_or_default()),
            ]))
        }
        ("PING", []) => Ok(Reply::Status("PONG".into())),
        ("PING" | "ECHO", [text]) => Ok(Reply::Bulk(text.clone())),
        ("AUTH", [password]) => authenticate(session, None, password).map(|()| Reply::ok()),
        ("AUTH", [user, password]) => {
            authenticate(session, Some(user), password).map(|()| Reply::ok())
        }
        ("HELLO", _) => handle_hello(session, arguments),
        ("SELECT", [database]) => {
            session.has_wrong_database = database != b"0";
            if session.has_wrong_database {
                Err(select_error(database))
            } else {
                Ok(Reply::ok())
            }
        }
        ("CLIENT", [subcommand, rest @ ..]) => match (&*upper_keyword(subcommand), rest) {
            ("ID", []) => Ok(Reply::Int(session.client.connection_id.cast_signed())),
            ("GETNAME", []) if session.name.is_empty() => Ok(Reply::Nil),
            ("GETNAME", []) => Ok(Reply::Bulk(session.name.clone())),
            ("SETNAME", [name]) => {
                session.name.clone_from(name);
                Ok(Reply::ok())
            }
            ("SETINFO" | "NO-EVICT" | "NO-TOUCH", _) => Ok(Reply::ok()),
            ("TRACKING", [state, options @ ..]) if tracks_nothing(state, options) => {
                Ok(Reply::ok())
            }
            (other, _) => Err(Refusal::unknown_subcommand(command, other)),
        },
        ("SCRIPT", _) => session.client.handle_script_command(arguments),
        ("INFO", _) => Ok(Reply::text(&info_text())),
        ("CONFIG", [subcommand, names @ ..]) if upper_keyword(subcommand) == "GET" => {
            Ok(config_get(names))
        }
        // Some tools request the list of commands, but they also work if the list is empty.
        ("COMMAND", [count]) if upper_keyword(count) == "COUNT" => Ok(Reply::Int(0)),
        ("COMMAND", _) => Ok(Reply::Array(Vec::new())),
        ("ROLE", []) => Ok(Reply::Array(vec![
            Reply::text("master"),
            Reply::Int(0),
            Reply::Array(Vec::new()),
        ])),
        ("CLUSTER", _) => Err(Refusal::redis_error(
            "ERR This instance has cluster support disabled",
        )),
        // Refuse the subscription: this server publishes nothing, so a client that waits for a
        // message about a lock would wait forever.
        ("SUBSCRIBE" | "PSUBSCRIBE", [channel]) if !ALLOWED_CHANNELS.contains(&&channel[..]) => {
            Err(refuse_blocking_wait())
        }
        // Close the connection: phpredis leaves this error unread, and would mistake it for the
        // reply to its next command.
        ("SCAN" | "HSCAN" | "SSCAN" | "ZSCAN", _) => {
            session.is_closing = true;
            Err(Refusal::unknown_command(command))
        }
        ("BLPOP" | "BRPOP", _) => Err(refuse_blocking_wait()),
        ("SUBSCRIBE" | "UNSUBSCRIBE" | "PSUBSCRIBE" | "PUNSUBSCRIBE", [channel]) => {
            let change = if command.contains("UNSUB") { -1 } else { 1 };
            session.subscription_count = (session.subscription_count + change).max(0);
            let kind = Reply::text(&command.to_lowercase());
            Ok(Reply::Push(vec![
                kind,
                Reply::Bulk(channel.clone()),
                Reply::Int(session.subscription_count),
            ]))
        }
        ("RESET", []) => {
            session.reset();
            Ok(Reply::Status("RESET".into()))
        }
        ("QUIT", _) => {
            session.is_closing = true;
            Ok(Reply::ok())
        }
        _ => return None,
    })
}

/// Whether the arguments of `CLIENT TRACKING` select `OFF`, or `OPTIN`, which needs the unsupported
/// `CLIENT CACHING`. In other modes a client would cache its reads forever, because this server
/// sends no invalidations.
fn tracks_nothing(state: &[u8], options: &[Vec<u8>]) -> bool {
    let has = |keyword| options.iter().any(|it| upper_keyword(it) == keyword);
    // Only `BCAST` permits a prefix, which may be any word.
    upper_keyword(state) == "OFF" || has("OPTIN") && !has("BCAST")
}

/// The refusal of a command that waits for a notification. Clients of this server must poll.
fn refuse_blocking_wait() -> Refusal {
    Refusal::UnsupportedOnQuorum(
        "the proxy sends no notifications: poll for the lock instead".to_owned(),
    )
}

/// Checks a client's password. If the server has no password, the user `default` may send any. As in
/// Redis, a wrong password does not undo an earlier login.
fn authenticate(
    session: &mut Session,
    user: Option<&[u8]>,
    password: &[u8],
) -> Result<(), Refusal> {
    let expected = session.client.server.options.password.as_deref();
    let Some(expected) = expected else {
        return match user {
            Some(b"default") => Ok(()),
            Some(_) => Err(wrong_password_error()),
            None => Err(Refusal::Redis(
                "ERR AUTH <password> called without any password configured for the default user. Are you sure your \
                 configuration is correct?"
                    .to_owned(),
            )),
        };
    };
    // Compare in constant time, so that timing reveals nothing about the password but its length.
    let differ = expected
        .bytes()
        .zip(password)
        .fold(0, |differ, (a, b)| differ | (a ^ b));
    if expected.len() == password.len() && differ == 0 {
        session.is_authenticated = true;
        return Ok(());
    }
    warn_rate_limited(
        "wrong password",
        format_args!("refused {}: wrong password", session.address),
    );
    Err(wrong_password_error())
}

fn wrong_password_error() -> Refusal {
    Refusal::redis_error("WRONGPASS invalid username-password pair or user is disabled.")
}

fn select_error(database: &[u8]) -> Refusal {
    parse_integer(database).err().unwrap_or_else(|| {
        Refusal::redis_error("ERR DB index is out of range: the proxy has only database 0")
    })
}

fn handle_hello(session: &mut Session, arguments: &[Vec<u8>]) -> Result<Reply, Refusal> {
    let protocol = match arguments.first().map(Vec::as_slice) {
        None => session.protocol,
        Some(b"2") => Protocol::Resp2,
        Some(b"3") => Protocol::Resp3,
        Some(_) => {
            return Err(Refusal::redis_error("NOPROTO unsupported protocol version"));
        }
    };
    let mut options = arguments.get(1..).unwrap_or_default();
    while let Some((option, rest)) = options.split_first() {
        options = match (&*upper_keyword(option), rest) {
            ("AUTH", [user, password, rest @ ..]) => {
                authenticate(session, Some(user), password)?;
                rest
            }
            ("SETNAME", [name, rest @ ..]) => {
                session.name.clone_from(name);
                rest
            }
            (other, _) => return Err(Refusal::syntax_error(&format!("{other} in HELLO"))),
        };
    }
    if !session.is_authenticated {
        return Err(Refusal::Redis("NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH \
                    <user> <pass> option can be used to authenticate the client and select the RESP protocol version at \
                    the same time"
            .to_owned()));
    }
    session.protocol = protocol;
    let version = if protocol == Protocol::Resp3 { 3 } else { 2 };
    let fields = [
        ("server", Reply::text("redis")),
        ("version", Reply::text(REPORTED_REDIS_VERSION)),
        ("proto", Reply::Int(version)),
        ("id", Reply::Int(session.client.connection_id.cast_signed())),
        ("mode", Reply::text("standalone")),
        ("role", Reply::text("master")),
        ("modules", Reply::Array(Vec::new())),
    ];
    let named = fields.map(|(name, value)| (Reply::text(name), value));
    Ok(Reply::Map(named.into()))
}

fn info_text() -> String {
    format!(
        "# Server\r\nredis_version:{REPORTED_REDIS_VERSION}\r\nredis_mode:standalone\r\nredlock_version:{}\r\n\r\n\
         # Persistence\r\nloading:0\r\n\r\n# Replication\r\nrole:master\r\nconnected_slaves:0\r\n",
        env!("CARGO_PKG_VERSION")
    )
}

/// Replies to `CONFIG GET` for the settings that clients query. The values are those of a server
/// that never closes idle connections.
fn config_get(names: &[Vec<u8>]) -> Reply {
    let known = [
        ("timeout", "0"),
        ("databases", "1"),
        ("replica-read-only", "yes"),
        ("slave-read-only", "yes"),
    ];
    let asked = |(name, _): &(&str, &str)| {
        names
            .iter()
            .any(|asked| asked.eq_ignore_ascii_case(name.as_bytes()))
    };
    Reply::Map(
        known
            .into_iter()
            .filter(asked)
            .map(|(name, value)| (Reply::text(name), Reply::text(value)))
            .collect(),
    )
}
