//! A model of a membership change, with exact clocks. Clients use the old node list, both lists, or
//! the new list.
//!
//! Each client runs the shipped `EligibilityState`, which writes the nodes' records. A client
//! observes some nodes and later makes an attempt on some nodes; anything may happen in between,
//! including the passing of time. Each client does so a limited number of times.
//!
//! A vote counts in this model even during a quarantine, which denies the vote to a node that lacks
//! the locks of the list in use. So the membership rules alone must ensure mutual exclusion.
//!
//! Assumption: a client that uses both lists has observed a quorum of each list. Only then does the
//! first client start that uses only the new list. The search begins after that point.

mod tests;

use std::ops::Range;
use std::time::Duration;

use stateright::{Model, Property};

use super::liveness::{VOTES_RETURN, run_until_all_vote};
use super::reset_versions;
use super::side_connection::{SideConnection, SideStep};
use crate::fixtures::{self, Server};
use crate::types::{GuardMode, Moment, NodeId, Ttl};
use crate::{
    ChangeProgress, EligibilitySettings, MembershipRefusal, NodeRecord, NodeSet, Quorum,
    QuorumSize, is_announced_to_all,
};

const NODES: usize = 5;
/// The indexes of the three clients, named after the node lists that they use.
const OLD: usize = 0;
const BOTH: usize = 1;
const NEW: usize = 2;
/// The server to which the client with both lists may have two connections.
const SHARED: usize = 2;

const STEP: Duration = Duration::from_secs(10);
/// The time step at which the search begins. The client with the old node list last observed the
/// nodes at step 0. Any lease that it could have acquired with that observation has just expired.
const SEARCH_START: u8 = 3;
/// The TTL of all leases, in steps.
const TTL: u8 = 2;
/// How long a node's grants count after the client has observed the node, in steps. The library
/// uses a shorter time.
const OBSERVATION_VALIDITY: u8 = 1;

/// In how many steps of a search the client with both lists may observe no node, or other nodes
/// than usual.
const IRREGULAR_STEPS_MAX: u8 = 2;

const ONE_HOLDER: &str = "one holder at a time";

/// The rules that clients follow. Every variant except `Shipped` deliberately omits one rule.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Rule {
    Shipped,
    /// A client that uses both the old and the new node list accepts a quorum of just one of them.
    OneListAtATime,
    /// Clients with only the new list get votes before the change is done.
    NextNotAwaited,
    /// Clients with only the old list still get votes after the change is closed.
    PresentNotClosed,
    /// The change is closed while clients with the old list may still hold leases.
    ClosedTooEarly,
    /// Clients treat the membership change as closed (no more votes for the old list) once a single
    /// node has closed it, instead of a quorum.
    OneNodeCloses,
}

#[derive(Clone, Debug)]
struct MembershipModel {
    rule: Rule,
    /// The servers that each client uses.
    servers_of: [Range<usize>; 3],
    /// The last time step of the search.
    steps: u8,
    /// Whether the client that knows only the old node list, idle since step 0, may act again in
    /// the states that the model checker explores.
    old_client_returns: bool,
    /// The sets of nodes that the client with both node lists (old and new) may reach, as bit sets.
    /// The first is the usual one.
    both_reaches: Vec<u8>,
    /// Whether the client with both lists has a second connection to the [`SHARED`] node.
    has_side_connection: bool,
    /// The node that may restart without its data, once.
    may_be_wiped: Option<usize>,
    /// If set, the search checks liveness, without attempts, instead of mutual exclusion.
    liveness: Option<Recovery>,
}

/// What the operator does to complete the change once faults have ended.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Recovery {
    /// Stops the clients of the old list, waits for the change, and starts clients of the new list.
    FollowProcedure,
    /// Runs `redlock nodes forget` first.
    ForgetFirst,
}

#[derive(Clone, Debug, Hash, PartialEq)]
struct State {
    now: u8,
    servers: [Server; NODES],
    /// For each node, the holder of the key, and when the key expires.
    keys: [Option<(usize, u8)>; NODES],
    clients: [Client; 3],
    side_connection: Option<SideConnection>,
    was_wiped: bool,
    irregular_steps: u8,
}

