//! The oracle that bounds the number of connections and commands of a client under all faults. A
//! storm of either is a bug.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;
use std::time::Duration;

use memchr::memmem;

/// The index of a client and the index of an address.
pub(crate) type Path = (usize, usize);

/// The maximum number of connection attempts by one process to one address within
/// [`CONNECTS_WINDOW`]. The backoff between attempts grows to a second.
const CONNECTS_MAX: usize = 36;
const CONNECTS_WINDOW: Duration = Duration::from_secs(10);
/// The maximum number of commands per second from one client to one address. A client that polls
/// for both of the run's locks continuously needs up to 950. Each attempt takes three commands,
/// plus a release if a node in quarantine granted the lock.
const COMMANDS_MAX: u64 = 1200;

#[derive(Default)]
pub(crate) struct RateOracle(Mutex<TrafficCounts>);

#[derive(Default)]
struct TrafficCounts {
    connects: BTreeMap<Path, VecDeque<Duration>>,
    /// For each pair of client and address, the current second and the commands sent in it.
    commands: BTreeMap<Path, (u64, u64)>,
    peak: PeakTraffic,
    violations: Vec<String>,
}

/// The highest connection rate and command rate that were seen on any path.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PeakTraffic {
    pub(crate) connects: usize,
    pub(crate) commands: u64,
}

impl PeakTraffic {
    pub(crate) fn max(self, other: Self) -> Self {
        Self {
            connects: self.connects.max(other.connects),
            commands: self.commands.max(other.commands),
        }
    }
}

impl RateOracle {
    /// Counts a connection. One connection attempt may open `at_once` connections.
    pub(crate) fn handle_connect(&self, path: Path, at_once: usize, now: Duration) {
        let TrafficCounts {
            connects,
            peak: most,
            violations,
            ..
        } = &mut *self.0.lock().unwrap();
        let times = connects.entry(path).or_default();
        times.push_back(now);
        while times
            .front()
            .is_some_and(|time| *time + CONNECTS_WINDOW < now)
        {
            times.pop_front();
        }
        most.connects = most.connects.max(times.len());
        if times.len() == CONNECTS_MAX * at_once + 1 {
            violations.push(format!(
                "client {} connects to node {} all the time",
                path.0, path.1
            ));
        }
    }

    /// Resets the client's connection counts, because a new process starts again with the shortest
    /// reconnect backoff.
    pub(crate) fn handle_process_started(&self, client: usize) {
        self.0
            .lock()
            .unwrap()
            .connects
            .retain(|(of, _), _| *of != client);
    }

    pub(crate) fn handle_written(&self, path: Path, bytes: &[u8], now: Duration) {
        // Each request is an array, which begins with an asterisk on a new line.
        let starts =
            memmem::find_iter(bytes, b"\n*").count() + usize::from(bytes.starts_with(b"*"));
        let commands = u64::try_from(starts).unwrap_or(u64::MAX);
        let TrafficCounts {
            commands: seen,
            peak: most,
            violations,
            ..
        } = &mut *self.0.lock().unwrap();
        let (second, number) = seen.entry(path).or_default();
        if *second != now.as_secs() {
            (*second, *number) = (now.as_secs(), 0);
        }
        let before = *number;
        *number += commands;
        most.commands = most.commands.max(*number);
        if before <= COMMANDS_MAX && COMMANDS_MAX < *number {
            violations.push(format!(
                "client {} floods node {} with commands",
                path.0, path.1
            ));
        }
    }

    /// Returns the peak traffic, and takes the violations that were recorded.
    pub(crate) fn take_results(&self) -> (PeakTraffic, Vec<String>) {
        let mut counts = self.0.lock().unwrap();
        (counts.peak, std::mem::take(&mut counts.violations))
    }
}
