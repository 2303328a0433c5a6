//! A model of a membership change, with exact clocks. Clients use the old node list (0, 1, 2), both
//! lists, or the new list (2, 3, 4).
//!
//! Nodes store real records, which only the shipped `NodeRecord::after_observation` changes. The
//! shipped `Quorum` and `NodeView::membership_refusal` decide attempts. A client observes some
//! nodes and later makes an attempt on some nodes; anything may happen in between, including the
//! passing of time. Each client does so a limited number of times.
//!
//! Two mechanisms are left out, so that the membership rules alone must ensure mutual exclusion.
//! The first is the quarantine, which denies the vote to a node that lacks the locks of the list in
//! use. The second is that clients tell each node which other nodes they use with it.
//!
//! Assumption: a client that uses both lists has observed a quorum of each list. Only then does the
//! first client start that uses only the new list. The search begins after that point.

mod tests;

use std::time::Duration;

use stateright::{Model, Property};

use crate::protocol::{
    ChangeProgress, ClockReading, Membership, MembershipRefusal, NodeRecord, NodeSet, NodeView,
    Observation, Quorum, QuorumSize,
};
use crate::types::{Moment, NodeId};

const NODES: usize = 5;
/// The indexes of the three clients, named after the node lists that they use.
const OLD: usize = 0;
const BOTH: usize = 1;
const NEW: usize = 2;
const MEMBERSHIPS: [&str; 3] = ["2 of a b c", "2 of a b c > 2 of c d e", "2 of c d e"];

const STEP: Duration = Duration::from_secs(10);
/// The time step at which the search begins. The client with the old node list last observed the
/// nodes at step 0. Any lease that it could have acquired with that observation has just expired.
const SEARCH_START: u8 = 3;
/// The TTL of all leases, in steps: 20 s, the default of [`Observation`].
const TTL: u8 = 2;
/// How long a node's grants count after the client has observed the node, in steps. The library
/// uses a shorter time.
const OBSERVATION_VALIDITY: u8 = 1;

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
    /// The last time step of the search.
    steps: u8,
    /// Whether the client that knows only the old node list, idle since step 0, may act again in
    /// the states that the model checker explores.
    old_client_returns: bool,
    /// The sets of nodes that the client with both node lists (old and new) may reach, as bit sets.
    both_reaches: Vec<u8>,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq)]
struct State {
    now: u8,
    nodes: [Node; NODES],
    clients: [Client; 3],
}

#[derive(Clone, Debug, Hash, PartialEq, Eq)]
struct Node {
    record: NodeRecord,
    /// The holder of the key, and when the key expires.
    key: Option<(usize, u8)>,
}

#[derive(Clone, Debug, Default, Hash, PartialEq, Eq)]
struct Client {
    /// Whether the client has already observed as often as it may. The client with both node lists
    /// (old and new) may observe once per time step, and the other clients once per search.
    has_observed: bool,
    has_attempted: bool,
    /// The client's latest observation of each node. It holds the time of the observation, the
    /// reason why the node has no vote (if any), and the progress of the membership change.
    seen: [Option<(u8, Option<MembershipRefusal>, ChangeProgress)>; NODES],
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
}

impl MembershipModel {
    fn apply_step(&self, state: &State, step: Step) -> Option<State> {
        let mut next = state.clone();
        match step {
            Step::TimePasses => {
                next.now = (state.now < self.steps).then_some(state.now + 1)?;
                for node in &mut next.nodes {
                    node.key = node.key.filter(|(_, expires)| *expires > next.now);
                }
                next.clients[BOTH].has_observed = false;
                // Reset expired leases, so that equivalent states compare equal.
                let clients = next.clients.iter_mut();
                let expired = clients.filter(|client| client.holds_until <= next.now);
                expired.for_each(|client| client.holds_until = 0);
            }
            Step::Observe(client, reached) => self.observe(&mut next, client, reached)?,
            Step::Attempt(client, reached) => self.attempt(&mut next, client, reached)?,
        }
        Some(next)
    }

