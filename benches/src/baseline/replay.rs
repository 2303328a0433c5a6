//! The replays: redis-rs sends the commands and scripts that this library sends for a free lock.
//!
//! A replay does nothing else, and does not batch concurrent locks. Compared with the baseline, it
//! shows what the commands cost. Compared with this library, it shows what the client adds. It
//! always releases with a script, also on a server with a native compare-and-delete.

use std::sync::LazyLock;
use std::time::SystemTime;

use redis::{Cmd, Pipeline, Script};

use super::{Baseline, Request, token};
use crate::Error;
use crate::sides::{PERMITS, TTL};

/// The time that a release gives a notified waiter for its attempt, in milliseconds.
const GRACE_MS: u64 = 250;
const TTL_MS: u64 = TTL.as_secs() * 1000;
/// The library's sorted set of fencing tokens. A separate set could have another encoding on the
/// server, and so another cost.
const FENCES: &str = "redlock-quorum:fences";
const FLOOR: &str = "redlock-quorum:floor";
const RECORD: &str = "redlock-quorum:node";

/// Joins Lua files of the library into one script.
macro_rules! library_script {
    ($($file:literal)+) => {
        LazyLock::new(|| {
            Script::new(concat!($(
                include_str!(concat!("../../../src/node/commands/scripts/", $file, ".lua"))
            ),+))
        })
    };
}

static ACQUIRE_MANY: LazyLock<Script> = library_script!("acquire_many");
static ACQUIRE_SHARED: LazyLock<Script> = library_script!("acquire_shared");
static ACQUIRE_SLOT: LazyLock<Script> = library_script!("acquire_slot");
static RELEASE: LazyLock<Script> = library_script!("release" "notify" "release_notify");
static RELEASE_MANY: LazyLock<Script> =
    library_script!("release_many" "notify" "release_many_notify");
static RELEASE_SHARED: LazyLock<Script> =
    library_script!("release_shared" "notify" "release_many_notify");

/// The scripts that the replays call.
pub(super) fn scripts() -> [&'static Script; 6] {
    [
        &ACQUIRE_MANY,
        &ACQUIRE_SHARED,
        &ACQUIRE_SLOT,
        &RELEASE,
        &RELEASE_MANY,
        &RELEASE_SHARED,
    ]
}

/// The kind of lock whose commands are replayed.
#[derive(Clone, Copy)]
pub enum Replay {
    Mutex,
    MutexWithoutFencing,
    TwoResources,
    Reader,
    Permit,
}

impl Replay {
    pub(crate) async fn cycle(self, baseline: &Baseline, name: &str) -> Result<(), Error> {
        let token = token()?;
        let mut acquire = Pipeline::new();
        let release = match self {
            Self::Mutex => {
                push_set(&mut acquire, name, &token);
                push_fencing(&mut acquire, &[name])?;
                release_one(name, name, &token)
            }
            Self::MutexWithoutFencing => {
                push_set(&mut acquire, name, &token);
                release_one(name, name, &token)
            }
            Self::TwoResources => {
                let names = [name, &format!("{name}:also")];
                acquire.add_command(call(&ACQUIRE_MANY, &names));
                acquire.arg(TTL_MS).arg(names.len()).arg(&token);
                push_fencing(&mut acquire, &names)?;
                release_each(&RELEASE_MANY, &names, &token)
            }
            Self::Reader => {
                let intent = format!("redlock-quorum:intent:{name}");
                acquire.add_command(call(&ACQUIRE_SHARED, &[name]));
                acquire.arg(TTL_MS).arg("").arg(&token).arg(intent);
                push_fencing(&mut acquire, &[name])?;
                release_each(&RELEASE_SHARED, &[name], &token)
            }
            Self::Permit => {
                let semaphore = format!("redlock-quorum:semaphore:{name}");
                let slot = format!("redlock-quorum:slot:0:{name}");
                acquire.add_command(call(&ACQUIRE_SLOT, &[&semaphore, &slot]));
                acquire.arg(TTL_MS).arg(PERMITS).arg(&token);
                push_fencing(&mut acquire, &[&semaphore])?;
                release_one(&slot, &semaphore, &token)
            }
        };
        acquire.cmd("HMGET").arg(RECORD).arg("id");
        acquire.cmd("TIME");
        baseline.exchange(Request::Pipeline(acquire), release).await
    }
}

fn push_set(pipeline: &mut Pipeline, name: &str, token: &str) {
    pipeline.cmd("SET").arg(name).arg(token);
    pipeline.arg("NX").arg("PX").arg(TTL_MS);
}

/// Appends the commands that store a fencing token for each of `names`, and read the node's floor.
fn push_fencing(pipeline: &mut Pipeline, names: &[&str]) -> Result<(), Error> {
    let fence = u64::try_from(SystemTime::UNIX_EPOCH.elapsed()?.as_micros())?;
    pipeline.cmd("ZADD").arg(FENCES).arg(&["GT", "CH"]);
    for name in names {
        pipeline.arg(fence).arg(name);
    }
    pipeline.cmd("ZSCORE").arg(FENCES).arg(FLOOR);
    Ok(())
}

/// Builds the release of `key`, whose waiters are in the queue of `resource`.
fn release_one(key: &str, resource: &str, token: &str) -> Request {
    let mut other_nodes = call(&RELEASE, &[key]);
    other_nodes.arg(token);
    let mut first_node = Box::new(other_nodes.clone());
    first_node.arg(GRACE_MS).arg(queue(resource));
    Request::Release {
        first_node,
        other_nodes,
    }
}

/// Builds the release of all `keys`, each of which has its own queue of waiters.
fn release_each(script: &Script, keys: &[&str], token: &str) -> Request {
    let mut other_nodes = call(script, keys);
    other_nodes.arg(GRACE_MS);
    let mut first_node = Box::new(other_nodes.clone());
    for key in keys {
        first_node.arg(token).arg(queue(key));
        other_nodes.arg(token).arg("");
    }
    Request::Release {
        first_node,
        other_nodes,
    }
}

/// Begins a call of `script`. The caller adds the arguments that follow the keys.
fn call(script: &Script, keys: &[&str]) -> Cmd {
    let mut call = Cmd::new();
    call.arg("EVALSHA").arg(script.get_hash());
    call.arg(keys.len()).arg(keys);
    call
}

fn queue(resource: &str) -> String {
    format!("redlock-quorum:queue:{resource}")
}
