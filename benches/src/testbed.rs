//! The testbed: the nodes for one condition, and the connections of all sides to these nodes.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use redlock_bench::sides::{Call, Locker, Side};
use redlock_bench::{Error, node_cpu_micros};
use redlock_quorum::Redlock;
use redlock_quorum::testing::{Clients, Durability, Link, Linked, LocalCluster};
use tokio::runtime::{Builder, Handle};

use crate::batch::{self, Sample};
use crate::plan::{Cell, Condition, FaultKind, Runtime};

/// The token of the holder that refuses tries.
const HOLDER: &str = "localhost:12345:0123456789ab7def8123456789abcdef";

/// Handles to the two tokio runtimes under test. The multi-thread runtime is the program's main
/// runtime. The current-thread runtime runs on a separate thread.
#[derive(Clone)]
pub(crate) struct Runtimes {
    multi: Handle,
    current: Handle,
}

impl Runtimes {
    /// Starts the current-thread runtime. Must be called from within the multi-thread runtime.
    pub(crate) fn start() -> Result<Self, Error> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let current = runtime.handle().clone();
        std::thread::spawn(move || runtime.block_on(std::future::pending::<()>()));
        Ok(Self {
            multi: Handle::current(),
            current,
        })
    }

    fn of(&self, runtime: Runtime) -> &Handle {
        match runtime {
            Runtime::MultiThread => &self.multi,
            Runtime::CurrentThread => &self.current,
        }
    }
}

/// A testbed: one set of nodes, with a connected client for each runtime and side that a section
/// uses.
pub(crate) struct Testbed {
    nodes: Linked<LocalCluster>,
    pub(crate) condition: Condition,
    runtimes: Runtimes,
    connected: BTreeMap<ClientKey, Locker>,
}

/// What distinguishes the clients of a testbed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ClientKey {
    runtime: Runtime,
    side: Side,
}

struct NodeUsage {
    /// The mean of all nodes.
    cpu: Duration,
    /// The first node's socket reads, if it reports them. They stand in for the client's writes,
    /// which other crates do not count.
    reads: f64,
}

impl Testbed {
    /// Starts the nodes for a condition. The condition's fault is applied later, by `break_nodes`.
    pub(crate) fn start(condition: Condition, runtimes: &Runtimes) -> Result<Self, Error> {
        Ok(Self {
            nodes: start_nodes(condition)?,
            condition,
            runtimes: runtimes.clone(),
            connected: BTreeMap::new(),
        })
    }

    /// Runs one batch, in which the tasks lock distinct names of equal length. A side is connected
    /// on its first batch.
    pub(crate) async fn run(&mut self, cell: Cell, length: Duration) -> Result<Sample, Error> {
        let Cell { condition, side } = cell;
        let runtime = self.runtimes.of(condition.runtime);
        let connection = ClientKey {
            runtime: condition.runtime,
            side,
        };
        if !self.connected.contains_key(&connection) {
            let urls = urls(&self.nodes, condition.round_trip);
            let connect = async move { side.connect(&urls, Redlock::builder()).await };
            let locker = runtime.spawn(connect).await??;
            self.connected.insert(connection, locker);
        }
        let names = (0..condition.tasks).map(|task| {
            let runtime = condition.runtime as usize;
            let side = side as usize;
            format!("bench:{runtime}{side:02}:{task:06}")
        });
        let names: Vec<_> = names.collect();
        let requests = match condition.call {
            Call::Cycle => 2.0,
            Call::RefusedTry => {
                self.occupy(&names)?;
                1.0
            }
        };
        let locker = self.connected[&connection].clone();
        let batch = batch::run(locker, condition.call, names, length);
        let before = self.node_usage()?;
        let mut sample = runtime.spawn(batch).await??;
        if let (Some(before), Some(after)) = (before, self.node_usage()?) {
            let cycles = sample.cycles as f64;
            sample.node_cpu = after.cpu.saturating_sub(before.cpu).div_f64(cycles);
            sample.calls_per_write = requests * cycles / (after.reads - before.reads);
        }
        Ok(sample)
    }

