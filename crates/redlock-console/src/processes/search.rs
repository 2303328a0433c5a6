//! The search of `/proc` for the descendants of this process.
//!
//! A search reads a file for each process and each thread, which can take seconds under a CPU limit.
//! It therefore yields often, so that its task can send a signal in the meantime.

use std::collections::{HashMap, HashSet};
use std::fs;
use std::io;

use nix::errno::Errno;
use nix::unistd::{self, getpgid, getsid};
use rustix::process::{Pid, WaitId, getpid};
use tokio::task::yield_now;

use super::{Children, peek_children};

/// How many files a search reads before it yields. They take about 0.2 ms of CPU time.
const READS_PER_YIELD: u32 = 16;

/// The name for descendants that exist, although none can be found.
pub(super) const UNKNOWN: &str = "processes that /proc does not show";

/// A process, as `/proc` reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Process {
    /// The process id.
    pub pid: Pid,
    /// The id of the parent.
    pub parent: i32,
    /// The id of the process group, if it is known.
    pub group: Option<i32>,
    /// The id of the session, if it is known.
    pub session: Option<i32>,
    /// The start time since boot, in clock ticks. Together with the pid, it identifies a process
    /// even if pids are reused.
    pub started: u64,
    /// Whether all threads of the process have exited, and it has not been reaped yet.
    pub is_zombie: bool,
    /// The name of the executable or script.
    pub name: String,
    has_several_threads: bool,
}

impl Process {
    /// Describes a process without `/proc`. With `hidepid`, that hides even a process of our own
    /// user, if it has a file capability or has forbidden core dumps. `None` if it does not exist.
    fn unlisted(pid: Pid, parent: Pid) -> Option<Self> {
        let id = Some(unistd::Pid::from_raw(pid.as_raw_pid()));
        let group = getpgid(id);
        (group != Err(Errno::ESRCH)).then(|| Self {
            pid,
            parent: parent.as_raw_pid(),
            group: group.ok().map(unistd::Pid::as_raw),
            session: getsid(id).ok().map(unistd::Pid::as_raw),
            started: 0,
            is_zombie: peek_children(WaitId::Pid(pid)) == Children::SomeExited,
            name: "a hidden process".to_owned(),
            has_several_threads: false,
        })
    }

    pub(super) fn is_child(&self) -> bool {
        self.parent == std::process::id().cast_signed()
    }

    /// Orders processes by their start. The pid decides within one clock tick.
    pub(super) fn birth(&self) -> (u64, i32) {
        (self.started, self.pid.as_raw_pid())
    }

    pub(super) fn format_name(&self) -> String {
        format!("{} ({})", self.name, self.pid.as_raw_pid())
    }
}

/// Formats descendants that are known to exist, each as `name (pid)`.
pub fn format_names(found: &[Process]) -> Vec<String> {
    if found.is_empty() {
        return vec![UNKNOWN.to_owned()];
    }
    found.iter().map(Process::format_name).collect()
}

/// Makes a search yield after every [`READS_PER_YIELD`] files.
#[derive(Debug, Default)]
pub(super) struct Pace(u32);

impl Pace {
    pub(super) async fn before_read(&mut self) {
        self.0 += 1;
        if self.0.is_multiple_of(READS_PER_YIELD) {
            yield_now().await;
        }
    }
}

/// See [`Descendants::search`](super::Descendants::search).
pub(super) async fn find_descendants(command: Option<Pid>, excluded: HashSet<Pid>) -> Vec<Process> {
    let mut found = Vec::new();
    if peek_children(WaitId::All) != Children::None && has_own_proc() {
        found = walk_tree(excluded).await;
    }
    if let Some(command) = command
        && found.iter().all(|process| process.pid != command)
    {
        found.splice(..0, Process::unlisted(command, getpid()));
    }
    found.retain(|process| !process.is_zombie || process.is_child());
    found
}

/// Returns our descendants, without the processes in `seen` and their descendants.
async fn walk_tree(mut seen: HashSet<Pid>) -> Vec<Process> {
    let mut pace = Pace::default();
    let mut visible = list_by_parent(&mut pace).await;
    let mut found = Vec::new();
    let us = getpid();
    seen.insert(us);
    let mut parents = vec![(us, threads_of(us).unwrap_or_default())];
    while let Some((parent, threads)) = parents.pop() {
        let mut children = visible.remove(&parent.as_raw_pid()).unwrap_or_default();
        children.retain(|child| seen.insert(child.pid));
        // Add the hidden children, and those that were started or adopted during the listing.
        for thread in threads {
            pace.before_read().await;
            for child in children_of(parent, thread).unwrap_or_default() {
                if seen.insert(child) {
                    pace.before_read().await;
                    let shown = read_process(child.as_raw_pid());
                    children.extend(shown.or_else(|| Process::unlisted(child, parent)));
                }
            }
        }
        for child in &children {
            let mut threads = vec![child.pid];
            if child.has_several_threads {
                pace.before_read().await;
                threads = threads_of(child.pid).unwrap_or_default();
            }
            parents.push((child.pid, threads));
        }
        found.append(&mut children);
    }
    found
}

