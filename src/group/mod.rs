//! All nodes of one client: their connections, whose votes count, and questions to all of them.

mod connect;
mod fanout;
#[cfg(any(feature = "config", feature = "tls"))]
mod file_reload;
mod vote_filter;
mod watchdog_thread;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::{FutureExt, join_all};
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::runtime::Handle;
use tokio_util::context::TokioContext;

use crate::config::{LeaseTerms, Settings};
use crate::counters::Counts;
use crate::eligibility::{Clocks, Roster, Terms};
use crate::error::{LockError, NodeFailure, NodeVote, Taken, Votes};
use crate::node::{
    Command, KeyReply, Link, Node, NodeConfig, Notifications, Pending, Role, Trimming,
};
use crate::protocol::{NodeSet, ORDINARY_TTL, RestartGuard, RoundFailure, Vote};
use crate::types::sync::spawn_on;
use crate::types::{Ambient, Claim, Moment, NodeId, Ttl};

pub(crate) use connect::{Internet, Network, SideRuntime};
#[cfg(test)]
pub(crate) use connect::{TAKEOVERS_MAX, Unwatched};
pub(crate) use fanout::{Ballot, Fanout, Reply, arrived_answer, vote_of};
pub(crate) use vote_filter::{Acquiring, VoteFilter};

/// For each node, in the order of the configuration, its live connection or why there is none.
pub(crate) type Links = Vec<Result<Arc<Link>, NodeFailure>>;

/// A node that answers nothing for this many node timeouts counts as hung: its connection is closed and made
/// again. The number is above one because another client's slow command is no failure of the node.
pub(crate) const HUNG_AFTER_NODE_TIMEOUTS: u32 = 4;

/// The first [pause](Nodes::pause); each further one is twice as long.
const FIRST_PAUSE: Duration = Duration::from_millis(1);

/// The pause between two looks at whether nodes have their votes again.
const VOTES_PAUSE: Duration = Duration::from_millis(2);

/// The nodes of one client, with its settings, its clock, and what it knows of the nodes.
pub(crate) struct Nodes {
    pub(crate) settings: Settings,
    pub(crate) ambient: Arc<dyn Ambient>,
    pub(crate) roster: Arc<Roster>,
    pub(crate) filter: Arc<VoteFilter>,
    pub(crate) counts: Arc<Counts>,
    pub(crate) notifications: Arc<Notifications>,
    /// The runtime of the nodes' tasks. The keeper runs there too, because a lock may be acquired on another runtime, which
    /// may end before the lease does.
    pub(crate) runtime: Handle,
    is_tried: AtomicBool,
    nodes: Vec<Node>,
}

/// The roster of a client that has not met its nodes.
fn roster(
    settings: &Settings,
    names: Vec<Arc<str>>,
    now: Moment,
    check_leases: impl Fn() + Send + Sync + 'static,
) -> Roster {
    let values = &settings.values;
    let quorum = settings.quorum;
    let max_ttl = settings.max_ttl.min(Ttl::from_duration(ORDINARY_TTL));
    let clocks = Clocks::new(
        values.clock_guard,
        values.drift,
        max_ttl,
        quorum,
        check_leases,
    );
    let guard = RestartGuard {
        guarding: values.restart_guard,
        clock_drift_factor: values.drift.factor,
        eviction: values.eviction,
        max_ttl,
        are_here: settings.are_here,
    };
    let terms = Terms {
        retention: values.fence_retention().as_secs(),
        only_looks: values.only_looks,
        new_nodes: values.new_nodes,
    };
    Roster::new(names, quorum, terms, guard, now, clocks)
}

