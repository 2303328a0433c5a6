//! The division of the processes that a command has left into background work and daemons.

use std::collections::{HashMap, HashSet};
use std::fs::{self, DirEntry};
use std::path::{Path, PathBuf};

use rustix::process::{Signal, WaitId, kill_process};

use super::search::{Pace, UNKNOWN};
use super::{Children, Process, peek_children};

const STDIN: u8 = 0;
const STDOUT: u8 = 1;

/// The pipe that each process has as its stdin, by process id.
type Inputs = HashMap<i32, PathBuf>;

/// The processes that a command has left.
#[derive(Debug, Default)]
pub struct Background {
    work: Vec<String>,
    feeders: Vec<Process>,
}

impl Background {
    /// Divides the result of a search. `sessions` are those of the command.
    pub(super) async fn of(found: Vec<Process>, sessions: Option<[i32; 2]>) -> Self {
        if found.is_empty() {
            let has_children = peek_children(WaitId::All) != Children::None;
            return Self {
                work: Vec::from_iter(has_children.then(|| UNKNOWN.to_owned())),
                feeders: Vec::new(),
            };
        }
        let has_left_session = |process: &Process| {
            let known = process.session.zip(sessions);
            known.is_some_and(|(own, of_command)| !of_command.contains(&own))
        };
        let mut pace = Pace::default();
        let mut inputs = Inputs::new();
        // Pipes matter only for daemons, and reading them takes a third of a search.
        let may_be_daemon = |it: &Process| has_left_session(it) || is_orphaned_sleep(it);
        if found.iter().any(may_be_daemon) {
            inputs = read_inputs(&found, &mut pace).await;
        }
        let readers = youngest_readers(&found, &inputs);
        let mut work = Vec::new();
        let mut daemons = Vec::new();
        for process in found {
            if has_left_session(&process) || is_abandoned_sleep(&process, &readers, &mut pace).await
            {
                daemons.push(process);
            } else {
                work.push(process);
            }
        }
        Self {
            feeders: find_feeders(&work, daemons, &inputs, &mut pace).await,
            work: work.iter().map(Process::format_name).collect(),
        }
    }

    /// Returns the names of a script's background work. That stays in a session of the command, and a
    /// daemon does not. Children that cannot be found count as work.
    ///
    /// So does work that has exited, until it is reaped: a signal may have ended it, or it may have
    /// started a process that the search has missed.
    pub fn work(&self) -> &[String] {
        &self.work
    }

    /// If all background work reads from the pipes of daemons, and so cannot end before them, sends
    /// SIGTERM to those daemons, and returns their names. An example is the proxy of an ssh master.
    pub fn terminate_feeders(&self) -> Vec<String> {
        for daemon in &self.feeders {
            let _ = kill_process(daemon.pid, Signal::TERM);
        }
        self.feeders.iter().map(Process::format_name).collect()
    }
}

async fn read_inputs(found: &[Process], pace: &mut Pace) -> Inputs {
    let mut inputs = Inputs::new();
    for process in found {
        pace.before_read().await;
        inputs.extend(pipe(process, STDIN).map(|pipe| (process.pid.as_raw_pid(), pipe)));
    }
    inputs
}

/// Maps each pipe to the birth of the youngest process that has it as its stdin.
fn youngest_readers<'a>(found: &[Process], inputs: &'a Inputs) -> HashMap<&'a Path, (u64, i32)> {
    let reader = |it: &Process| Some((inputs.get(&it.pid.as_raw_pid())?.as_path(), it.birth()));
    let mut readers: Vec<_> = found.iter().filter_map(reader).collect();
    readers.sort_by_key(|reader| reader.1);
    readers.into_iter().collect()
}

fn is_orphaned_sleep(process: &Process) -> bool {
    process.name == "sleep" && process.is_child()
}

/// Whether `process` is a `sleep` that nobody waits for, as a script leaves one when it kills its
/// watchdog or heartbeat loop. In `sleep 5 | client &`, a younger process does wait for it. An older
/// reader, such as the `tee` of a log, is one whose pipe the `sleep` has only inherited.
async fn is_abandoned_sleep(
    process: &Process,
    readers: &HashMap<&Path, (u64, i32)>,
    pace: &mut Pace,
) -> bool {
    if !is_orphaned_sleep(process) {
        return false;
    }
    pace.before_read().await;
    let reader = pipe(process, STDOUT).and_then(|pipe| readers.get(pipe.as_path()).copied());
    reader.is_none_or(|birth| birth <= process.birth())
}

/// Returns the daemons from whose pipes all `work` reads; none if some of it does not.
async fn find_feeders(
    work: &[Process],
    daemons: Vec<Process>,
    inputs: &Inputs,
    pace: &mut Pace,
) -> Vec<Process> {
    let input_of = |process: &Process| inputs.get(&process.pid.as_raw_pid());
    let awaited: HashSet<_> = work.iter().filter_map(input_of).collect();
    if awaited.is_empty() {
        return Vec::new();
    }
    let mut feeders = Vec::new();
    let mut feeder_ids = HashSet::new();
    let mut fed = HashSet::new();
    for daemon in daemons {
        let outputs = writable_pipes(&daemon, pace).await;
        // Include their descendants: a shell runs its trap only after its child has exited.
        if feeder_ids.contains(&daemon.parent) || outputs.iter().any(|it| awaited.contains(it)) {
            feeder_ids.insert(daemon.pid.as_raw_pid());
            fed.extend(outputs);
            feeders.push(daemon);
        }
    }
    let work_ids: HashSet<_> = work.iter().map(|it| it.pid.as_raw_pid()).collect();
    let is_fed = |process: &Process| {
        work_ids.contains(&process.parent) || input_of(process).is_some_and(|it| fed.contains(it))
    };
    if work.iter().all(is_fed) {
        feeders
    } else {
        Vec::new()
    }
}

/// Returns the pipe that a process has open as this descriptor.
fn pipe(process: &Process, descriptor: u8) -> Option<PathBuf> {
    let link = format!("/proc/{}/fd/{descriptor}", process.pid.as_raw_pid());
    read_pipe(Path::new(&link))
}

/// Returns the pipes that a process has open for writing.
async fn writable_pipes(process: &Process, pace: &mut Pace) -> Vec<PathBuf> {
    pace.before_read().await;
    let files = fs::read_dir(format!("/proc/{}/fd", process.pid.as_raw_pid()));
    let mut pipes = Vec::new();
    for file in files.into_iter().flatten().flatten() {
        pace.before_read().await;
        if is_writable(&file) {
            pipes.extend(read_pipe(&file.path()));
        }
    }
    pipes
}

/// The permissions of a descriptor's link show how the file was opened.
fn is_writable(link: &DirEntry) -> bool {
    link.metadata().is_ok_and(|it| !it.permissions().readonly())
}

/// Returns the pipe to which a descriptor's link points, as `pipe:[inode]`.
fn read_pipe(link: &Path) -> Option<PathBuf> {
    let target = fs::read_link(link).ok()?;
    let is_pipe = target.to_string_lossy().starts_with("pipe:");
    is_pipe.then_some(target)
}
