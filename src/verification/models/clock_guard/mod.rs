//! A model of the clock guard: clients and three nodes whose clocks run fast and jump, without
//! restarts.
//!
//! The shipped `ClockHistory`, `ClockJumps`, `jump_against_peers`, `NodeRecord::after_observation`
//! and `LeaseState` make the decisions. Time passes in steps of [`STEP`]. In each step, a node's
//! clock may or may not run ahead by the drift factor. Each clock jump of a scenario happens at
//! most once, at any time, between any two observations or commands of any client.
//!
//! Running clients observe all nodes whenever time has passed. The exception is the first client,
//! which holds the lock and is partitioned. A client that starts later observes only the nodes from
//! which it requests the lock.

mod tests;

use std::sync::Arc;
use std::time::Duration;

use stateright::{Model, Property};

use crate::protocol::{
    ClockHistory, ClockJumps, ClockOffset, ClockReading, Decision, Drift, DriftAllowance,
    FenceProposal, LeaseState, NodeRecord, NodeView, Observation, Quorum, RaiseOutcome, Vote,
    jump_against_peers, membership_in_use_period,
};
use crate::types::{Moment, NodeId, Ttl};

const NODES: usize = 3;
/// The length of one step of time.
const STEP: Duration = Duration::from_secs(1);
const DRIFT: Drift = Drift {
    floor: Duration::ZERO,
    ..Drift::USUAL
};
/// How much a fast clock gains in one time step.
const DRIFT_PER_STEP: Duration = Duration::from_millis(10);

const ONE_HOLDER: &str = "one holder at a time";

/// The rules by which attempts count grants. Every variant except `Shipped` deliberately omits a
/// rule.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Rule {
    Shipped,
    NoGuard,
    /// Clients read a node's clock only in observations, and not with each grant.
    ClockNotReadOnGrant,
    /// A newly started client ignores the recorded clock offsets, and so trusts every clock.
    RecordedOffsetsIgnored,
    /// A client records a node's clock offsets even after it has detected a jump of that clock.
    OffsetsWrittenAfterJump,
    /// After a clock jump, a client delays grants only for its own TTL. That does not protect the
    /// longer leases of other clients.
    OwnTtlOnly,
    /// A grant counts immediately, even though a clock jump may have expired the key of a lease
    /// that is still valid.
    GrantNotDelayed,
}

#[derive(Clone, Debug)]
struct ClockGuardModel {
    rule: Rule,
    /// The number of time steps in the search.
    steps: u64,
    /// The clock jumps that may happen, each as a node and the size of its jump.
    possible_jumps: Vec<(usize, Duration)>,
    /// Whether all node clocks run fast, by [`DRIFT_PER_STEP`].
    clocks_run_fast: bool,
    clients: Vec<ClientSpec>,
    /// The steps that are applied before the search begins.
    setup_steps: Vec<Step>,
}

/// The configuration of a client in a scenario.
#[derive(Clone, Copy, Debug)]
struct ClientSpec {
    /// The TTL of the client's lease, in time steps.
    ttl: u32,
    arrives: Arrival,
    /// The nodes that the client's attempt reaches.
    reaches: [bool; NODES],
}

/// Whether a client runs from the beginning, or starts at some point during the search.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Arrival {
    AtStart,
    Later,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq)]
struct State {
    now: u64,
    nodes: [Node; NODES],
    clients: Vec<Client>,
    /// The clock jumps that have happened, as a bit set of indexes into `possible_jumps`.
    happened: u8,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq)]
struct Node {
    /// How far the node's clock is ahead of true time.
    ahead: Duration,
    record: NodeRecord,
    /// The owner of the key, and when it expires by the node's clock.
    key: Option<(usize, Duration)>,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq)]
struct Client {
    has_started: bool,
    clocks: [ClockHistory; NODES],
    jumps: Arc<ClockJumps>,
    seen: [Option<(NodeRecord, ClockReading)>; NODES],
    phase: Phase,
    lease: LeaseState,
    votes: [Option<Vote>; NODES],
}

#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq)]
enum Phase {
    Idle,
    Acquiring,
    Holding,
    Failed,
}

/// A transition of the model. In a variant with two fields, they are a client and a node.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    TimePasses,
    ClockJump(usize),
    StartClient(usize),
    StartAttempt(usize),
    Execute(usize, usize),
}

/// The true time at step `now`. It starts at 1000 s instead of zero, so that it is larger than the
/// age of any clock reading that matters.
fn true_time(now: u64) -> Duration {
    Duration::from_secs(1_000 + now)
}

fn moment_at(now: u64) -> Moment {
    Moment::from_nanos(0) + true_time(now)
}

fn ttl_of_steps(steps: u32) -> Ttl {
    Ttl::from_duration(STEP * steps)
}

impl State {
    fn node_time(&self, node: usize) -> Duration {
        true_time(self.now) + self.nodes[node].ahead
    }

    fn clock_reading(&self, node: usize) -> ClockReading {
        ClockReading::at(moment_at(self.now), self.node_time(node).as_micros() as u64)
    }

