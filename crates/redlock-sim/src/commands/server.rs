//! Connection, introspection and Pub/Sub commands.

use super::keys::matches_glob;
use crate::errors::{error_reply, not_simulated};
use crate::settings::Persistence;
use crate::state::{CommandCall, State};
use crate::time::WallTime;
use crate::version::Version;
use redlock_resp::{Protocol, Reply, number};

/// The default of `databases` in redis.conf.
const DATABASES: usize = 16;

/// The fields of `INFO` that Kvrocks has too.
const KVROCKS_FIELDS: [&str; 4] = [
    "uptime_in_seconds",
    "connected_clients",
    "role",
    "connected_slaves",
];

/// `HELLO`. Supports only RESP3.
pub(super) fn hello(state: &mut State, call: &CommandCall<'_>) -> Reply {
    if call.argument(1) != b"3" {
        return not_simulated("HELLO but for RESP3");
    }
    if call.lowercase_argument(2) == "auth" {
        if state.settings.refused_passwords.contains(call.argument(4)) {
            return refuse_login(state, call);
        }
        state.connection(call.caller).user = call.lowercase_argument(3);
    }
    state.connection(call.caller).protocol = Protocol::Resp3;
    let mode = (Reply::text("mode"), Reply::text("standalone"));
    Reply::Map(vec![mode])
}

pub(super) fn auth(state: &mut State, call: &CommandCall<'_>) -> Reply {
    let password = call.argument(call.arguments.len() - 1);
    if state.settings.refused_passwords.contains(password) {
        return refuse_login(state, call);
    }
    if call.arguments.len() > 2 {
        state.connection(call.caller).user = call.lowercase_argument(1);
    }
    Reply::ok()
}

/// Since Redis 7.2, a refused login gets no reply while other output is waiting for its connection.
fn refuse_login(state: &mut State, call: &CommandCall<'_>) -> Reply {
    if state.settings.version.is_at_least_7_2() && state.connection(call.caller).has_output() {
        return Reply::Several(Vec::new());
    }
    error_reply("WRONGPASS invalid username-password pair or user is disabled.")
}

pub(super) fn select(state: &mut State, call: &CommandCall<'_>) -> Reply {
    let db = number(call.argument(1)).and_then(|db| usize::try_from(db).ok());
    match db.filter(|db| *db < DATABASES) {
        Some(db) => {
            state.connection(call.caller).db = db;
            Reply::ok()
        }
        None => error_reply("ERR DB index is out of range"),
    }
}

pub(super) fn ping(_: &mut State, call: &CommandCall<'_>) -> Reply {
    Reply::Bulk(call.argument(1).to_vec())
}

pub(super) fn publish(state: &mut State, call: &CommandCall<'_>) -> Reply {
    Reply::count(state.publish(call.caller, call.argument(1), call.argument(2)))
}

pub(super) fn subscribe(state: &mut State, call: &CommandCall<'_>) -> Reply {
    let channels = &mut state.connection(call.caller).channels;
    let pushes = call.arguments[1..].iter().map(|channel| {
        channels.insert(channel.clone());
        subscription_reply("subscribe", channel, channels.len())
    });
    Reply::Several(pushes.collect())
}

pub(super) fn unsubscribe(state: &mut State, call: &CommandCall<'_>) -> Reply {
    let channels = &mut state.connection(call.caller).channels;
    let pushes = call.arguments[1..].iter().map(|channel| {
        channels.remove(channel);
        subscription_reply("unsubscribe", channel, channels.len())
    });
    Reply::Several(pushes.collect())
}

fn subscription_reply(kind: &str, channel: &[u8], count: usize) -> Reply {
    let channel = Reply::Bulk(channel.to_vec());
    Reply::Push(vec![Reply::text(kind), channel, Reply::count(count)])
}

