//! Removes the fencing tokens of resources that have not been locked for long, in steps so small that they delay nobody.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tracing::debug;

use super::NodeConfig;
use super::commands::RECORD;
use super::commands::command::Command;
use super::commands::fencing::{FENCES, FLOOR, STEP};
use super::commands::script_call::Part;
use super::commands::scripts::TRIM;
use super::connection::{Question, Shape};
use super::multiplexer::Wire;
use crate::types::{internal_key, micros};

/// The longest pause between two steps.
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// The pause after a step that has removed tokens, for each other connection of the server. Many clients together then
/// remove some 100,000 tokens a second, however many they are.
const PAUSE_UNIT: Duration = Duration::from_millis(1);

/// Which fencing tokens a client removes from a node.
pub(crate) struct Trimming {
    /// How long a token is kept.
    retention: Duration,
    /// The largest difference between clocks at which tokens are removed.
    max_clock_skew: Duration,
    /// Whether the last step has found enough old tokens.
    is_behind: AtomicBool,
}

impl Trimming {
    pub(crate) fn new(retention: Duration, max_clock_skew: Duration) -> Arc<Self> {
        Arc::new(Self {
            retention,
            max_clock_skew,
            is_behind: AtomicBool::new(false),
        })
    }

    /// One step, by a wall clock that a quorum of nodes has confirmed.
    fn step(&self, wall_micros: u64) -> Part {
        Part::new(&TRIM, 256)
            .key(&internal_key(FENCES))
            .key(&internal_key(RECORD))
            .arg(wall_micros)
            .arg(micros(self.retention))
            .arg(micros(self.max_clock_skew))
            .arg(STEP)
            .arg(&internal_key(FLOOR))
    }

    /// A step that goes out along with new tokens, if the node has old ones.
    pub(super) fn step_along(&self, config: &NodeConfig) -> Option<Part> {
        if !self.is_behind.load(Ordering::Relaxed) {
            return None;
        }
        let ours = config.ambient.wall_micros();
        let is_confirmed = config
            .roster
            .confirms(ours, config.ambient.now(), self.max_clock_skew);
        is_confirmed.then(|| self.step(ours))
    }
}

/// Runs one step when the client connects, so that short-lived clients do their share, and then one every ten
/// seconds, or more often while tokens become old.
pub(super) async fn keep_trimming(wire: &Wire, config: &NodeConfig) -> Infallible {
    let Some(trimming) = &config.trimming else {
        return std::future::pending().await;
    };
    let mut pause = PAUSE_MAX;
    loop {
        // A single node's clock is not enough: on a host with a wrong clock, a node and a client are wrong
        // together, and agree.
        let ours = config
            .roster
            .confirmed_wall_clock(trimming.max_clock_skew, &*config.ambient)
            .await;
        let step = Command::new(trimming.step(ours), |replies| replies.parse("EVALSHA"));
        let connections: u32 = wire.send(step).await.unwrap_or_else(|failure| {
            debug!(reason = %failure, "old fencing tokens were not removed");
            0
        });
        trimming.is_behind.store(connections > 0, Ordering::Relaxed);
        if connections > 0 {
            // Without it, the server only needs more memory.
            let _ = wire.send(shrink_table()).await;
        }
        pause = next_pause(pause, connections);
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
    }
}

/// The pause after a step that has answered `connections`. It grows slowly when old tokens run out, because the next ones
/// become old as fast as they came.
fn next_pause(last: Duration, connections: u32) -> Duration {
    match connections.checked_sub(1) {
        Some(others) => PAUSE_UNIT * others,
        None => (last * 2).clamp(PAUSE_UNIT, PAUSE_MAX),
    }
}

/// Changes nothing, because no lock has an empty name. A server moves a sorted set into a smaller hash table bit by bit,
/// whenever it looks for a member. Removal alone ends before the move does: Redis 7.0 kept 9 MB of a million names.
fn shrink_table() -> Command<()> {
    let remove = Question::new("ZREM", Shape::Number(0, 1)).arg(internal_key(FENCES));
    let remove = (0..STEP).fold(remove, |remove, _| remove.arg(""));
    Command::new(&remove, |_| Ok(()))
}

#[cfg(all(test, unix))]
mod tests;
