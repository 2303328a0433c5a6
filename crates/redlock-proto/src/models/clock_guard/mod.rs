//! A model of the clock guard: clients and three nodes whose clocks run fast and jump, without
//! restarts.
//!
//! The shipped `EligibilityState` and `LeaseState` make the decisions. Time passes in steps of
//! [`STEP`]. In each step, a node's clock may or may not run ahead by the drift factor. Each clock
//! jump of a scenario happens at most once, at any time, between any two observations or commands
//! of any client.
//!
//! Running clients observe all nodes whenever time has passed. The exception is the first client,
//! which holds the lock and is partitioned. A client that starts later observes only the nodes from
//! which it requests the lock.

mod tests;

use std::sync::Arc;
use std::time::Duration;

use stateright::{Model, Property};

use super::liveness::{VOTES_RETURN, run_until_all_vote};
use super::reset_versions;
use super::side_connection::{SideConnection, SideStep};
use crate::fixtures::{self, Server};
use crate::types::{GuardMode, Moment, NodeId, Ttl};
use crate::{
    ClockOffset, Decision, Drift, EligibilitySettings, FenceProposal, LeaseState, Quorum,
    RaiseOutcome, Vote,
};

const NODES: usize = 3;
/// The length of one step of time.
const STEP: Duration = Duration::from_secs(1);
const DRIFT: Drift = Drift {
    floor: Duration::ZERO,
    ..Drift::USUAL
};
/// How much a fast clock gains in one time step.
const DRIFT_PER_STEP: Duration = Duration::from_millis(10);

/// The client that may have a second connection, and the node to which it leads.
const SIDE_CLIENT: usize = 1;
const SIDE_NODE: usize = 1;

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
    /// Whether [`SIDE_CLIENT`] has a second connection to [`SIDE_NODE`].
    has_side_connection: bool,
    /// Whether the search checks liveness, without attempts, instead of mutual exclusion.
    checks_liveness: bool,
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

#[derive(Clone, Debug, Hash, PartialEq)]
struct State {
    now: u64,
    servers: [Server; NODES],
    /// For each node, the owner of the key, and when it expires by the node's clock.
    keys: [Option<(usize, Moment)>; NODES],
    clients: Vec<Client>,
    side_connection: Option<SideConnection>,
    /// The clock jumps that have happened, as a bit set of indexes into `possible_jumps`.
    happened: u8,
}

#[derive(Clone, Debug, Hash, PartialEq)]
struct Client {
    /// The client's state machine and connections; `None` until the client starts.
    eligibility: Option<fixtures::Client>,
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
    Side(SideStep),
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
    fn holder_count(&self) -> usize {
        let clients = self.clients.iter();
        let holders = clients.filter(|client| client.phase == Phase::Holding);
        holders
            .filter(|client| client.lease.deadline(moment_at(self.now)).is_some())
            .count()
    }
}

impl Client {
    /// Passes the latest clock jumps to the lease, as the library does on every access to it.
    fn update_clock_jumps(&mut self) {
        if let Some(eligibility) = &self.eligibility {
            let jumps = eligibility.snapshot().clock_jumps();
            self.lease.handle_clock_jumps(Arc::clone(jumps));
        }
    }
}

impl ClockGuardModel {
    fn settings_of(&self, client: usize) -> EligibilitySettings {
        let max_ttl = ttl_of_steps(self.clients[client].ttl);
        let mut settings = EligibilitySettings::usual(Quorum::majority(NODES), max_ttl);
        settings.drift = DRIFT;
        // The clock guard alone must ensure mutual exclusion.
        settings.restart_guard.guarding = GuardMode::Off;
        if self.rule == Rule::NoGuard {
            settings.clock_guard = GuardMode::Off;
        }
        settings
    }

    /// Creates the lease state for a new attempt of `client`.
    fn new_lease_state(&self, client: usize, now: u64) -> LeaseState {
        let ttl = ttl_of_steps(self.clients[client].ttl);
        let quorum = Quorum::majority(NODES);
        LeaseState::exact(quorum, ttl, FenceProposal::Off, moment_at(now)).with_drift(DRIFT)
    }

    fn state_before_setup(&self) -> State {
        let client = |number: usize| Client {
            eligibility: None,
            lease: self.new_lease_state(number, 0),
            phase: Phase::Idle,
            votes: [None; NODES],
        };
        let mut state = State {
            now: 0,
            servers: [1, 2, 3].map(Server::declared_new),
            keys: [None; NODES],
            clients: (0..self.clients.len()).map(client).collect(),
            side_connection: self.has_side_connection.then(SideConnection::default),
            happened: 0,
        };
        for (i, spec) in self.clients.iter().enumerate() {
            if spec.arrives == Arrival::AtStart {
                self.start_client(&mut state, i);
            }
        }
        state
    }

    /// Starts a client. It observes its nodes twice, because it can record the offsets between
    /// their clocks only after it has read all of them.
    fn start_client(&self, state: &mut State, client: usize) {
        let started = fixtures::Client::new(self.settings_of(client), moment_at(state.now));
        state.clients[client].eligibility = Some(started);
        self.observe_all(state, client);
        self.observe_all(state, client);
    }

    fn observe_all(&self, state: &mut State, number: usize) {
        let ClientSpec {
            arrives, reaches, ..
        } = self.clients[number];
        let Some(client) = &mut state.clients[number].eligibility else {
            return;
        };
        let now = moment_at(state.now);
        for node in (0..NODES).filter(|node| arrives == Arrival::AtStart || reaches[*node]) {
            self.falsify_record(&mut state.servers, number, node, now);
            let _ = client.observe(node, &mut state.servers[node], now);
        }
    }