pub(super) fn time(_: &mut State, call: &CommandCall<'_>) -> Reply {
    let WallTime(micros) = call.now;
    let parts = [micros / 1_000_000, micros % 1_000_000];
    Reply::Array(parts.map(|part| Reply::text(&part.to_string())).into())
}

pub(super) fn config(state: &mut State, call: &CommandCall<'_>) -> Reply {
    if call.lowercase_argument(1) != "get" {
        return not_simulated("CONFIG but GET");
    }
    if state.settings.version == Version::Kvrocks {
        return Reply::Map(Vec::new());
    }
    let sync = match state.settings.persistence {
        Persistence::Always => "always",
        Persistence::EverySec | Persistence::None => "everysec",
    };
    let options = [("appendfsync", sync), ("no-appendfsync-on-rewrite", "no")];
    let wanted = options
        .into_iter()
        .filter(|(name, _)| matches_glob(call.argument(2), name.as_bytes()));
    let pairs = wanted.map(|(name, value)| (Reply::text(name), Reply::text(value)));
    Reply::Map(pairs.collect())
}

/// `INFO`. Returns the fields that the library reads, regardless of the requested sections.
pub(super) fn info(state: &mut State, call: &CommandCall<'_>) -> Reply {
    let State {
        settings,
        process,
        replication,
        connections,
        is_memory_full,
        ..
    } = state;
    let version = match settings.version {
        Version::Valkey8 => {
            "redis_version:7.2.4\r\nserver_name:valkey\r\nvalkey_version:8.1.1\r\nserver_mode:standalone"
        }
        Version::Valkey92 => {
            "redis_version:7.2.4\r\nserver_name:valkey\r\nvalkey_version:9.2.0\r\nserver_mode:standalone"
        }
        Version::Redis6 => "redis_version:6.2.14\r\nredis_mode:standalone",
        Version::Redis7 => "redis_version:7.0.15\r\nredis_mode:standalone",
        Version::Redis8 => "redis_version:8.0.6\r\nredis_mode:standalone",
        Version::Redis86 => "redis_version:8.6.3\r\nredis_mode:standalone",
        Version::Kvrocks => {
            "kvrocks_version:2.14.0\r\nredis_version:4.0.0\r\nredis_mode:standalone\r\nkvrocks_mode:standalone"
        }
    };
    let is_persistent = settings.persistence != Persistence::None;
    let role = if replication.is_replica {
        "slave"
    } else {
        "master"
    };
    let offset = if replication.was_replica { "1" } else { "-1" };
    let used_memory = u64::from(*is_memory_full) * (settings.max_memory + 1);
    let fields = [
        ("run_id", process.run_id.clone()),
        (
            "uptime_in_seconds",
            call.now.seconds_since(process.started).to_string(),
        ),
        ("connected_clients", connections.len().to_string()),
        ("used_memory", used_memory.to_string()),
        ("maxmemory", settings.max_memory.to_string()),
        ("maxmemory_policy", settings.max_memory_policy.clone()),
        (
            "number_of_cached_scripts",
            process.scripts.len().to_string(),
        ),
        ("aof_enabled", u8::from(is_persistent).to_string()),
        ("aof_rewrite_in_progress", "0".to_owned()),
        ("aof_rewrite_scheduled", "0".to_owned()),
        ("aof_last_rewrite_time_sec", "-1".to_owned()),
        ("aof_last_write_status", "ok".to_owned()),
        ("evicted_keys", process.evicted_keys.to_string()),
        ("role", role.to_owned()),
        ("connected_slaves", replication.replicas.to_string()),
        ("master_replid", replication.id.clone()),
        ("second_repl_offset", offset.to_owned()),
    ];
    let mut text = format!("{version}\r\n");
    for (name, value) in fields {
        if settings.version != Version::Kvrocks || KVROCKS_FIELDS.contains(&name) {
            text.push_str(&format!("{name}:{value}\r\n"));
        }
    }
    Reply::Verbatim(text)
}
