//! A sandbox that runs the scripts of clients on a [`LockDraft`] of their lock. Uses Lua 5.1, as
//! Redis does.

use std::cell::RefCell;
use std::collections::HashMap;

use mlua::chunk::ChunkMode;
use mlua::{
    Error, Function, HookTriggers, Lua, LuaOptions, MultiValue, StdLib, Table, Value, VmState,
};

use crate::error_replies::Refusal;
use crate::transaction::LockDraft;
use redlock_resp::{Reply, lua as values};

/// The maximum number of instructions in one run of a script: a hundred times what a lock script
/// needs.
const INSTRUCTIONS_MAX: u32 = 10_000;
/// The memory limit of a script, including the interpreter's own memory. This limit also keeps any
/// single instruction from taking long.
const MEMORY_MAX: usize = 1024 * 1024;
/// The number of compiled scripts that each thread caches. Adding one more clears the cache.
const COMPILED_MAX: usize = 32;

/// Lua code that sets up the sandbox. It removes the functions that could read files, catch errors
/// or spend a long time in one instruction, and adds the helpers that Redis provides. As in Redis,
/// a script cannot create global variables.
const SANDBOX_PRELUDE: &str = "
    for _, name in ipairs {'dofile', 'loadfile', 'load', 'loadstring', 'print', 'pcall', 'xpcall', 'coroutine', 'module',
                           'require', 'collectgarbage', 'newproxy'} do
        _G[name] = nil
    end
    for _, name in ipairs {'find', 'match', 'gmatch', 'gsub', 'dump'} do string[name] = nil end
    redis.status_reply = function(text) return {ok = text} end
    redis.error_reply = function(text) return {err = text} end
    redis.replicate_commands = function() return true end
    redis.log = function() end
    redis.LOG_DEBUG, redis.LOG_VERBOSE, redis.LOG_NOTICE, redis.LOG_WARNING = 0, 1, 2, 3
    setmetatable(_G, {
        __index = function(_, name)
            error('Script attempted to access nonexistent global variable \\'' .. tostring(name) .. '\\'', 2)
        end,
        __newindex = function() error('Attempt to modify a readonly table', 2) end,
    })";

thread_local! {
    /// This thread's compiled scripts, by source text. Each script has its own Lua state, so that
    /// no script can affect another.
    static COMPILED: RefCell<HashMap<Box<[u8]>, CompiledScript>> = RefCell::default();
}

struct CompiledScript {
    lua: Lua,
    redis: Table,
    script: Function,
}

/// Runs a script. The script's only effect is on `draft`, which also records any command that was
/// refused.
///
/// # Errors
///
/// The script does not compile, fails at run time, or changes the lock against its own flags.
pub(crate) fn run_script(
    script: &[u8],
    keys: &[Vec<u8>],
    arguments: &[Vec<u8>],
    draft: &mut LockDraft<'_>,
) -> Result<Reply, Refusal> {
    let known = COMPILED.with_borrow_mut(|compiled| compiled.remove(script));
    let ran = known
        .map_or_else(|| CompiledScript::new(script), Ok)
        .and_then(|compiled| {
            let reply = compiled.run(keys, arguments, draft)?;
            // Cache the script only after a successful run: a failed run may leave its Lua state
            // corrupted.
            COMPILED.with_borrow_mut(|all| {
                if all.len() == COMPILED_MAX {
                    all.clear();
                }
                all.insert(script.into(), compiled);
            });
            Ok(reply)
        });
    if draft.has_change() && is_declared_read_only(script) {
        return Err(Refusal::redis_error(
            "ERR Write commands are not allowed from read-only scripts.",
        ));
    }
    ran.map_err(|error| {
        let text = error.to_string();
        let first = text.lines().next().unwrap_or_default();
        // The error must not begin with `ERR`, which is reserved for errors that a single Redis
        // would return too. Redis offers more Lua functions, so the script may be valid on Redis.
        Refusal::UnsupportedOnQuorum(format!("Error running script: {first}"))
    })
}

impl CompiledScript {
    fn new(script: &[u8]) -> mlua::Result<Self> {
        let libraries = StdLib::MATH | StdLib::STRING | StdLib::TABLE;
        let lua = Lua::new_with(libraries, LuaOptions::default())?;
        lua.set_memory_limit(MEMORY_MAX)?;
        let redis = lua.create_table()?;
        let hash = |_: &Lua, text: mlua::LuaString| {
            Ok(sha1_smol::Sha1::from(&*text.as_bytes())
                .digest()
                .to_string())
        };
        redis.raw_set("sha1hex", lua.create_function(hash)?)?;
        lua.globals().raw_set("redis", &redis)?;
        // Valkey's name for the same table.
        lua.globals().raw_set("server", &redis)?;
        lua.load(SANDBOX_PRELUDE).exec()?;
        let script = lua
            .load(split_shebang(script).1)
            .set_name("=script")
            .set_mode(ChunkMode::Text)
            .into_function()?;
        Ok(Self { lua, redis, script })
    }

    fn run(
        &self,
        keys: &[Vec<u8>],
        arguments: &[Vec<u8>],
        draft: &mut LockDraft<'_>,
    ) -> mlua::Result<Reply> {
        let Self { lua, redis, script } = self;
        for (name, words) in [("KEYS", keys), ("ARGV", arguments)] {
            let words = words.iter().map(|word| mlua::BString::from(&word[..]));
            lua.globals()
                .raw_set(name, lua.create_sequence_from(words)?)?;
        }
        let stop = |_: &Lua, _: &mlua::debug::Debug<'_>| -> mlua::Result<VmState> {
            Err(Error::runtime(format!(
                "it took more than {INSTRUCTIONS_MAX} steps"
            )))
        };
        // Set the hook for each run, so that the instruction limit counts from zero.
        lua.set_hook(
            HookTriggers::new().every_nth_instruction(INSTRUCTIONS_MAX),
            stop,
        )?;
        let draft = RefCell::new(draft);
        let command = |words: MultiValue| {
            let mut request = values::arguments(words).ok_or_else(|| {
                Refusal::redis_error(
                    "ERR Lua redis lib command arguments must be strings or integers",
                )
            })?;
            if let Some(command) = request.first_mut() {
                command.make_ascii_uppercase();
            }
            draft.borrow_mut().run_script_command(&request)
        };
        lua.scope(|scope| {
            let call = |lua: &Lua, words| match command(words) {
                Ok(reply) => values::to_lua(lua, &reply),
                Err(refusal) => Err(Error::runtime(refusal.error_text())),
            };
            redis.raw_set("call", scope.create_function(call)?)?;
            let pcall = |lua: &Lua, words| {
                let reply =
                    command(words).unwrap_or_else(|refusal| Reply::Error(refusal.error_text()));
                values::to_lua(lua, &reply)
            };
            redis.raw_set("pcall", scope.create_function(pcall)?)?;
            values::from_lua(&script.call::<Value>(())?)
        })
    }
}

/// Splits a script into the `#!lua` line with which it may begin since Redis 7, and its code.
fn split_shebang(script: &[u8]) -> (&[u8], &[u8]) {
    if !script.starts_with(b"#!lua") {
        return (b"", script);
    }
    let end = script.iter().position(|byte| *byte == b'\n');
    script.split_at(end.unwrap_or(script.len()))
}

/// Whether a script has the flag `no-writes`. The other flags concern states that the proxy does not
/// have, such as full memory.
fn is_declared_read_only(script: &[u8]) -> bool {
    let (shebang, _) = split_shebang(script);
    let mut words = shebang.split(|byte| b" =,\r".contains(byte));
    words.any(|word| word == b"no-writes")
}