    /// Removes from a record the evidence that the scenario's rule ignores or overwrites.
    fn falsify_record(&self, servers: &mut [Server], number: usize, node: usize, now: Moment) {
        if self.rule == Rule::RecordedOffsetsIgnored {
            servers[node].edit_record(|record| record.clock_offsets.clear());
        } else if self.rule == Rule::OwnTtlOnly {
            let own = ttl_of_steps(self.clients[number].ttl).as_millis();
            servers[node].edit_record(|record| record.announced_ttls.retain(|ttl, _| *ttl == own));
        } else if self.rule == Rule::OffsetsWrittenAfterJump
            && self.clients[number].arrives == Arrival::AtStart
        {
            let own = servers[node].read_clock(now);
            let peers = (0..NODES).filter(|peer| *peer != node);
            let offsets = peers.filter_map(|peer| {
                let offset = ClockOffset::between(own, servers[peer].read_clock(now));
                Some((servers[peer].record.as_ref()?.id.clone(), offset))
            });
            let offsets = offsets.collect();
            servers[node].edit_record(|record| record.clock_offsets = offsets);
        }
    }

    /// Executes the acquire command on a node. The client handles the reply immediately, because a
    /// reply that is read later carries no more information.
    fn execute_acquire(&self, state: &mut State, number: usize, node: usize) -> Option<()> {
        let client = &mut state.clients[number];
        let is_asked = client.phase == Phase::Acquiring && client.votes[node].is_none();
        (is_asked && self.clients[number].reaches[node]).then_some(())?;
        let now = moment_at(state.now);
        let node_time = now + state.servers[node].clock_lead;
        let key = &mut state.keys[node];
        let vote = if key.is_none_or(|(_, expires)| expires <= node_time) {
            *key = Some((number, node_time + STEP * self.clients[number].ttl));
            Vote::Granted
        } else {
            Vote::Denied
        };
        if self.rule != Rule::ClockNotReadOnGrant {
            let machine = &mut client.eligibility.as_mut()?.machine;
            let reading = state.servers[node].read_clock(now);
            let _ = machine.handle_clock_reading(NodeId(node), reading);
        }
        client.update_clock_jumps();
        let counted_at = if self.rule == Rule::GrantNotDelayed {
            now + STEP * 100
        } else {
            now
        };
        client
            .lease
            .handle_acquire_reply(NodeId(node), vote, RaiseOutcome::NoToken, counted_at);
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
        match step {
            Step::TimePasses => {
                next.now = (state.now < self.steps).then_some(state.now + 1)?;
                if self.clocks_run_fast {
                    next.servers
                        .iter_mut()
                        .for_each(|server| server.clock_lead += DRIFT_PER_STEP);
                }
                for client in 1..self.clients.len() {
                    self.observe_all(&mut next, client);
                }
            }
            Step::ClockJump(number) => {
                let (node, by) = self.possible_jumps[number];
                let mark = 1 << number;
                next.happened = (state.happened & mark == 0).then_some(state.happened | mark)?;
                next.servers[node].clock_lead += by;
            }
            Step::StartClient(client) => {
                state.clients[client].eligibility.is_none().then_some(())?;
                self.start_client(&mut next, client);
            }
            Step::StartAttempt(number) => {
                let client = &mut next.clients[number];
                (client.eligibility.is_some() && client.phase == Phase::Idle).then_some(())?;
                client.phase = Phase::Acquiring;
                client.lease = self.new_lease_state(number, state.now);
            }
            Step::Execute(client, node) => self.execute_acquire(&mut next, client, node)?,
            Step::Side(step) => next.side_connection.as_mut()?.apply(
                step,
                next.clients[SIDE_CLIENT].eligibility.as_mut()?,
                SIDE_NODE,
                &mut next.servers[SIDE_NODE],
                moment_at(state.now),
            )?,
        }
        for server in &mut next.servers {
            server.edit_record(reset_versions);
        }
        for client in &mut next.clients {
            if let Some(eligibility) = &mut client.eligibility {
                eligibility
                    .machine
                    .edit_views(|view| reset_versions(view.record_mut()));
            }
            client.update_clock_jumps();
        }
        Some(next)
    }

    /// Whether the grants of all nodes count without a delay again if no further clock jumps.
    fn votes_return(&self, state: &State) -> bool {
        let started = state.clients.iter().filter_map(|c| c.eligibility.clone());
        let mut clients: Vec<_> = started.map(|client| (client, 0..NODES)).collect();
        let mut servers = state.servers.clone();
        run_until_all_vote(&mut clients, &mut servers, moment_at(state.now)).is_some()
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
        actions.extend(SideStep::ALL.map(Step::Side));
        for client in 0..self.clients.len() {
            actions.push(Step::StartClient(client));
            if self.checks_liveness {
                continue;
            }
            actions.push(Step::StartAttempt(client));
            actions.extend((0..NODES).map(|node| Step::Execute(client, node)));
        }
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        self.apply_step(state, step)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        if self.checks_liveness {
            return vec![Property::always(VOTES_RETURN, Self::votes_return)];
        }
        vec![
            Property::always(ONE_HOLDER, |_, state: &State| state.holder_count() <= 1),
            Property::sometimes("the last client gets the lock", |_, state: &State| {
                let last = state.clients.last();
                last.is_some_and(|client| client.phase == Phase::Holding)
            }),
        ]
    }
}
