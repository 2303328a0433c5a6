//! Test helpers for inspecting processes.

use std::fs;

use rustix::process::{Pid, Signal, kill_process};

use crate::support::eventually;

/// State, parent and further fields of a process; `None` if it has been reaped.
pub(crate) fn stat(process: u32) -> Option<Vec<String>> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    // The name before the state may contain any character, blanks and parentheses included.
    let (_, fields) = stat.rsplit_once(") ")?;
    Some(fields.split(' ').map(str::to_owned).collect())
}

pub(crate) fn is_running(process: u32) -> bool {
    stat(process).is_some_and(|fields| !["Z", "X"].contains(&&*fields[0]))
}

pub(crate) fn is_stopped(process: u32) -> bool {
    stat(process).is_some_and(|fields| fields[0] == "T")
}

/// The processes whose parent is `parent`, also those that have ended and were not reaped.
pub(crate) fn children(parent: u32) -> Vec<u32> {
    let threads = fs::read_dir(format!("/proc/{parent}/task"));
    let threads = threads.into_iter().flatten().flatten();
    let children = threads.map(|thread| fs::read_to_string(thread.path().join("children")));
    let children: Vec<String> = children.flatten().collect();
    let ids = children.iter().flat_map(|ids| ids.split_whitespace());
    ids.map(|id| id.parse().unwrap()).collect()
}

/// Sends a signal to a process, which may have exited already.
pub(crate) fn kill(process: u32, signal: Signal) {
    let _ = kill_process(Pid::from_raw(process.cast_signed()).unwrap(), signal);
}

pub(crate) fn await_end(processes: &[u32]) {
    eventually("all have ended", || {
        !processes.iter().any(|process| is_running(*process))
    });
}