    fn holder_count(&self) -> usize {
        let clients = self.clients.iter();
        let holders = clients.filter(|client| client.phase == Phase::Holding);
        holders
            .filter(|client| client.lease.deadline(moment_at(self.now)).is_some())
            .count()
    }
}

impl ClockGuardModel {
    /// The longest TTL of any client, as far as `client` knows.
    fn longest_known_ttl(&self, client: usize) -> Ttl {
        let longest = self.clients.iter().map(|plan| plan.ttl).max();
        let own = self.clients[client].ttl;
        let ignores_others = self.rule == Rule::OwnTtlOnly;
        ttl_of_steps(longest.filter(|_| !ignores_others).unwrap_or(own))
    }

    fn longest_ttl_with_drift(&self, client: usize) -> Duration {
        let longest = self.longest_known_ttl(client).as_duration();
        longest.mul_f64(1.0 + DRIFT.factor)
    }

    fn handle_clock_reading(&self, client: &mut Client, node: usize, reading: ClockReading) {
        let jump = client.clocks[node].handle_reading(reading, DriftAllowance::new(DRIFT));
        if self.rule != Rule::NoGuard {
            client.jumps.handle_reading(NodeId(node), reading, jump);
        }
    }

    /// Creates the lease state for a new attempt of `client`.
    fn new_lease_state(&self, client: usize, jumps: &Arc<ClockJumps>, now: u64) -> LeaseState {
        let ttl = ttl_of_steps(self.clients[client].ttl);
        let mut lease = LeaseState::exact(
            Quorum::majority(NODES),
            ttl,
            FenceProposal::Off,
            moment_at(now),
        );
        lease.set_clocks(DRIFT, jumps);
        lease
    }

    fn state_before_setup(&self) -> State {
        let client = |number: usize| {
            let gains = ClockJumps::new(
                Quorum::majority(NODES),
                Duration::ZERO,
                self.longest_ttl_with_drift(number),
            );
            let gains = Arc::new(gains);
            Client {
                has_started: false,
                clocks: Default::default(),
                lease: self.new_lease_state(number, &gains, 0),
                jumps: gains,
                seen: Default::default(),
                phase: Phase::Idle,
                votes: [None; NODES],
            }
        };
        let node = |i: usize| Node {
            ahead: Duration::ZERO,
            record: NodeRecord::after_observation(None, &observation_at(i, 0, Vec::new())),
            key: None,
        };
        let mut state = State {
            now: 0,
            nodes: [0, 1, 2].map(node),
            clients: (0..self.clients.len()).map(client).collect(),
            happened: 0,
        };
        for (i, plan) in self.clients.iter().enumerate() {
            if plan.arrives == Arrival::AtStart {
                self.start_client(&mut state, i);
            }
        }
        state
    }

    /// Starts a client. It observes its nodes twice, because it can record the offsets between
    /// their clocks only after it has read all of them.
    fn start_client(&self, state: &mut State, client: usize) {
        state.clients[client].has_started = true;
        self.observe_all(state, client);
        self.observe_all(state, client);
    }

    fn observe_all(&self, state: &mut State, client: usize) {
        let ClientSpec {
            arrives,
            reaches: asks,
            ..
        } = self.clients[client];
        for node in (0..NODES).filter(|node| arrives == Arrival::AtStart || asks[*node]) {
            self.observe(state, client, node);
        }
    }

    fn observe(&self, state: &mut State, number: usize, node: usize) {
        let reading = state.clock_reading(node);
        let client = &mut state.clients[number];
        self.handle_clock_reading(client, node, reading);
        let clocks = self.offsets_to_record(client, node, reading);
        let old = &mut state.nodes[node].record;
        let record = NodeRecord::after_observation(
            Some(&*old),
            &observation_at(node, reading.clock, clocks),
        );
        // Store the node record only if its clock offsets changed. Otherwise, states that differ
        // only in irrelevant fields of the record would be searched separately.
        if record.clock_offsets != old.clock_offsets {
            old.clone_from(&record);
        }
        client.seen[node] = Some((record, reading));
        if matches!(self.rule, Rule::RecordedOffsetsIgnored | Rule::NoGuard) {
            return;
        }
        let known = client.seen.clone();
        let known =
            known.map(|seen| seen.map(|(record, reading)| NodeView::new(record, reading, "")));
        let horizon = membership_in_use_period(self.longest_known_ttl(number));
        let now = moment_at(state.now);
        let ahead = (0..NODES).filter_map(|node| {
            let rule = DriftAllowance::new(DRIFT);
            let (by, left) =
                jump_against_peers(node, &known, Quorum::majority(NODES), rule, horizon)?;
            Some((NodeId(node), by, now + left))
        });
        let ahead = ahead.collect();
        client
            .jumps
            .handle_recorded_offsets(self.longest_ttl_with_drift(number), ahead, now);
    }