#[derive(Clone, Debug, Default, Hash, PartialEq)]
struct Client {
    /// The client's state machine and connections; `None` until its first observation.
    eligibility: Option<fixtures::Client>,
    /// Whether the client has already observed as often as it may. The client with both node lists
    /// (old and new) may observe once per time step, and the other clients once per search.
    has_observed: bool,
    has_attempted: bool,
    /// The time step at which the client's lease expires, or 0 if it has no lease.
    holds_until: u8,
}

/// A transition of the model. The fields are a client's index and the bit set of the nodes that the
/// client reaches.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    TimePasses,
    Observe(usize, u8),
    Attempt(usize, u8),
    Side(SideStep),
    Wipe,
}

impl State {
    /// Drops the state machines of the clients that can take no further step, so that equivalent
    /// states compare equal. Only the client with both lists observes more than once.
    fn stop_finished_clients(&mut self) {
        let stale_before = moment_at(self.now.saturating_sub(OBSERVATION_VALIDITY));
        for index in [OLD, NEW] {
            let client = &mut self.clients[index];
            let is_stale = client.eligibility.as_ref().is_some_and(|eligibility| {
                let mut views = eligibility.snapshot().views().iter().flatten();
                views.all(|view| view.reading.sent < stale_before)
            });
            if client.has_observed && self.now > SEARCH_START && (is_stale || client.has_attempted)
            {
                client.eligibility = None;
                client.has_attempted = true;
            }
        }
    }
}

impl MembershipModel {
    fn apply_step(&self, state: &State, step: Step) -> Option<State> {
        let is_irregular = match step {
            Step::TimePasses => !state.clients[BOTH].has_observed,
            Step::Observe(client, reached) => client == BOTH && reached != self.both_reaches[0],
            Step::Attempt(..) | Step::Side(_) | Step::Wipe => false,
        };
        let mut next = state.clone();
        next.irregular_steps += u8::from(is_irregular);
        (next.irregular_steps <= IRREGULAR_STEPS_MAX).then_some(())?;
        match step {
            Step::TimePasses => {
                next.now = (state.now < self.steps).then_some(state.now + 1)?;
                for key in &mut next.keys {
                    *key = key.filter(|(_, expires)| *expires > next.now);
                }
                next.clients[BOTH].has_observed = false;
                // Reset expired leases, so that equivalent states compare equal.
                let clients = next.clients.iter_mut();
                let expired = clients.filter(|client| client.holds_until <= next.now);
                expired.for_each(|client| client.holds_until = 0);
            }
            Step::Observe(client, reached) => self.observe(&mut next, client, reached)?,
            Step::Attempt(client, reached) => self.attempt(&mut next, client, reached)?,
            Step::Side(step) => next.side_connection.as_mut()?.apply(
                step,
                next.clients[BOTH].eligibility.as_mut()?,
                SHARED,
                &mut next.servers[SHARED],
                moment_at(state.now),
            )?,
            Step::Wipe => {
                let server = &mut next.servers[self.may_be_wiped.filter(|_| !state.was_wiped)?];
                server.restart(moment_at(state.now));
                server.flush();
                next.was_wiped = true;
            }
        }
        if self.liveness.is_none() {
            next.stop_finished_clients();
        }
        for server in &mut next.servers {
            server.edit_record(reset_versions);
        }
        for client in next.clients.iter_mut().flat_map(|c| &mut c.eligibility) {
            client
                .machine
                .edit_views(|view| reset_versions(view.record_mut()));
        }
        Some(next)
    }