impl Nodes {
    /// Starts connecting to every node; must be called within a tokio runtime. `check_leases` has all leases
    /// checked, when their deadlines may have moved.
    pub(crate) fn start(
        settings: Settings,
        ambient: Arc<dyn Ambient>,
        network: &dyn Network,
        notifications: Notifications,
        check_leases: impl Fn() + Send + Sync + 'static,
    ) -> Self {
        let values = settings.values;
        let names: Vec<_> = settings
            .nodes
            .iter()
            .map(|url| Arc::clone(&url.name))
            .collect();
        let counts = Arc::new(Counts::new(&names, Arc::clone(&ambient)));
        let roster = Arc::new(roster(&settings, names, ambient.now(), check_leases));
        let notifications = Arc::new(notifications);
        let nodes = settings.nodes.iter().enumerate().map(|(i, url)| {
            Node::start(NodeConfig {
                name: Arc::clone(&url.name),
                role: Role::Main,
                connector: network.connector(url, values.connect_timeout),
                login: connect::login(&url.name, &url.credentials, values.connect_timeout),
                db: url.db,
                notifications: Arc::clone(&notifications),
                grace: values.node_timeout,
                connect_timeout: values.connect_timeout,
                hung_after: values.node_timeout * HUNG_AFTER_NODE_TIMEOUTS,
                // Clients without fencing remove old tokens as well: those with it may have gone.
                trimming: (!values.only_looks)
                    .then(|| Trimming::new(values.fence_retention(), values.max_clock_skew)),
                node: NodeId(i),
                roster: Arc::clone(&roster),
                counts: Arc::clone(&counts),
                ambient: Arc::clone(&ambient),
            })
        });
        let nodes = nodes.collect();
        Self {
            filter: Arc::new(VoteFilter::new(&settings, Arc::clone(&roster))),
            settings,
            ambient,
            roster,
            counts,
            notifications,
            runtime: Handle::current(),
            is_tried: AtomicBool::new(false),
            nodes,
        }
    }

    /// As [`tried`](Self::tried), until one caller has seen it through.
    pub(crate) async fn connected(&self) {
        if !self.is_tried.load(Ordering::Relaxed) {
            // Each caller for itself, because the future of another one may not be polled any more. In a box, because
            // every lock awaits this, and hardly any has to wait.
            Box::pin(self.with_timers(self.tried())).await;
            self.is_tried.store(true, Ordering::Relaxed);
        }
    }

    /// As [`connected`](Self::connected). Then as [`refresh`](Self::refresh).
    pub(crate) async fn observed(&self) {
        self.connected().await;
        self.refresh().await;
    }

    /// Observes all nodes again if the last observations have expired because the process was paused.
    pub(crate) async fn refresh(&self) {
        if self.roster.is_outdated(self.now()) {
            Box::pin(self.with_timers(self.observe_again())).await;
        }
    }

    /// Awaits a future that needs timers. On a thread without a tokio runtime they run in the client's, so
    /// that a lock can be released from everywhere.
    pub(crate) async fn with_timers<F: Future>(&self, future: F) -> F::Output {
        match Handle::try_current() {
            Ok(_) => future.await,
            Err(_) => TokioContext::new(future, self.runtime.clone()).await,
        }
    }

    /// Returns when the client has tried to connect to every node, or a node timeout after a quorum is
    /// connected. Then waits until the client has announced its nodes: at most a node timeout for all
    /// connected nodes, and where a quorum is connected, at most `connect_timeout` for a quorum. Cancel safe.
    async fn tried(&self) {
        let quorum = self.settings.quorum;
        let timeout = self.settings.values.connect_timeout;
        self.all_tried().await;
        // Before that announcement the nodes' votes do not count.
        let all = self.settings.node_timeout();
        let _ = tokio::time::timeout(all, self.roster.introduced(|_| false)).await;
        if quorum.is_met_by(self.live()) {
            let enough = self.roster.introduced(|nodes| quorum.is_met_by(nodes));
            let _ = tokio::time::timeout(timeout, enough).await;
        }
    }

    async fn all_tried(&self) {
        let mut tries: FuturesUnordered<_> = self.nodes.iter().map(Node::tried).collect();
        while !self.settings.quorum.is_met_by(self.live()) {
            if tries.next().await.is_none() {
                return;
            }
        }
        // The supervisors keep trying to connect to the others in the background.
        let _ = tokio::time::timeout(self.settings.node_timeout(), async {
            while tries.next().await.is_some() {}
        })
        .await;
    }

    /// Looks at all nodes, and waits until enough have a vote again, for at most a node timeout. Some connections may have to
    /// be made again.
    async fn observe_again(&self) {
        self.roster.clocks.jumps.set(());
        let enough = async {
            loop {
                let version = self.roster.version();
                if self.settings.quorum.is_met_by(self.voting()) {
                    return;
                }
                let _ = tokio::time::timeout(VOTES_PAUSE, self.roster.changed_since(version)).await;
            }
        };
        let _ = tokio::time::timeout(self.settings.node_timeout(), enough).await;
    }

