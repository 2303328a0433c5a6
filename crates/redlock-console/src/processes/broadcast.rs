//! A signal for all descendants, which their process groups get before the search for the others.

use std::collections::HashSet;
use std::fs;

use rustix::process::{Pid, Signal, kill_process, kill_process_group};

use super::Process;
use crate::clock;

/// The clock tick in which `/proc` gives times (`USER_HZ`).
const TICK_NANOS: u64 = 10_000_000;

/// A signal that process groups have got, and that the other descendants have yet to get.
#[derive(Debug)]
#[must_use = "the descendants outside the groups get the signal from `finish`"]
pub struct Broadcast {
    signal: Signal,
    groups: Vec<i32>,
    /// The birth of the youngest process that can have existed when the groups got the signal.
    last_birth: (u64, i32),
}

impl Broadcast {
    /// Signals each group in one system call, so that none of its members can escape by forking.
    pub(super) fn begin(signal: Signal, groups: impl Iterator<Item = Pid>) -> Self {
        let last_birth = last_birth();
        let reached = groups.filter(|group| kill_process_group(*group, signal).is_ok());
        Self {
            signal,
            groups: reached.map(Pid::as_raw_pid).collect(),
            last_birth,
        }
    }

    /// Returns the signal.
    pub fn signal(&self) -> Signal {
        self.signal
    }

    /// Signals the other processes that a search has found. Those of another user cannot be
    /// signalled, and are skipped.
    pub fn finish(self, found: &[Process]) {
        for pid in self.targets(found) {
            let _ = kill_process(pid, self.signal);
        }
    }

    /// Spares what the groups have started after their signal, such as the `timeout` of a trap. It
    /// may have become our child by now.
    fn targets(&self, found: &[Process]) -> Vec<Pid> {
        let mut spared = HashSet::new();
        let mut targets = Vec::new();
        for process in found {
            let is_member = process.group.is_some_and(|it| self.groups.contains(&it));
            let is_cleanup = !self.groups.is_empty()
                && process.birth() > self.last_birth
                && (spared.contains(&process.parent) || process.is_child());
            if is_member || is_cleanup {
                spared.insert(process.pid.as_raw_pid());
            } else {
                targets.push(process.pid);
            }
        }
        targets
    }
}

/// Without the last pid, every process of the current tick counts as existing.
fn last_birth() -> (u64, i32) {
    let pid = fs::read_to_string("/proc/sys/kernel/ns_last_pid").unwrap_or_default();
    let pid = pid.trim().parse().unwrap_or(i32::MAX);
    (clock::now() / TICK_NANOS, pid)
}

#[cfg(test)]
mod tests;
