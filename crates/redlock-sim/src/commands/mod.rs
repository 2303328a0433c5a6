//! The command table and dispatcher: the commands that the library and its scripts send, and the
//! checks that precede their execution.

mod hashes;
mod keys;
mod server;
mod sorted_sets;
mod strings;

use crate::errors::{OUT_OF_MEMORY, READ_ONLY, error, no_permission, not_simulated};
use crate::scripts;
use crate::state::{Call, State};
use redlock_resp::Reply;

/// An entry of the command table.
struct Command {
    name: &'static str,
    /// The minimum number of arguments, including the command's name.
    min_arguments: usize,
    effect: Effect,
    run: fn(&mut State, &Call<'_>) -> Reply,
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
pub(crate) enum Sender {
    Client,
    /// The command comes from a script. After the script's first write (`has_written`), the memory
    /// limit is ignored, because Redis does not abort a script halfway.
    Script {
        has_written: bool,
    },
}

const fn command(
    name: &'static str,
    min_arguments: usize,
    effect: Effect,
    run: fn(&mut State, &Call<'_>) -> Reply,
) -> Command {
    Command {
        name,
        min_arguments,
        effect,
        run,
    }
}

use Effect::{Adds, NotInScripts, Reads, Removes};

static COMMANDS: [Command; 30] = [
    command("config", 3, NotInScripts, server::config),
    command("eval", 3, NotInScripts, scripts::eval),
    command("evalsha", 3, NotInScripts, scripts::evalsha),
    command("hello", 2, NotInScripts, server::hello),
    command("script", 3, NotInScripts, scripts::load),
    command("select", 2, NotInScripts, server::select),
    command("subscribe", 2, NotInScripts, server::subscribe),
    command("unsubscribe", 2, NotInScripts, server::unsubscribe),
    command("exists", 2, Reads, keys::exists),
    command("get", 2, Reads, strings::get),
    command("hgetall", 2, Reads, hashes::hgetall),
    command("hmget", 3, Reads, hashes::hmget),
    command("info", 1, Reads, server::info),
    command("mget", 2, Reads, strings::mget),
    command("ping", 2, Reads, server::ping),
    command("pttl", 2, Reads, keys::pttl),
    command("publish", 3, Reads, server::publish),
    command("scan", 2, Reads, keys::scan),
    command("time", 1, Reads, server::time),
    command("zrangebyscore", 4, Reads, sorted_sets::zrangebyscore),
    command("zrevrange", 4, Reads, sorted_sets::zrevrange),
    command("zscore", 3, Reads, sorted_sets::zscore),
    command("del", 2, Removes, keys::del),
    command("hdel", 3, Removes, hashes::hdel),
    command("pexpire", 3, Removes, keys::pexpire),
    command("zrem", 3, Removes, sorted_sets::zrem),
    command(
        "zremrangebyscore",
        4,
        Removes,
        sorted_sets::zremrangebyscore,
    ),
    command("hset", 4, Adds, hashes::hset),
    command("set", 3, Adds, strings::set),
    command("zadd", 4, Adds, sorted_sets::zadd),
];

fn find(name: &str) -> Option<&'static Command> {
    COMMANDS.iter().find(|command| command.name == name)
}

/// Whether the command called `name` may modify keys.
pub(crate) fn writes(name: &str) -> bool {
    find(name).is_some_and(|command| matches!(command.effect, Removes | Adds))
}

/// Executes a command, or returns the error with which a server would refuse it.
pub(crate) fn run(state: &mut State, call: &Call<'_>, sender: Sender) -> Reply {
    let name = call.lowercase_argument(0);
    let Some(command) = find(&name) else {
        return not_simulated(&name);
    };
    if call.arguments.len() < command.min_arguments {
        return error(format!(
            "ERR wrong number of arguments for '{name}' command"
        ));
    }
    if command.effect == NotInScripts && sender != Sender::Client {
        return error("ERR This Redis command is not allowed from script");
    }
    if state.forbids(call.caller, &name) {
        return no_permission(&name, sender);
    }
    if state.replication.is_replica {
        // A replica does not enforce the memory limit; only its master does.
        if writes(&name) {
            return error(READ_ONLY);
        }
    } else if state.is_full && needs_memory(command, state, sender) {
        return error(OUT_OF_MEMORY);
    }
    (command.run)(state, call)
}

fn needs_memory(command: &Command, state: &State, sender: Sender) -> bool {
    let has_written = matches!(sender, Sender::Script { has_written: true });
    // Since Redis 8.6, `SUBSCRIBE` is refused while memory is full.
    let is_subscription = command.name == "subscribe" && state.settings.version.is_8_6();
    is_subscription || command.effect == Adds && !has_written
}
