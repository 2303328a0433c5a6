//! The Lua scripts, and how they are called. Each is in a file whose head comment documents its arguments and
//! its answer.

use std::sync::LazyLock;

use redis::Script;

use crate::node::bytes::{Pipeline, Question, Shape};

/// One script.
pub(crate) struct Lua {
    text: String,
    hash: String,
    /// What the script answers to this number of callers about this number of keys.
    answer: fn(callers: usize, keys: usize) -> Shape,
}

impl Lua {
    /// Leaves out the comments, more than half of the text, which each connection loads.
    fn new(text: &str, answer: fn(usize, usize) -> Shape) -> Self {
        let code = text
            .lines()
            .filter(|line| !line.trim_start().starts_with("--"));
        let text = code.collect::<Vec<_>>().join("\n");
        Self {
            hash: Script::new(&text).get_hash().to_owned(),
            text,
            answer,
        }
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    pub(crate) fn hash(&self) -> &str {
        &self.hash
    }

    /// The command that calls the script, and its first argument.
    pub(crate) fn by_hash(&self) -> [&str; 2] {
        ["EVALSHA", self.hash()]
    }

    /// The same for a node that has forgotten the script, after SCRIPT FLUSH or after a restart behind a
    /// proxy. EVAL loads the script again as well.
    pub(crate) fn by_text(&self) -> [&str; 2] {
        ["EVAL", self.text()]
    }

    /// What the script answers to this number of callers about this number of keys.
    pub(crate) fn answer(&self, callers: usize, keys: usize) -> Shape {
        (self.answer)(callers, keys)
    }
}

/// Loads every script that is called by its hash, so that no later command meets an unknown script. Where a server
/// has `cached` as many already, they are ours: other clients have loaded them since it started. If they are somebody
/// else's, each of ours goes out as a text once.
///
/// One is loaded in any case: a user who may not do that is to learn it now, and not when the server has restarted and
/// lacks all of them.
pub(crate) fn load_missing(cached: Option<u64>) -> Pipeline {
    let has_all = cached.is_some_and(|cached| cached >= ALL.len() as u64);
    let mut pipeline = Pipeline::default();
    for (_, lua) in if has_all { &ALL[..1] } else { ALL } {
        let load = Question::new("SCRIPT", Shape::Text).arg("LOAD");
        pipeline.ask(&load.arg(&lua.text));
    }
    pipeline
}

/// Lets a simulated server run all scripts, without Lua.
#[cfg(feature = "testing")]
pub(crate) fn stand_in(settings: &mut redlock_sim::Settings) {
    for (name, lua) in ALL.iter().chain([&("PERMISSIONS", &PERMISSIONS)]) {
        settings.stand_in(lua.text(), redlock_sim::lock_script(name));
    }
}

/// Makes a script of each row: its name, the files that it consists of, and what it answers to a number of callers about a
/// number of keys.
macro_rules! scripts {
    ($($script:ident = $($file:literal)+ => $answer:expr;)+) => {
        $(pub(crate) static $script: LazyLock<Lua> = LazyLock::new(|| {
            Lua::new(concat!($(include_str!(concat!("scripts/", $file, ".lua"))),+), $answer)
        });)+

        /// All scripts that are called by their hashes, by their names.
        static ALL: &[(&str, &LazyLock<Lua>)] = &[$((stringify!($script), &$script)),+];
    };
}

// A release comes first: it returns when nobody waits, before the functions of `notify.lua` are made, because making
// them takes a server longer than the release.
scripts! {
    ACQUIRE_MANY = "acquire_many" => |callers, _| Shape::OneOrEach(callers);
    ACQUIRE_SHARED = "acquire_shared" => |callers, _| Shape::OneOrEach(callers);
    ACQUIRE_SLOT = "acquire_slot" => |callers, _| Shape::OneOrEach(callers);
    RELEASE = "release" "notify" "release_notify" => |_, _| Shape::Number(0, 3);
    RELEASE_MANY = "release_many" "notify" "release_many_notify" => |_, keys| Shape::OneOrDigits(keys);
    RELEASE_SHARED = "release_shared" "notify" "release_many_notify" => |_, keys| Shape::OneOrDigits(keys);
    REGISTER = "notify" "register" => |_, _| Shape::ListOf(7);
    LEAVE = "notify" "leave" => |_, _| Shape::Number(0, 1);
    LEAVE_TAKEN = "leave_taken" => |_, keys| Shape::Digits(keys);
    OF_VALUE = "of_value" => |callers, _| Shape::OneOrEach(callers);
    EXTEND = "extend" => |_, keys| Shape::Digits(keys);
    EXTEND_SHARED = "extend_shared" => |_, keys| Shape::Digits(keys);
    INTEND = "intend" => |_, _| Shape::Number(1, 1);
    TRIM = "trim" => |_, _| Shape::Number(0, i64::MAX);
    WRITE_RECORD = "write_record" => |_, _| Shape::Number(0, 1);
    DECLARE = "declare" => |_, _| Shape::Text;
}

/// Only sent as text, for the reason in its head comment.
pub(crate) static PERMISSIONS: LazyLock<Lua> =
    LazyLock::new(|| Lua::new(include_str!("scripts/permissions.lua"), |_, _| Shape::Text));

/// Whether this is the hash of a script that acquires locks.
#[cfg(test)]
pub(crate) fn is_acquire(hash: &str) -> bool {
    [&ACQUIRE_MANY, &ACQUIRE_SHARED, &ACQUIRE_SLOT]
        .iter()
        .any(|lua| lua.hash() == hash)
}

#[cfg(all(test, unix))]
#[path = "scripts_tests.rs"]
mod tests;

#[cfg(all(test, feature = "testing"))]
#[path = "scripts/native_tests.rs"]
mod native_tests;
