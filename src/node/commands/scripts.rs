//! The Lua scripts, and how they are called. Each is in a file whose head comment documents its arguments and
//! its answer.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use redis::Script;

use crate::node::connection::{Pipeline, Question, Shape};

/// One script.
pub(crate) struct Lua {
    text: String,
    hash: String,
    /// What the script answers to this number of callers about this number of keys.
    answer: fn(callers: usize, keys: usize) -> Shape,
}

impl Lua {
    /// Leaves out the comments, more than half of the text, which goes out once on each connection.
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

    /// The same for a node that may lack the script. `EVAL` also puts the script into the cache.
    pub(crate) fn by_text(&self) -> [&str; 2] {
        ["EVAL", self.text()]
    }

    /// What the script answers to this number of callers about this number of keys.
    pub(crate) fn answer(&self, callers: usize, keys: usize) -> Shape {
        (self.answer)(callers, keys)
    }
}

/// The scripts that a connection sends as text with their next call, because the server may lack
/// them. A new connection assumes nothing about the server's script cache, so it sends each script
/// that it uses once, and none that it does not use.
pub(crate) struct Uncached(BTreeSet<&'static str>);

impl Default for Uncached {
    /// All scripts but the one of the handshake. That one goes by hash first, so that a user who
    /// may not run `EVALSHA` is refused before taking a lock.
    fn default() -> Self {
        let mut hashes: BTreeSet<_> = ALL.iter().map(|(_, lua)| lua.hash()).collect();
        hashes.remove(WRITE_RECORD.hash());
        Self(hashes)
    }
}

impl Uncached {
    /// For a server that has all scripts.
    #[cfg(test)]
    pub(crate) fn none() -> Self {
        Self(BTreeSet::new())
    }

    /// The command for the next call of a script, and its first argument.
    pub(crate) fn next_call(&mut self, script: &'static Lua) -> [&'static str; 2] {
        if self.0.remove(script.hash()) {
            script.by_text()
        } else {
            script.by_hash()
        }
    }

    /// The server has replied `NOSCRIPT`: its cache was flushed, or has evicted the script.
    pub(crate) fn handle_missing(&mut self, script: &'static Lua) {
        self.0.insert(script.hash());
    }
}

/// Loads the script that writes the record, even if this client has had nothing to write. Together
/// with [`PERMISSIONS`] the server then has two scripts, by which the restart guard recognizes a
/// server that has been used as a node.
pub(crate) fn mark_as_used() -> Pipeline {
    let load = Question::new("SCRIPT", Shape::Text).arg("LOAD");
    let mut pipeline = Pipeline::default();
    pipeline.ask(&load.arg(WRITE_RECORD.text()));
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
    REGISTER = "notify" "register" => |_, _| Shape::ListOf(6);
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

/// Whether this is the hash or the text of a script that acquires locks.
#[cfg(test)]
pub(crate) fn is_acquire(script: &str) -> bool {
    [&ACQUIRE_MANY, &ACQUIRE_SHARED, &ACQUIRE_SLOT]
        .iter()
        .any(|lua| lua.hash() == script || lua.text() == script)
}

#[cfg(all(test, unix))]
mod tests;

#[cfg(all(test, feature = "testing"))]
mod native_tests;