    /// Waits for the reconnects that are under way after round number `round` has lost its
    /// connections. Returns whether a quorum votes again. Returns `false` as soon as the remaining
    /// reconnects cannot make a quorum. Cancel safe.
    pub(crate) async fn reconnected(&self, round: u32) -> bool {
        // A command fails before the supervisor has noticed the end of its connection.
        self.pause(round).await;
        loop {
            let mut changes: FuturesUnordered<_> = self.nodes.iter().map(Node::changed).collect();
            let voting = self.voting();
            if self.settings.quorum.is_met_by(voting) {
                return true;
            }
            let reconnecting = self.ids().filter(|node| self.node(*node).is_reconnecting());
            if !self
                .settings
                .quorum
                .is_met_by(voting.union(reconnecting.collect()))
            {
                return false;
            }
            changes.next().await;
        }
    }

    /// The connected nodes whose grants count now.
    fn voting(&self) -> NodeSet {
        let now = self.now();
        let live = self.live().iter();
        live.filter(|node| self.filter.usual_refusal(*node, now).is_none())
            .collect()
    }

    /// Awaits the answers to all releases. Nothing may be held any more. The wait for a node ends when the node
    /// answers nothing for `limit`.
    pub(crate) async fn leave(&self, limit: Duration) {
        join_all(self.nodes.iter().map(|node| node.flush(limit))).await;
        self.roster.leave();
    }

    pub(crate) fn now(&self) -> Moment {
        self.ambient.now()
    }

    /// Any 64 of the 128 random bits do.
    pub(crate) fn random(&self) -> u64 {
        self.ambient.random() as u64
    }

    /// Sleeps after attempt number `attempt`, from 0, before one that is made because others were in the way. The
    /// attempts have to come at different times, so that the pause is random.
    pub(crate) async fn pause(&self, attempt: u32) {
        let longest = self.settings.node_timeout() / 4;
        let pause = FIRST_PAUSE
            .saturating_mul(1 << attempt.min(16))
            .min(longest);
        let random = self.random() as f64 / u64::MAX as f64;
        tokio::time::sleep(pause.mul_f64(0.5 + random)).await;
    }

    pub(crate) fn node(&self, node: NodeId) -> &Node {
        &self.nodes[node.0]
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = NodeId> + use<> {
        (0..self.nodes.len()).map(NodeId)
    }

    /// The live connection to each node, or why there is none.
    pub(crate) fn links(&self) -> Links {
        self.nodes.iter().map(Node::link).collect()
    }

    /// Starts a [side supervisor](Node::start_side) for each node, on the current runtime.
    pub(crate) fn start_side_nodes(&self, network: &dyn Network) -> Arc<[Node]> {
        let names: Vec<_> = self.nodes.iter().map(Node::name).cloned().collect();
        let counts = Arc::new(Counts::new(&names, Arc::clone(&self.ambient)));
        let timeout = self.settings.values.connect_timeout;
        let nodes = self.nodes.iter().zip(&self.settings.nodes);
        // A connector of its own, because the main one has to notice by itself when its address comes
        // to lead to another server.
        nodes
            .map(|(node, url)| {
                node.start_side(network.connector(url, timeout), Arc::clone(&counts))
            })
            .collect()
    }

    /// Spawns a task on the client's runtime.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        spawn_on(&self.runtime, self.ambient.task(task.boxed()));
    }

    /// Whether the runtime has ended in which the client was connected.
    pub(crate) fn have_ended(&self) -> bool {
        self.nodes
            .iter()
            .all(|node| matches!(node.link(), Err(NodeFailure::RuntimeEnded)))
    }

    /// The nodes with a live connection.
    pub(crate) fn live(&self) -> NodeSet {
        self.ids()
            .filter(|node| self.node(*node).link().is_ok())
            .collect()
    }

    /// Why the grant of a connected node does not count at `now`. While too few nodes are connected for a quorum,
    /// `NotObserved` is left out: the error is to blame the nodes that are down.
    pub(crate) fn refusal(
        &self,
        node: NodeId,
        links: &Links,
        now: Moment,
        latest_start: Moment,
    ) -> Option<NodeFailure> {
        let link = links[node.0].as_ref().ok()?;
        let refusal = self.filter.refusal_over(node, link, now, latest_start)?;
        let connected = self.ids().filter(|node| links[node.0].is_ok()).collect();
        let is_of_use = self.settings.quorum.is_met_by(connected);
        (is_of_use || refusal != NodeFailure::NotObserved).then_some(refusal)
    }