    fn observe(&self, state: &mut State, client_index: usize, reached: u8) -> Option<()> {
        if state.clients[client_index].has_observed
            || client_index == OLD && !self.old_client_returns
        {
            return None;
        }
        let now = moment_at(state.now);
        let client = &mut state.clients[client_index];
        client.has_observed = true;
        let client = client
            .eligibility
            .get_or_insert_with(|| self.start_client(client_index, now));
        // The second pass announces the membership that the first has completed.
        for server in nodes_in(reached).chain(nodes_in(reached)) {
            if client_index == BOTH {
                self.falsify_record(&mut state.servers[server]);
            }
            let node = server - self.servers_of[client_index].start;
            let _ = client.observe(node, &mut state.servers[server], now);
        }
        Some(())
    }

    /// Changes a record as a client that follows the scenario's wrong rule would.
    fn falsify_record(&self, server: &mut Server) {
        server.edit_record(|record| {
            for (membership, used) in &mut record.memberships {
                if self.rule == Rule::ClosedTooEarly && membership.next.is_none() {
                    used.last_announced = 0;
                }
                if self.rule == Rule::OneNodeCloses && used.progress == ChangeProgress::Closed {
                    used.progress = ChangeProgress::Done;
                }
            }
        });
    }

    /// Whether the vote of `node` counts, or would count without quarantines.
    fn vote_counts(&self, client: &fixtures::Client, node: usize, now: Moment) -> bool {
        let views = client.snapshot().views();
        let is_enforced = |refusal: &MembershipRefusal| match refusal {
            MembershipRefusal::ChangeNotDone => self.rule != Rule::NextNotAwaited,
            MembershipRefusal::Retired => self.rule != Rule::PresentNotClosed,
            MembershipRefusal::Conflict | MembershipRefusal::SubsetOfOlder => true,
        };
        let is_admitted = views[node].as_ref().is_some_and(|view| {
            now <= view.reading.sent + STEP * u32::from(OBSERVATION_VALIDITY)
                && view.membership_refusal().filter(is_enforced).is_none()
                && is_announced_to_all(node, views)
        });
        is_admitted || client.grant_counts(node, now)
    }

    /// Whether the change can be completed if no further fault happens: first the client with both
    /// lists has the votes of all its nodes, and then also the client with only the new list.
    fn votes_return(&self, state: &State) -> bool {
        let now = moment_at(state.now);
        let mut servers = state.servers.clone();
        if self.liveness == Some(Recovery::ForgetFirst) {
            for server in &mut servers {
                server.edit_record(|record| *record = NodeRecord::without_announcements(record));
            }
        }
        let mut clients = [BOTH, NEW].map(|index| {
            let client = state.clients[index].eligibility.clone();
            let client = client.unwrap_or_else(|| self.start_client(index, now));
            (client, self.servers_of[index].clone())
        });
        run_until_all_vote(&mut clients[..1], &mut servers, now)
            .and_then(|now| run_until_all_vote(&mut clients, &mut servers, now))
            .is_some()
    }

    fn attempt(&self, state: &mut State, client_index: usize, reached: u8) -> Option<()> {
        let (now, client) = (state.now, &mut state.clients[client_index]);
        if client.has_attempted {
            return None;
        }
        let eligibility = client.eligibility.as_ref()?;
        let first = self.servers_of[client_index].start;
        let counts = |server: &usize| self.vote_counts(eligibility, server - first, moment_at(now));
        let granted = |server: &usize| state.keys[*server].is_none();
        let granted: Vec<_> = nodes_in(reached).filter(counts).filter(granted).collect();
        let won: NodeSet = granted.iter().copied().map(NodeId).collect();
        let is_won = if self.rule == Rule::OneListAtATime && client_index == BOTH {
            self.quorum_of_client(OLD).is_met_by(won) || self.quorum_of_client(NEW).is_met_by(won)
        } else {
            self.quorum_of_client(client_index).is_met_by(won)
        };
        // A failed attempt leaves no keys in this model. Such keys could only block other clients,
        // so they cannot cause a safety violation.
        is_won.then_some(())?;
        client.has_attempted = true;
        client.holds_until = now + TTL;
        for node in granted {
            state.keys[node] = Some((client_index, now + TTL));
        }
        Some(())
    }