    fn observe(&self, state: &mut State, client_index: usize, reached: u8) -> Option<()> {
        if state.clients[client_index].has_observed
            || client_index == OLD && !self.old_client_returns
        {
            return None;
        }
        let client = &mut state.clients[client_index];
        client.has_observed = true;
        let both = Membership::from(MEMBERSHIPS[BOTH]);
        for node in nodes_in(reached) {
            let is_closed = |i: &usize| {
                let seen = client.seen[*i];
                seen.is_some_and(|(.., progress)| progress >= ChangeProgress::Closed)
            };
            let closed: NodeSet = (0..NODES).filter(is_closed).map(NodeId).collect();
            let is_present_closed = if self.rule == Rule::OneNodeCloses {
                !closed.is_empty()
            } else {
                quorum_of_client(BOTH).current_list().is_met_by(closed)
            };
            let record = &mut state.nodes[node].record;
            if self.rule == Rule::ClosedTooEarly && client_index == BOTH {
                let others = record
                    .memberships
                    .iter_mut()
                    .filter(|(list, _)| **list != both);
                others.for_each(|(_, used)| used.last_announced = 0);
            }
            let observation =
                observation_at(MEMBERSHIPS[client_index], state.now, is_present_closed);
            *record = NodeRecord::after_observation(Some(&*record), &observation);
            // Only the restart guard needs the sequence number. Resetting it keeps the state space
            // small.
            record.sequence = 0;
            let at = Moment::from_nanos(0) + STEP * u32::from(state.now);
            let reading = ClockReading::at(at, observation.now);
            let view = NodeView::new(record.clone(), reading, MEMBERSHIPS[client_index]);
            let progress = record.memberships.get(&both).map(|used| used.progress);
            let is_enforced = |refusal: &MembershipRefusal| match refusal {
                MembershipRefusal::ChangeNotDone => self.rule != Rule::NextNotAwaited,
                MembershipRefusal::Retired => self.rule != Rule::PresentNotClosed,
                MembershipRefusal::Conflict | MembershipRefusal::SubsetOfOlder => true,
            };
            let refusal = view.membership_refusal().filter(is_enforced);
            client.seen[node] = Some((state.now, refusal, progress.unwrap_or_default()));
        }
        Some(())
    }

    fn attempt(&self, state: &mut State, client_index: usize, reached: u8) -> Option<()> {
        let (now, client) = (state.now, &mut state.clients[client_index]);
        if client.has_attempted {
            return None;
        }
        let counts = |node: &usize| {
            client.seen[*node].is_some_and(|(at, refusal, _)| {
                now - at <= OBSERVATION_VALIDITY && refusal.is_none()
            })
        };
        let granted = |node: &usize| state.nodes[*node].key.is_none();
        let granted: Vec<_> = nodes_in(reached).filter(counts).filter(granted).collect();
        let won: NodeSet = granted.iter().copied().map(NodeId).collect();
        let is_won = if self.rule == Rule::OneListAtATime && client_index == BOTH {
            quorum_of_client(OLD).is_met_by(won) || quorum_of_client(NEW).is_met_by(won)
        } else {
            quorum_of_client(client_index).is_met_by(won)
        };
        // A failed attempt leaves no keys in this model. Such keys could only block other clients,
        // so they cannot cause a safety violation.
        is_won.then_some(())?;
        client.has_attempted = true;
        client.holds_until = now + TTL;
        for node in granted {
            state.nodes[node].key = Some((client_index, now + TTL));
        }
        Some(())
    }
}

fn observation_at(list: &str, now: u8, is_present_closed: bool) -> Observation<'static> {
    Observation {
        is_declared_new: true,
        membership: list.into(),
        is_present_closed,
        ..Observation::of_durable(1 + u64::from(now) * 10_000_000)
    }
}

fn quorum_of_client(client: usize) -> Quorum {
    let [old, new] = [0b00111, 0b11100].map(|list| nodes_in(list).map(NodeId).collect());
    let of = |list| Quorum::of(list, QuorumSize::Majority).unwrap();
    match client {
        OLD => of(old),
        BOTH => of(old).with_next(new, QuorumSize::Majority).unwrap(),
        _ => of(new),
    }
}

fn nodes_in(reached: u8) -> impl Iterator<Item = usize> {
    (0..NODES).filter(move |node| reached >> node & 1 == 1)
}

impl Model for MembershipModel {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        let mut record = NodeRecord::after_observation(None, &observation_at("", 0, false));
        record.sequence = 0;
        let node = Node { record, key: None };
        let state = State {
            now: 0,
            nodes: std::array::from_fn(|_| node.clone()),
            clients: Default::default(),
        };
        let free = Self {
            old_client_returns: true,
            ..self.clone()
        };
        let both = Step::Observe(BOTH, self.both_reaches[0]);
        let mut script = vec![Step::Observe(OLD, 0b00111), both];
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
        actions.push(Step::TimePasses);
        for client in [OLD, BOTH, NEW] {
            let reached = match client {
                OLD => vec![0b00011, 0b00101, 0b00110, 0b00111],
                BOTH => self.both_reaches.clone(),
                _ => vec![0b11000, 0b10100, 0b01100, 0b11100],
            };
            for reached in reached {
                actions.extend([
                    Step::Observe(client, reached),
                    Step::Attempt(client, reached),
                ]);
            }
        }
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        self.apply_step(state, step)
    }

    fn properties(&self) -> Vec<Property<Self>> {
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