    pub(crate) fn is_quarantined(&self, node: NodeId, now: Moment) -> bool {
        let refusal = self.filter.usual_refusal(node, now);
        self.node(node).link().is_ok() && matches!(refusal, Some(NodeFailure::Quarantined { .. }))
    }

    /// By when the grants for a lease of these terms have to count. Those of nodes whose clocks have gained count
    /// later, and the lock waits for them, unless the others are a quorum: then this is `now`.
    pub(crate) fn latest_start(&self, links: &Links, terms: LeaseTerms, now: Moment) -> Moment {
        let validity = self.settings.values.drift.validity(terms.ttl);
        let latest = now + validity.saturating_sub(terms.min_validity);
        if !self.roster.clocks.gains.are_any(now) {
            return latest;
        }
        let count_at_once = self
            .ids()
            .filter(|node| links[node.0].is_ok() && self.filter.refusal(*node, now, now).is_none());
        if self.settings.quorum.is_met_by(count_at_once.collect()) {
            now
        } else {
            latest
        }
    }

    /// Sends a command to these nodes only; the other nodes are left out of the round.
    pub(crate) fn ask<R: Ballot>(
        &self,
        nodes: NodeSet,
        command: &Command<R>,
    ) -> Fanout<Pending<R>> {
        self.fan_out(nodes, |_, link| link.wire.send(command.clone()))
    }

    /// Asks these nodes to extend keys, by a command that is queued after `sent_at`. `handle` gets each vote that is awaited.
    pub(crate) fn extend<H: Fn(NodeId, Vote) + Clone>(
        &self,
        nodes: NodeSet,
        command: &Command<KeyReply>,
        sent_at: Moment,
        handle: H,
    ) -> Fanout<impl Future<Output = Reply<KeyReply>> + Unpin + use<H>> {
        self.fan_out(nodes, |node, link| {
            let filter = Arc::clone(&self.filter);
            let handle = handle.clone();
            link.wire.send(command.clone()).map(move |reply| {
                let reply = filter.renewed(node, &link, sent_at, reply);
                handle(node, vote_of(&reply));
                reply
            })
        })
    }

    /// Has `send` ask those of these nodes that are connected.
    pub(crate) fn fan_out<A: Ballot, F: Future<Output = Reply<A>> + Unpin>(
        &self,
        nodes: NodeSet,
        send: impl Fn(NodeId, Arc<Link>) -> F,
    ) -> Fanout<F> {
        let mut fanout = Fanout::new(self.settings.quorum);
        fanout.asked = nodes;
        for node in nodes.iter() {
            match self.node(node).link() {
                Ok(link) => fanout.answers.push((node, send(node, link))),
                Err(failure) => fanout.votes[node.0] = NodeVote::Unknown(failure),
            }
        }
        fanout
    }

    /// Awaits these answers in the background. A command whose answer is dropped may never leave the process.
    pub(crate) fn see_through<A>(
        &self,
        answers: Vec<(NodeId, impl Future<Output = Reply<A>> + Send + 'static)>,
    ) {
        for (node, answer) in answers {
            self.node(node).see_through(answer);
        }
    }

    /// The votes with the names of their nodes.
    pub(crate) fn votes(&self, votes: Vec<NodeVote>) -> Votes {
        let names = self.nodes.iter().map(|node| Arc::clone(node.name()));
        Votes::new(self.settings.quorum, names.zip(votes))
    }

    /// The error of a round that did not win.
    pub(crate) fn failed(
        &self,
        claim: &Claim,
        failure: RoundFailure,
        votes: Vec<NodeVote>,
        taken: Vec<Taken>,
    ) -> LockError {
        let resource = claim.name().to_owned();
        let votes = self.votes(votes);
        match failure {
            RoundFailure::Contended => LockError::Contended {
                resource,
                votes,
                taken,
            },
            RoundFailure::NoQuorum if self.have_ended() => LockError::RuntimeEnded,
            RoundFailure::NoQuorum => LockError::NoQuorum {
                resource,
                needed: self.settings.quorum.needed(),
                votes,
            },
        }
    }
}
