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
mod tests {
    use super::super::search::parse_proc_stat;
    use super::*;

    #[test]
    fn only_the_members_of_a_signalled_group_and_their_cleanup_are_spared() {
        let us = std::process::id().cast_signed();
        let command = us + 1;
        // The offset of the pid, the parent, the group, the start, and whether the process is a target.
        let rows = [
            (1, us, command, 5, false),
            (2, command, us + 2, 5, true),
            (3, command, us + 3, 7, true),
            (4, command, us + 4, 7, false),
            (5, us + 4, us + 4, 8, false),
            (6, us + 2, us + 2, 8, true),
            (7, us, us + 7, 8, false),
        ];
        let found = rows.map(|(offset, parent, group, started, _)| {
            let pid = us + offset;
            let stat =
                format!("{pid} (a) S {parent} {group} 9 0 -1 0 0 0 0 0 0 0 0 0 20 0 1 0 {started}");
            parse_proc_stat(&stat).unwrap()
        });
        let mut broadcast = Broadcast {
            signal: Signal::TERM,
            groups: vec![command],
            last_birth: (7, us + 3),
        };
        let expected = found.iter().zip(rows).filter(|(_, row)| row.4);
        let expected: Vec<_> = expected.map(|(process, _)| process.pid).collect();
        assert_eq!(broadcast.targets(&found), expected);
        broadcast.groups.clear();
        assert_eq!(broadcast.targets(&found).len(), found.len());
    }
}
