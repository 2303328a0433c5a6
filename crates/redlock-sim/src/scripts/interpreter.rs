//! The embedded Lua interpreter.
//!
//! All servers on a thread share one interpreter, which is safe because scripts leave no state in
//! Lua. Sharing saves setting up Lua, compiling, and creating `redis.call` for each script run,
//! which would take a large part of a simulation's time.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use mlua::chunk::ChunkMode;
use mlua::{Function, Lua, LuaOptions, MultiValue, StdLib, Table, Value};
use redlock_resp::{Reply, lua as values};

use crate::commands::{self, CommandSource};
use crate::connection::ConnectionId;
use crate::errors::error_reply;
use crate::settings::Settings;
use crate::state::{CommandCall, State};
use crate::time::WallTime;
use crate::version::Version;

/// The capacity of the cache of compiled scripts. A full cache is cleared.
const SCRIPTS_MAX: usize = 64;

/// A Lua state with its cache of compiled scripts, keyed by hash.
struct Interpreter {
    lua: Lua,
    running: Rc<RefCell<ScriptContext>>,
    compiled: RefCell<BTreeMap<String, Function>>,
}

/// The context of the script that is running. Holds a placeholder between scripts.
struct ScriptContext {
    /// The calling server's state, swapped in while the script runs.
    state: State,
    caller: ConnectionId,
    now: WallTime,
    has_written: bool,
}

thread_local! {
    static INTERPRETER: Interpreter = Interpreter::new().expect("an interpreter can be set up");
}

/// Runs a script against a server's state. `words` holds `KEYS` and `ARGV`.
pub(super) fn run(
    hash: &str,
    text: &[u8],
    words: [&[Vec<u8>]; 2],
    state: &mut State,
    call: &CommandCall<'_>,
) -> Reply {
    let answer = INTERPRETER.with(|interpreter| interpreter.run(hash, text, words, state, call));
    answer.unwrap_or_else(|lua_error| {
        let message = error_text(&lua_error);
        // Redis 6.2 prefixes a command's error with the script's hash and position.
        error_reply(if state.settings.version == Version::Redis6 {
            format!("ERR Error running script (call to f_{hash}): @user_script: 1: -{message}")
        } else {
            message
        })
    })
}

impl Interpreter {
    /// Creates a Lua state with the libraries that scripts use, in which scripts cannot define
    /// global variables.
    fn new() -> mlua::Result<Self> {
        let libraries = StdLib::MATH | StdLib::STRING | StdLib::TABLE;
        let lua = Lua::new_with(libraries, LuaOptions::default())?;
        let now = WallTime::default();
        let running = Rc::new(RefCell::new(ScriptContext {
            state: State::new("", Settings::default(), now),
            caller: ConnectionId(0),
            now,
            has_written: false,
        }));
        lua.globals()
            .raw_set("redis", create_redis_table(&lua, &running)?)?;
        // Remove `math.random` to keep runs deterministic: it uses C's generator, whose state is
        // shared by the whole process.
        let guard = "
            math.random, math.randomseed = nil, nil
            setmetatable(_G, {
                __index = function(_, name)
                    error('Script attempted to access nonexistent global variable \\'' .. tostring(name) .. '\\'', 2)
                end,
                __newindex = function() error('Attempt to modify a readonly table', 2) end,
            })";
        lua.load(guard).exec()?;
        Ok(Self {
            lua,
            running,
            compiled: RefCell::default(),
        })
    }

    fn run(
        &self,
        hash: &str,
        text: &[u8],
        [keys, arguments]: [&[Vec<u8>]; 2],
        state: &mut State,
        call: &CommandCall<'_>,
    ) -> mlua::Result<Reply> {
        let script = self.compile_cached(hash, text)?;
        for (name, words) in [("KEYS", keys), ("ARGV", arguments)] {
            self.lua
                .globals()
                .raw_set(name, create_string_array(&self.lua, words)?)?;
        }
        let swap_state = |state: &mut State| {
            let mut running = self.running.borrow_mut();
            running.caller = call.caller;
            running.now = call.now;
            running.has_written = false;
            std::mem::swap(&mut running.state, state);
        };
        swap_state(state);
        let answer = script.call::<Value>(());
        swap_state(state);
        values::from_lua(&answer?)
    }