    /// Gives each of `names` a holder on all nodes, for the life of the testbed.
    fn occupy(&self, names: &[String]) -> Result<(), Error> {
        let mut command = vec!["MSET"];
        command.extend(names.iter().flat_map(|name| [name.as_str(), HOLDER]));
        for node in 0..self.condition.nodes {
            self.cluster().command(node, &command)?;
        }
        Ok(())
    }

    /// Returns the work that a node has done so far. `None` if the condition has a fault, because
    /// a faulty node does not reply.
    fn node_usage(&self) -> Result<Option<NodeUsage>, Error> {
        if self.condition.fault.nodes > 0 {
            return Ok(None);
        }
        let micros: f64 = node_cpu_micros(self.cluster())?.iter().sum();
        let mean = micros / self.condition.nodes as f64;
        let reply = self.cluster().command(0, &["INFO", "stats"])?;
        let mut lines = reply.text().unwrap_or_default().lines();
        let reads = lines.find_map(|line| line.strip_prefix("total_reads_processed:"));
        Ok(Some(NodeUsage {
            cpu: Duration::from_secs_f64(mean / 1e6),
            reads: reads.map_or(Ok(f64::NAN), str::parse)?,
        }))
    }

    /// Applies the condition's fault to the last nodes of the testbed.
    pub(crate) fn break_nodes(&self) -> Result<(), Error> {
        for node in self.faulty_nodes() {
            match self.condition.fault.kind {
                FaultKind::Hung => self.cluster().pause(node)?,
                FaultKind::Dead => self.cluster().kill(node)?,
            }
        }
        Ok(())
    }

    /// Whether every redlock-quorum client has stopped sending to the faulty nodes.
    pub(crate) fn has_detected_fault(&self) -> bool {
        let has_given_up = |locker: &Locker| match locker {
            Locker::Ours(redlock, _) => {
                let nodes = &redlock.nodes()[self.faulty_nodes()];
                nodes.iter().all(|node| node.failure().is_some())
            }
            Locker::Baseline(_) | Locker::Replay(..) | Locker::Rslock(_) | Locker::Redlock(_) => {
                true
            }
        };
        self.connected.values().all(has_given_up)
    }

    fn faulty_nodes(&self) -> Range<usize> {
        let nodes = self.condition.nodes;
        nodes - self.condition.fault.nodes..nodes
    }

    /// Checks that no key remains on any node. A side that leaves keys behind would have an unfair
    /// advantage.
    pub(crate) fn check_empty(&self) -> Result<(), Error> {
        for node in 0..self.condition.nodes {
            let keys = self.cluster().keys(node)?;
            if !keys.is_empty() {
                return Err(format!("node {node} still has {} keys: {keys:?}", keys.len()).into());
            }
        }
        Ok(())
    }

    /// Returns the product name and version of the servers.
    pub(crate) fn server(&self) -> Result<String, Error> {
        let reply = self.cluster().command(0, &["INFO", "server"])?;
        let info = reply.text().unwrap_or_default();
        let field = |name: &str| info.lines().find_map(|line| line.strip_prefix(name));
        match (field("valkey_version:"), field("redis_version:")) {
            (Some(version), _) => Ok(format!("Valkey {version}")),
            (None, Some(version)) => Ok(format!("Redis {version}")),
            (None, None) => Err("the server does not report its version".into()),
        }
    }

    fn cluster(&self) -> &LocalCluster {
        self.nodes.nodes()
    }
}

/// Starts the nodes of a condition, and the links that delay their traffic.
pub(crate) fn start_nodes(condition: Condition) -> Result<Linked<LocalCluster>, Error> {
    let durability = if condition.is_durable {
        Durability::Always
    } else {
        Durability::Volatile
    };
    let cluster = LocalCluster::builder()
        .nodes(condition.nodes)
        .durability(durability)
        .start()?;
    let nodes = Linked::new(cluster, 1)?;
    let link = Link::Slow {
        latency: condition.round_trip / 2,
        jitter: Duration::ZERO,
    };
    for node in 0..condition.nodes {
        nodes.set_link(Clients::All, node, link);
    }
    Ok(nodes)
}

/// Returns the addresses at which clients reach the nodes: without the links if these add no delay.
pub(crate) fn urls(nodes: &Linked<LocalCluster>, round_trip: Duration) -> Vec<String> {
    if round_trip.is_zero() {
        nodes.nodes().urls()
    } else {
        nodes.urls(0)
    }
}
