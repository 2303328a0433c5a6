//! The cluster topologies and the kinds of locks with which the common cases run.

use std::time::Duration;

use redlock_quorum::testing::LocalCluster;
use redlock_quorum::{Guard, Redlock, RedlockBuilder};

use crate::access::{Access, Gate, Servers, assert_nothing_was_refused};
use crate::lock_kinds::{Kind, Lock};
use crate::support::{FOREIGN, LONG, SLACK, eventually, is_kvrocks, plant, queues, value};

/// A cluster with its faults. The faulty nodes come first in the list, so that a client that asks
/// one node after the other reaches them first.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Topology {
    nodes: usize,
    /// Number of nodes that are killed before the client connects.
    dead: usize,
    /// Number of nodes that are stopped after the client has connected, so that commands to them are sent and
    /// not answered.
    paused: usize,
    access: Access,
    /// Whether each node is a Redis Cluster.
    servers: Servers,
    kind: Kind,
}

impl Topology {
    pub(crate) fn three() -> Self {
        Self::of(3)
    }

    pub(crate) fn one() -> Self {
        Self::of(1)
    }

    /// Even: the quorum is 3, so four nodes tolerate no more failures than three.
    pub(crate) fn four() -> Self {
        Self::of(4)
    }

    pub(crate) fn one_dead() -> Self {
        Self {
            dead: 1,
            ..Self::of(3)
        }
    }

    pub(crate) fn two_paused() -> Self {
        Self {
            paused: 2,
            ..Self::of(5)
        }
    }

    pub(crate) fn mutex() -> Self {
        Self::guarded(Kind::Mutex)
    }

    pub(crate) fn multi() -> Self {
        Self::guarded(Kind::Multi)
    }

    pub(crate) fn writer() -> Self {
        Self::guarded(Kind::Writer)
    }

    pub(crate) fn slot() -> Self {
        Self::guarded(Kind::Slot)
    }

    pub(crate) fn leader() -> Self {
        Self::guarded(Kind::Leader)
    }

    pub(crate) fn clusters() -> Self {
        Self::clustered(Kind::Mutex)
    }

    pub(crate) fn clusters_multi() -> Self {
        Self::clustered(Kind::Multi)
    }

    pub(crate) fn clusters_writer() -> Self {
        Self::clustered(Kind::Writer)
    }

    pub(crate) fn clusters_slot() -> Self {
        Self::clustered(Kind::Slot)
    }

    fn of(nodes: usize) -> Self {
        let servers = Servers::Masters;
        Self {
            nodes,
            dead: 0,
            paused: 0,
            access: Access::Open,
            servers,
            kind: Kind::Mutex,
        }
    }

    /// Three nodes with the minimal ACL rule, which shows that no kind of lock needs more
    /// permissions.
    fn guarded(kind: Kind) -> Self {
        let access = if is_kvrocks() {
            println!("SKIPPED the ACL rule and TLS: Kvrocks has no users");
            Access::Open
        } else {
            Access::Guarded
        };
        Self {
            access,
            kind,
            ..Self::of(3)
        }
    }

    fn clustered(kind: Kind) -> Self {
        Self {
            servers: Servers::Clusters,
            ..Self::guarded(kind)
        }
    }

    pub(crate) async fn start(self) -> World {
        let gate = Gate::new(self.access, self.servers);
        let cluster = gate.start(self.nodes);
        for node in 0..self.dead {
            cluster.kill(node).unwrap();
        }
        let redlock = gate.builder(&cluster).connect().await.unwrap();
        let other = gate.builder(&cluster).connect().await.unwrap();
        let world = World {
            topology: self,
            gate,
            cluster,
            redlock,
            other,
        };
        for node in world.paused() {
            world.cluster.pause(node).unwrap();
        }
        world
    }
}

/// A running cluster, and two clients that know nothing of each other.
pub(crate) struct World {
    topology: Topology,
    gate: Gate,
    pub(crate) cluster: LocalCluster,
    pub(crate) redlock: Redlock,
    pub(crate) other: Redlock,
}

impl World {
    /// A lock of the kind that the case is about.
    pub(crate) fn of(&self, client: &Redlock, name: &str) -> Lock {
        self.topology.kind.of(client, name)
    }

    /// The first client's lock of that kind.
    pub(crate) fn ours(&self, name: &str) -> Lock {
        self.of(&self.redlock, name)
    }

    /// The second client's lock of that kind.
    pub(crate) fn theirs(&self, name: &str) -> Lock {
        self.of(&self.other, name)
    }