    /// The offsets between the clock of `node` and the other nodes' clocks, for the node's record.
    /// Nodes whose grants are delayed after a clock jump are left out.
    fn offsets_to_record(
        &self,
        client: &Client,
        node: usize,
        reading: ClockReading,
    ) -> Vec<(String, ClockOffset)> {
        let is_settled = |node: &usize| {
            let delay = client.jumps.grant_delay(NodeId(*node), reading.received);
            delay.is_none() || self.rule == Rule::OffsetsWrittenAfterJump
        };
        let others = (0..NODES).filter(|other| is_settled(&node) && *other != node);
        let distance = |i: usize| {
            let other = client.clocks[i].last_reading()?;
            Some((i.to_string(), ClockOffset::between(reading, other)))
        };
        others.filter(is_settled).filter_map(distance).collect()
    }

    /// Executes the acquire command on a node. The client handles the reply immediately, because a
    /// reply that is read later carries no more information.
    fn execute_acquire(&self, state: &mut State, number: usize, node: usize) -> Option<()> {
        let client = &state.clients[number];
        let is_asked = client.phase == Phase::Acquiring && client.votes[node].is_none();
        (is_asked && self.clients[number].reaches[node]).then_some(())?;
        let wall = state.node_time(node);
        let reading = state.clock_reading(node);
        let key = &mut state.nodes[node].key;
        let vote = if key.is_none_or(|(_, expires)| expires <= wall) {
            let ttl = ttl_of_steps(self.clients[number].ttl);
            *key = Some((number, wall + ttl.as_duration()));
            Vote::Granted
        } else {
            Vote::Denied
        };
        let client = &mut state.clients[number];
        if self.rule != Rule::ClockNotReadOnGrant {
            self.handle_clock_reading(client, node, reading);
        }
        let waits = if self.rule == Rule::GrantNotDelayed {
            100
        } else {
            0
        };
        let now = moment_at(state.now + waits);
        client
            .lease
            .handle_acquire_reply(NodeId(node), vote, RaiseOutcome::NoToken, now);
        client.votes[node] = Some(vote);
        match client.lease.vote_tally().decision() {
            // If a grant is delayed after a clock jump, the won lease becomes valid only later.
            Decision::Won => client.phase = Phase::Holding,
            Decision::Failed => client.phase = Phase::Failed,
            Decision::Pending => {}
        }
        Some(())
    }

    fn apply_step(&self, state: &State, step: Step) -> Option<State> {
        let mut next = state.clone();
        for client in &mut next.clients {
            // Deep-copy the jumps, so that the new state shares nothing with the previous one.
            client.jumps = Arc::new(ClockJumps::clone(&client.jumps));
            client.lease.set_clocks(DRIFT, &client.jumps);
        }
        match step {
            Step::TimePasses => {
                next.now = (state.now < self.steps).then_some(state.now + 1)?;
                if self.clocks_run_fast {
                    next.nodes
                        .iter_mut()
                        .for_each(|node| node.ahead += DRIFT_PER_STEP);
                }
                for client in (1..self.clients.len()).filter(|i| state.clients[*i].has_started) {
                    self.observe_all(&mut next, client);
                }
            }
            Step::ClockJump(number) => {
                let (node, by) = self.possible_jumps[number];
                let mark = 1 << number;
                next.happened = (state.happened & mark == 0).then_some(state.happened | mark)?;
                next.nodes[node].ahead += by;
            }
            Step::StartClient(client) => {
                (!state.clients[client].has_started).then_some(())?;
                self.start_client(&mut next, client);
            }
            Step::StartAttempt(number) => {
                let client = &mut next.clients[number];
                (client.has_started && client.phase == Phase::Idle).then_some(())?;
                client.phase = Phase::Acquiring;
                client.lease = self.new_lease_state(number, &client.jumps, state.now);
            }
            Step::Execute(client, node) => self.execute_acquire(&mut next, client, node)?,
        }
        Some(next)
    }
}

fn observation_at(
    node: usize,
    now: u64,
    clocks: Vec<(String, ClockOffset)>,
) -> Observation<'static> {
    Observation {
        is_declared_new: true,
        new_id: node.to_string(),
        max_ttl: ttl_of_steps(1),
        clock_offsets: clocks,
        ..Observation::of_durable(now)
    }
}

impl Model for ClockGuardModel {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        let take =
            |state: State, step: &Step| self.apply_step(&state, *step).expect("it can be taken");
        vec![
            self.setup_steps
                .iter()
                .fold(self.state_before_setup(), take),
        ]
    }

    fn actions(&self, _: &State, actions: &mut Vec<Step>) {
        actions.push(Step::TimePasses);
        actions.extend((0..self.possible_jumps.len()).map(Step::ClockJump));
        for client in 0..self.clients.len() {
            actions.extend([Step::StartClient(client), Step::StartAttempt(client)]);
            actions.extend((0..NODES).map(|node| Step::Execute(client, node)));
        }
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        self.apply_step(state, step)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ONE_HOLDER, |_, state: &State| state.holder_count() <= 1),
            Property::sometimes("the last client gets the lock", |_, state: &State| {
                let last = state.clients.last();
                last.is_some_and(|client| client.phase == Phase::Holding)
            }),
        ]
    }
}