/// Whether `/proc` exists, and numbers the processes as we do. After `unshare --pid`, it can belong
/// to the outer namespace, whose numbers would make us signal the wrong processes.
fn has_own_proc() -> bool {
    let us = std::process::id().to_string();
    fs::read_link("/proc/self").is_ok_and(|link| link.as_os_str() == us.as_str())
}

/// Returns all visible processes, by the id of their parent.
async fn list_by_parent(pace: &mut Pace) -> HashMap<i32, Vec<Process>> {
    let mut children = HashMap::<_, Vec<_>>::new();
    for pid in list_ids("/proc").into_iter().flatten() {
        pace.before_read().await;
        if let Some(process) = read_process(pid.as_raw_pid()) {
            children.entry(process.parent).or_default().push(process);
        }
    }
    children
}

fn threads_of(process: Pid) -> io::Result<Vec<Pid>> {
    Ok(list_ids(&format!("/proc/{}/task", process.as_raw_pid()))?.collect())
}

fn list_ids(directory: &str) -> io::Result<impl Iterator<Item = Pid> + use<>> {
    let entries = fs::read_dir(directory)?.flatten();
    Ok(entries.filter_map(|entry| parse_pid(entry.file_name().to_str()?)))
}

/// Returns the children of a visible thread, including hidden ones. Some kernels lack this list.
fn children_of(process: Pid, thread: Pid) -> io::Result<Vec<Pid>> {
    let process = process.as_raw_pid();
    let thread = thread.as_raw_pid();
    let list = fs::read_to_string(format!("/proc/{process}/task/{thread}/children"))?;
    Ok(list.split_whitespace().filter_map(parse_pid).collect())
}

/// Returns the children of this process.
pub(super) fn own_children() -> io::Result<Vec<Pid>> {
    let us = getpid();
    let mut children = Vec::new();
    for thread in threads_of(us)? {
        children.extend(children_of(us, thread)?);
    }
    Ok(children)
}

fn parse_pid(text: &str) -> Option<Pid> {
    Pid::from_raw(text.parse().ok()?)
}

/// Returns the process with this id, if it is visible.
pub fn read_process(pid: i32) -> Option<Process> {
    parse_proc_stat(&String::from_utf8_lossy(
        &fs::read(format!("/proc/{pid}/stat")).ok()?,
    ))
}

/// Parses `/proc/PID/stat`. The process name is between the first and the last parenthesis, and may
/// contain any character.
pub(super) fn parse_proc_stat(stat: &str) -> Option<Process> {
    let (pid, rest) = stat.split_once(" (")?;
    let (name, rest) = rest.rsplit_once(") ")?;
    let fields: Vec<&str> = rest.split(' ').collect();
    let has_several_threads = !matches!(*fields.get(17)?, "0" | "1");
    Some(Process {
        pid: parse_pid(pid)?,
        parent: fields.get(1)?.parse().ok()?,
        group: fields.get(2)?.parse().ok(),
        session: fields.get(3)?.parse().ok(),
        started: fields.get(19)?.parse().ok()?,
        // The state is that of the main thread, which may exit before the others.
        is_zombie: matches!(*fields.first()?, "Z" | "X") && !has_several_threads,
        name: name.to_owned(),
        has_several_threads,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proc_stat_is_parsed_even_if_the_process_name_has_spaces_and_parentheses() {
        let fields = "S 7 8 9 0 -1 0 0 0 0 0 0 0 0 0 20 0 1 0 4711 0";
        let process = parse_proc_stat(&format!("42 (a) (b Z 1 2) {fields}")).unwrap();
        assert_eq!(
            (process.pid.as_raw_nonzero().get(), process.name.as_str()),
            (42, "a) (b Z 1 2")
        );
        assert_eq!(
            (
                process.parent,
                process.group,
                process.started,
                process.is_zombie
            ),
            (7, Some(8), 4711, false)
        );
        assert!(
            parse_proc_stat("42 (gone) Z 7 8 9 0 -1 0 0 0 0 0 0 0 0 0 20 0 1 0 4711")
                .unwrap()
                .is_zombie
        );
        assert_eq!(parse_proc_stat("42 (short) S 7"), None);
    }

    #[test]
    fn a_process_whose_main_thread_alone_has_exited_is_no_zombie() {
        let stat = "42 (worker) Z 7 8 9 0 -1 0 0 0 0 0 0 0 0 0 20 0 2 0 4711";
        assert!(!parse_proc_stat(stat).unwrap().is_zombie);
    }
}