    /// The key of such a lock.
    pub(crate) fn key(&self, name: &str) -> String {
        self.topology.servers.key(&self.topology.kind.key(name))
    }

    pub(crate) fn quorum(&self) -> usize {
        self.topology.nodes / 2 + 1
    }

    /// The nodes that answer, unless the case has killed them.
    pub(crate) fn living(&self) -> std::ops::Range<usize> {
        self.topology.dead + self.topology.paused..self.topology.nodes
    }

    fn paused(&self) -> std::ops::Range<usize> {
        self.topology.dead..self.topology.dead + self.topology.paused
    }

    /// A further client. The paused nodes are already paused when it connects.
    pub(crate) fn builder(&self) -> RedlockBuilder {
        self.gate.builder(&self.cluster)
    }

    /// Sets the key of a lock as another owner on just enough nodes that a lock on it misses its quorum.
    pub(crate) fn plant_against_a_quorum(&self, name: &str) -> std::ops::Range<usize> {
        let start = self.living().start;
        let planted = start..start + self.living().len() - self.quorum() + 1;
        for node in planted.clone() {
            plant(&self.cluster, node, &self.key(name));
        }
        planted
    }

    pub(crate) fn plant_everywhere(&self, name: &str) {
        for node in self.living() {
            plant(&self.cluster, node, &self.key(name));
        }
    }

    /// The value of the key of a lock on each living node.
    pub(crate) fn values(&self, name: &str) -> Vec<Option<String>> {
        self.living()
            .map(|node| value(&self.cluster, node, &self.key(name)))
            .collect()
    }

    /// Whether a quorum has the key of this holder.
    pub(crate) fn holds(&self, name: &str, guard: &Guard) -> bool {
        let values = self.values(name).into_iter().flatten();
        values.filter(|value| value == guard.token()).count() >= self.quorum()
    }

    /// Checks that a lock still belongs to the other owner, everywhere.
    #[track_caller]
    pub(crate) fn is_left_alone(&self, name: &str) {
        for value in self.values(name) {
            assert_eq!(value.as_deref(), Some(FOREIGN), "{name}");
        }
    }

    /// Waits until no living node has the key of a lock, which must happen long before it would expire.
    #[track_caller]
    pub(crate) fn gone(&self, name: &str) -> impl Future<Output = ()> {
        eventually(SLACK, format!("{name} is gone"), || {
            self.values(name).iter().all(Option::is_none)
        })
    }

    /// Heals what can be healed, and checks that no lock is left on any node, long before it would expire.
    #[track_caller]
    pub(crate) fn ends_without_keys(self) -> impl Future<Output = ()> {
        self.ends_with_keys(&[])
    }

    /// Like [`ends_without_keys`](Self::ends_without_keys), except for the keys of these locks, which are
    /// another owner's.
    #[track_caller]
    pub(crate) fn ends_with_keys(self, foreign: &[&str]) -> impl Future<Output = ()> {
        const { assert!(LONG.as_secs() > 2 * END.as_secs()) };
        for node in self.paused() {
            self.cluster.resume(node).unwrap();
        }
        let what = format!("no key but {foreign:?} on any node, {:?}", self.topology);
        let foreign: Vec<String> = foreign
            .iter()
            .map(|name| self.topology.kind.key(name))
            .collect();
        let clean = move |world: &Self| {
            let running = world.topology.dead..world.topology.nodes;
            let mut keys = running
                .clone()
                .filter_map(|node| world.cluster.keys(node).ok())
                .flatten();
            let no_queues = || {
                running
                    .clone()
                    .all(|node| queues(&world.cluster, node).is_empty())
            };
            keys.all(|key| foreign.contains(&key)) && no_queues()
        };
        async move {
            eventually(END, what, || clean(&self)).await;
            for node in 0..self.topology.nodes {
                assert_nothing_was_refused(&self.cluster, node);
            }
        }
    }
}

/// A node that was abandoned while it was stopped is connected again within a second, and gets its releases
/// again. Its queues do not, and expire within ten seconds.
const END: Duration = Duration::from_secs(25);

/// Makes each case, an `async fn(World)`, a test on three nodes, and one on each topology that is
/// listed after it, because a different factor decides the result there.
macro_rules! cases {
    ($($case:ident: $($topology:ident)*;)+) => {
        $(mod $case {
            $crate::topology::cases!(@ $case three $($topology)*);
        })+
    };
    (@ $case:ident $($topology:ident)+) => {
        $(#[tokio::test(flavor = "multi_thread")]
        async fn $topology() {
            super::$case($crate::topology::Topology::$topology().start().await).await;
        })+
    };
}
pub(crate) use cases;