    fn start_client(&self, client: usize, now: Moment) -> fixtures::Client {
        // A client numbers its own nodes from 0.
        let quorum = match client {
            BOTH => self.quorum_of_client(BOTH),
            _ => Quorum::majority(self.servers_of[client].len()),
        };
        let max_ttl = Ttl::from_duration(STEP * u32::from(TTL));
        let settings = EligibilitySettings {
            clock_guard: GuardMode::Off,
            ..EligibilitySettings::usual(quorum, max_ttl)
        };
        fixtures::Client::new(settings, now)
    }

    fn quorum_of_client(&self, client: usize) -> Quorum {
        let [old, _, new] = self
            .servers_of
            .clone()
            .map(|list| list.map(NodeId).collect());
        let of = |list| Quorum::of(list, QuorumSize::Majority).unwrap();
        match client {
            OLD => of(old),
            BOTH => of(old).with_next(new, QuorumSize::Majority).unwrap(),
            _ => of(new),
        }
    }

    /// The client's servers, as a bit set.
    fn all_servers_of(&self, client: usize) -> u8 {
        self.servers_of[client]
            .clone()
            .map(|server| 1 << server)
            .sum()
    }

    /// The majorities of the client's servers, as bit sets.
    fn quorums_of(&self, client: usize) -> Vec<u8> {
        let all = self.all_servers_of(client);
        let subsets = (1..=all).filter(|set| set & all == *set);
        subsets
            .filter(|set| 2 * set.count_ones() > all.count_ones())
            .collect()
    }
}

fn moment_at(step: u8) -> Moment {
    Moment::default() + STEP * (10 + u32::from(step))
}

fn nodes_in(reached: u8) -> impl Iterator<Item = usize> {
    (0..NODES).filter(move |node| reached >> node & 1 == 1)
}

impl Model for MembershipModel {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        let state = State {
            now: 0,
            servers: [0xa, 0xb, 0xc, 0xd, 0xe].map(Server::declared_new),
            keys: [None; NODES],
            clients: Default::default(),
            side_connection: self.has_side_connection.then(SideConnection::default),
            was_wiped: false,
            irregular_steps: 0,
        };
        let free = Self {
            old_client_returns: true,
            ..self.clone()
        };
        let both = Step::Observe(BOTH, self.both_reaches[0]);
        let mut script = vec![Step::Observe(OLD, self.all_servers_of(OLD)), both];
        for _ in 0..SEARCH_START {
            script.extend([Step::TimePasses, both]);
        }
        let take =
            |state: State, step: Step| free.apply_step(&state, step).expect("it can be taken");
        let mut state = script.into_iter().fold(state, take);
        for client in &mut state.clients {
            client.has_observed = false;
        }
        vec![state]
    }

    fn actions(&self, _: &State, actions: &mut Vec<Step>) {
        actions.extend([Step::TimePasses, Step::Wipe]);
        actions.extend(SideStep::ALL.map(Step::Side));
        for client in [OLD, BOTH, NEW] {
            let reached = match client {
                BOTH => self.both_reaches.clone(),
                _ => self.quorums_of(client),
            };
            for reached in reached {
                actions.push(Step::Observe(client, reached));
                if self.liveness.is_none() {
                    actions.push(Step::Attempt(client, reached));
                }
            }
        }
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        self.apply_step(state, step)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        if self.liveness.is_some() {
            return vec![Property::always(VOTES_RETURN, Self::votes_return)];
        }
        vec![
            Property::always(ONE_HOLDER, |_, state: &State| {
                let clients = state.clients.iter();
                clients
                    .filter(|client| client.holds_until > state.now)
                    .count()
                    <= 1
            }),
            Property::sometimes(
                "a client of the old list holds the lock",
                |model: &Self, state: &State| {
                    state.clients[OLD].holds_until > 0 || !model.old_client_returns
                },
            ),
            Property::sometimes("a client of both lists holds it", |_, state: &State| {
                state.clients[BOTH].holds_until > 0
            }),
            Property::sometimes("a client of the new list holds it", |_, state: &State| {
                state.clients[NEW].holds_until > 0
            }),
        ]
    }
}
