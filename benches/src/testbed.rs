//! The nodes of one condition, and the connections of all sides to them.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use redlock_bench::Error;
use redlock_bench::sides::{Locker, Side};
use redlock_quorum::Redlock;
use redlock_quorum::testing::{Clients, Durability, Link, Linked, LocalCluster};
use tokio::runtime::{Builder, Handle};

use crate::batch::{self, Sample};
use crate::plan::{Broken, Cell, Condition, Runtime};

/// The handles of both runtimes of tokio: the multi-thread one is the program's own, the other has a thread of its
/// own.
#[derive(Clone)]
pub(crate) struct Runtimes {
    multi: Handle,
    current: Handle,
}

impl Runtimes {
    /// Must be called within the multi-thread runtime.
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

/// One set of nodes, and the connections to it: one for each runtime and side that a section needs.
pub(crate) struct Bed {
    nodes: Linked<LocalCluster>,
    pub(crate) condition: Condition,
    runtimes: Runtimes,
    connected: BTreeMap<(Runtime, Side), Locker>,
}

impl Bed {
    /// Starts the nodes of a condition. The fault comes later.
    pub(crate) fn start(condition: Condition, runtimes: &Runtimes) -> Result<Self, Error> {
        let cluster = LocalCluster::builder()
            .nodes(condition.nodes)
            .durability(Durability::Volatile)
            .start()?;
        let nodes = Linked::new(cluster, 1)?;
        let link = Link::Slow {
            latency: condition.round_trip / 2,
            jitter: Duration::ZERO,
        };
        for node in 0..condition.nodes {
            nodes.set_link(Clients::All, node, link);
        }
        Ok(Self {
            nodes,
            condition,
            runtimes: runtimes.clone(),
            connected: BTreeMap::new(),
        })
    }

    /// Runs a batch with distinct names of equal length. The first of a side connects it.
    pub(crate) async fn run(&mut self, cell: Cell, length: Duration) -> Result<Sample, Error> {
        let Cell { condition, side } = cell;
        let runtime = self.runtimes.of(condition.runtime);
        let connection = (condition.runtime, side);
        if !self.connected.contains_key(&connection) {
            let urls = if condition.round_trip.is_zero() {
                self.cluster().urls()
            } else {
                self.nodes.urls(0)
            };
            let connect = async move { side.connect(&urls, Redlock::builder()).await };
            let locker = runtime.spawn(connect).await??;
            self.connected.insert(connection, locker);
        }
        let names = (0..condition.tasks).map(|task| {
            let runtime = condition.runtime as usize;
            let side = side as usize;
            format!("bench:{runtime}{side:02}:{task:06}")
        });
        let batch = batch::run(self.connected[&connection].clone(), names.collect(), length);
        runtime.spawn(batch).await?
    }

    /// Makes the fault happen, to the last nodes.
    pub(crate) fn break_nodes(&self) -> Result<(), Error> {
        for node in self.broken() {
            match self.condition.fault.kind {
                Broken::Hung => self.cluster().pause(node)?,
                Broken::Dead => self.cluster().kill(node)?,
            }
        }
        Ok(())
    }

    /// Whether every client of this library has stopped sending to the broken nodes.
    pub(crate) fn has_given_up(&self) -> bool {
        let has_given_up = |locker: &Locker| match locker {
            Locker::Ours(redlock, _) => {
                let nodes = &redlock.nodes()[self.broken()];
                nodes.iter().all(|node| node.failure().is_some())
            }
            Locker::Floor(_) | Locker::Rslock(_) | Locker::Redlock(_) => true,
        };
        self.connected.values().all(has_given_up)
    }

    fn broken(&self) -> Range<usize> {
        let nodes = self.condition.nodes;
        nodes - self.condition.fault.nodes..nodes
    }

    /// Checks that no key is left on any node: a side that leaves keys behind has an unfair advantage.
    pub(crate) fn check_empty(&self) -> Result<(), Error> {
        for node in 0..self.condition.nodes {
            let keys = self.cluster().keys(node)?;
            if !keys.is_empty() {
                return Err(format!("node {node} still has {} keys: {keys:?}", keys.len()).into());
            }
        }
        Ok(())
    }

    /// Name and version of the servers.
    pub(crate) fn server(&self) -> Result<String, Error> {
        let reply = self.cluster().command(0, &["INFO", "server"])?;
        let info = reply.text().unwrap_or_default();
        let field = |name: &str| info.lines().find_map(|line| line.strip_prefix(name));
        match (field("valkey_version:"), field("redis_version:")) {
            (Some(version), _) => Ok(format!("Valkey {version}")),
            (None, Some(version)) => Ok(format!("Redis {version}")),
            (None, None) => Err("the server does not say its version".into()),
        }
    }

    fn cluster(&self) -> &LocalCluster {
        self.nodes.nodes()
    }
}