    fn compile_cached(&self, hash: &str, text: &[u8]) -> mlua::Result<Function> {
        let mut compiled = self.compiled.borrow_mut();
        if let Some(script) = compiled.get(hash) {
            return Ok(script.clone());
        }
        let script = self
            .lua
            .load(text)
            .set_name("@user_script")
            .set_mode(ChunkMode::Text)
            .into_function()?;
        if compiled.len() == SCRIPTS_MAX {
            compiled.clear();
        }
        compiled.insert(hash.to_owned(), script.clone());
        Ok(script)
    }
}

fn create_string_array(lua: &Lua, words: &[Vec<u8>]) -> mlua::Result<Table> {
    let texts = words.iter().map(|word| std::str::from_utf8(word));
    match texts.collect::<Result<Vec<_>, _>>() {
        // Pass valid UTF-8 as `&str`, which is faster: `mlua` pushes a `&str` directly, but creates
        // a handle for each byte string.
        Ok(texts) => lua.create_sequence_from(texts),
        Err(_) => lua.create_sequence_from(words.iter().map(|word| mlua::BString::from(&word[..]))),
    }
}

/// Builds the Lua table `redis`, with `call`, `pcall` and `acl_check_cmd`.
fn create_redis_table(lua: &Lua, running: &Rc<RefCell<ScriptContext>>) -> mlua::Result<Table> {
    let redis = lua.create_table()?;
    let context = Rc::clone(running);
    let call = move |lua: &Lua, arguments| {
        let reply = context.borrow_mut().run_command(arguments);
        if let Reply::Error(text) = reply {
            return Err(mlua::Error::runtime(text));
        }
        values::to_lua(lua, &reply)
    };
    redis.raw_set("call", lua.create_function(call)?)?;
    let context = Rc::clone(running);
    let pcall = move |lua: &Lua, arguments| {
        values::to_lua(lua, &context.borrow_mut().run_command(arguments))
    };
    redis.raw_set("pcall", lua.create_function(pcall)?)?;
    let context = Rc::clone(running);
    let check = move |_: &Lua, name: String| context.borrow().is_permitted(&name.to_lowercase());
    redis.raw_set("acl_check_cmd", lua.create_function(check)?)?;
    Ok(redis)
}

impl ScriptContext {
    /// Whether the script's caller may run the command called `name`. Fails if the server lacks the
    /// command, or cannot tell.
    fn is_permitted(&self, name: &str) -> mlua::Result<bool> {
        let can_tell = ![Version::Redis6, Version::Kvrocks].contains(&self.state.settings.version);
        if !can_tell || !commands::is_known_command(name) {
            return Err(mlua::Error::runtime("ERR cannot check this command"));
        }
        Ok(!self.state.is_denied_by_acl(self.caller, name))
    }

    /// Executes a Redis command on behalf of the script.
    fn run_command(&mut self, arguments: MultiValue) -> Reply {
        let Some(arguments) = values::arguments(arguments) else {
            return error_reply("ERR Lua redis lib command arguments must be strings or integers");
        };
        let call = CommandCall {
            caller: self.caller,
            arguments: &arguments,
            now: self.now,
        };
        let has_written = self.has_written;
        let reply = commands::run_command(
            &mut self.state,
            &call,
            CommandSource::Script { has_written },
        );
        let is_done = !matches!(reply, Reply::Error(_));
        self.has_written |= is_done && commands::is_write_command(&call.lowercase_argument(0));
        reply
    }
}

/// Returns the error text that the client receives for a failed script. The error comes from a
/// Redis command or from Lua itself.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the enum is not ours, and the others are never met"
)]
fn error_text(lua_error: &mlua::Error) -> String {
    match lua_error {
        mlua::Error::CallbackError { cause, .. } => match &**cause {
            mlua::Error::RuntimeError(text) => text.clone(),
            other => error_text(other),
        },
        other => {
            let text = other.to_string();
            format!("ERR {}", text.lines().next().unwrap_or_default())
        }
    }
}
