//! The command table and dispatcher: the commands that the library and its scripts send, and the
//! checks that precede their execution.

mod hashes;
mod keys;
mod kvrocks;
mod server;
mod sorted_sets;
mod strings;

use crate::errors::{OUT_OF_MEMORY, READ_ONLY, error_reply, no_permission, not_simulated};
use crate::scripts;
use crate::state::{CommandCall, State};
use crate::version::Version;
use redlock_resp::Reply;

/// An entry of the command table.
struct Command {
    name: &'static str,
    /// The minimum number of arguments, including the command's name.
    min_arguments: usize,
    effect: Effect,
    run: fn(&mut State, &CommandCall<'_>) -> Reply,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Effect {
    Reads,
    Removes,
    /// The command may allocate memory, so it is refused when memory is full.
    Adds,
    /// The command affects the connection or the server, and is not allowed in scripts.
    NotInScripts,
}

/// Whether a command comes directly from a client or from a script.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CommandSource {
    Client,
    /// The command comes from a script. After the script's first write (`has_written`), the memory
    /// limit is ignored, because Redis does not abort a script halfway.
    Script {
        has_written: bool,
    },
}

const fn table_entry(
    name: &'static str,
    min_arguments: usize,
    effect: Effect,
    run: fn(&mut State, &CommandCall<'_>) -> Reply,
) -> Command {
    Command {
        name,
        min_arguments,
        effect,
        run,
    }
}

use Effect::{Adds, NotInScripts, Reads, Removes};

static COMMANDS: [Command; 32] = [
    table_entry("auth", 2, NotInScripts, server::auth),
    table_entry("config", 3, NotInScripts, server::config),
    table_entry("eval", 3, NotInScripts, scripts::eval),
    table_entry("evalsha", 3, NotInScripts, scripts::evalsha),
    table_entry("hello", 2, NotInScripts, server::hello),
    table_entry("script", 3, NotInScripts, scripts::script_load),
    table_entry("select", 2, NotInScripts, server::select),
    table_entry("subscribe", 2, NotInScripts, server::subscribe),
    table_entry("unsubscribe", 2, NotInScripts, server::unsubscribe),
    table_entry("exists", 2, Reads, keys::exists),
    table_entry("get", 2, Reads, strings::get),
    table_entry("getrange", 4, Reads, strings::getrange),
    table_entry("hgetall", 2, Reads, hashes::hgetall),
    table_entry("hmget", 3, Reads, hashes::hmget),
    table_entry("info", 1, Reads, server::info),
    table_entry("mget", 2, Reads, strings::mget),
    table_entry("ping", 2, Reads, server::ping),
    table_entry("pttl", 2, Reads, keys::pttl),
    table_entry("publish", 3, Reads, server::publish),
    table_entry("scan", 2, Reads, keys::scan),
    table_entry("time", 1, Reads, server::time),
    table_entry("zrangebyscore", 4, Reads, sorted_sets::zrangebyscore),
    table_entry("zrevrange", 4, Reads, sorted_sets::zrevrange),
    table_entry("zscore", 3, Reads, sorted_sets::zscore),
    table_entry("del", 2, Removes, keys::del),
    table_entry("hdel", 3, Removes, hashes::hdel),
    table_entry("pexpire", 3, Removes, keys::pexpire),
    table_entry("zrem", 3, Removes, sorted_sets::zrem),
    table_entry(
        "zremrangebyscore",
        4,
        Removes,
        sorted_sets::zremrangebyscore,
    ),
    table_entry("hset", 4, Adds, hashes::hset),
    table_entry("set", 3, Adds, strings::set),
    table_entry("zadd", 4, Adds, sorted_sets::zadd),
];

fn find_command(name: &str) -> Option<&'static Command> {
    COMMANDS.iter().find(|command| command.name == name)
}

/// Whether the command called `name` may modify keys.
pub(crate) fn is_write_command(name: &str) -> bool {
    find_command(name).is_some_and(|command| matches!(command.effect, Removes | Adds))
}

/// Whether the command called `name` is simulated.
pub(crate) fn is_known_command(name: &str) -> bool {
    find_command(name).is_some()
}

/// Executes a command, or returns the error with which a server would refuse it.
pub(crate) fn run_command(
    state: &mut State,
    call: &CommandCall<'_>,
    sender: CommandSource,
) -> Reply {
    state.commands_run += 1;
    let name = call.lowercase_argument(0);
    let Some(command) = find_command(&name) else {
        return not_simulated(&name);
    };
    if call.arguments.len() < command.min_arguments {
        return error_reply(format!(
            "ERR wrong number of arguments for '{name}' command"
        ));
    }
    if command.effect == NotInScripts && sender != CommandSource::Client {
        return error_reply("ERR This Redis command is not allowed from script");
    }
    if state.is_denied_by_acl(call.caller, &name) {
        return no_permission(&name, sender);
    }
    if state.replication.is_replica {
        // A replica refuses writes. It skips the memory check, which only a master enforces.
        if is_write_command(&name) {
            return error_reply(READ_ONLY);
        }
    } else if state.is_memory_full && needs_memory(command, state, sender) {
        return error_reply(OUT_OF_MEMORY);
    }
    if state.settings.version == Version::Kvrocks {
        return kvrocks::run(&name, command.run, state, call);
    }
    (command.run)(state, call)
}

fn needs_memory(command: &Command, state: &State, sender: CommandSource) -> bool {
    let has_written = matches!(sender, CommandSource::Script { has_written: true });
    // Since Redis 8.6, `SUBSCRIBE` is refused while memory is full.
    let is_subscription = command.name == "subscribe" && state.settings.version.is_8_6();
    let is_script_load = command.name == "script" && state.settings.version == Version::Valkey92;
    is_subscription || is_script_load || command.effect == Adds && !has_written
}
