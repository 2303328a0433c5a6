//! What the programs of this package share: the sides that are compared, and what processes and servers say of
//! themselves.

#![allow(clippy::disallowed_methods, reason = "the rule is for the library")]

pub mod sides;
pub mod verdicts;

use std::fmt::{self, Display};
use std::time::Duration;

use redlock_quorum::testing::Nodes;
use rustix::time::{ClockId, clock_gettime};

/// Any error; the programs only print it.
pub type Error = Box<dyn std::error::Error + Send + Sync>;

/// CPU time of all threads of this process, user and system.
#[must_use]
pub fn cpu_time() -> Duration {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// A memory figure in this process's `/proc` status, as `VmRSS`, in bytes; 0 where the system has none.
#[must_use]
pub fn memory(figure: &str) -> usize {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix(figure));
    let kilobytes = line.and_then(|line| line.split_whitespace().nth(1)?.parse::<usize>().ok());
    1024 * kilobytes.unwrap_or(0)
}

/// How often each node has executed these commands together, also in scripts.
///
/// # Errors
///
/// Why a node does not answer.
pub fn calls(nodes: &dyn Nodes, commands: &[&str]) -> Result<Vec<u64>, Error> {
    let mut of_nodes = Vec::new();
    for node in 0..nodes.count() {
        let reply = nodes.ask(node, &["INFO", "commandstats"])?;
        let statistics = reply.text().unwrap_or_default();
        let calls = |command: &&str| {
            let prefix = format!("cmdstat_{command}:calls=");
            let line = statistics
                .lines()
                .find_map(|line| line.strip_prefix(&prefix))?;
            line.split(',').next()?.parse::<u64>().ok()
        };
        of_nodes.push(commands.iter().filter_map(calls).sum());
    }
    Ok(of_nodes)
}

/// How long each node has used the processor.
///
/// # Errors
///
/// Why a node does not answer.
pub fn busy_micros(nodes: &dyn Nodes) -> Result<Vec<f64>, Error> {
    let mut busy = Vec::new();
    for node in 0..nodes.count() {
        let reply = nodes.ask(node, &["INFO", "cpu"])?;
        let info = reply.text().unwrap_or_default();
        let seconds = |field: &str| {
            let value = info.lines().find_map(|line| line.strip_prefix(field))?;
            value.parse::<f64>().ok()
        };
        let user = seconds("used_cpu_user:").unwrap_or(0.0);
        let system = seconds("used_cpu_sys:").unwrap_or(0.0);
        busy.push((user + system) * 1e6);
    }
    Ok(busy)
}

/// What a measured figure has to meet.
#[derive(Clone, Copy, Debug)]
pub enum Bound {
    /// This or more.
    AtLeast(f64),
    /// This or less.
    AtMost(f64),
    /// Less than this.
    Below(f64),
}

impl Bound {
    /// Whether a figure meets it.
    #[must_use]
    pub fn is_met(self, figure: f64) -> bool {
        match self {
            Self::AtLeast(bound) => figure >= bound,
            Self::AtMost(bound) => figure <= bound,
            Self::Below(bound) => figure < bound,
        }
    }
}

impl Display for Bound {
    /// With as many digits as the formatter is told.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (words, bound) = match self {
            Self::AtLeast(bound) => ("at least ", bound),
            Self::AtMost(bound) => ("at most ", bound),
            Self::Below(bound) => ("below ", bound),
        };
        f.write_str(words)?;
        bound.fmt(f)
    }
}
