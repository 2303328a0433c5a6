//! A model of a membership change, with exact clocks. Clients use the old node list (0, 1, 2), both
//! lists, or the new list (2, 3, 4).
//!
//! Nodes store real records, which only the shipped `NodeRecord::after_observation` changes. The
//! shipped `Quorum` and `NodeView::membership_refusal` decide attempts. A client observes some
//! nodes and later makes an attempt on some nodes; anything may happen in between, including the
//! passing of time. Each client does so a limited number of times.
//!
//! Two mechanisms are left out, so that the membership rules alone must ensure mutual exclusion:
//! quarantines, which deny the vote to a node that lacks the locks of the list in use, and the
//! announcement of nodes to each other.
//!
//! Assumption: a client with both lists has observed a quorum of each before the first client with
//! only the new list starts. The search begins after that point.

mod tests;

use std::time::Duration;

use stateright::{Model, Property};

use crate::protocol::{
    ChangeProgress, ClockReading, Membership, MembershipRefusal, NodeRecord, NodeSet, NodeView,
    Observation, Quorum, QuorumSize,
};
use crate::types::{Moment, NodeId};

const NODES: usize = 5;
/// The clients, by what they name.
const OLD: usize = 0;
const BOTH: usize = 1;
const NEW: usize = 2;
const LISTS: [&str; 3] = ["2 of a b c", "2 of a b c > 2 of c d e", "2 of c d e"];

const STEP: Duration = Duration::from_secs(10);
/// When the search begins. Leases of a client of the old list, which observed in the beginning, are
/// just over.
const BEGIN: u8 = 3;
/// The TTL of all leases, in steps: 20 s, the default of [`Observation`].
const TTL: u8 = 2;
/// How long after an observation grants count, in steps; longer than in the library.
const COUNTS: u8 = 1;

const ONE_HOLDER: &str = "one holder at a time";

/// All variants but the first are wrong, because one rule is left out.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Rule {
    Shipped,
    /// A client of both lists takes a quorum of the present list for enough.
    OneListAtATime,
    /// Clients of the next list alone have votes before the change is done.
    NextNotAwaited,
    /// Clients of the present list alone have votes after it is closed.
    PresentNotClosed,
    /// A list is closed while clients of it may hold leases.
    ClosedTooEarly,
    /// A single node that is closed is enough.
    OneNodeCloses,
}

#[derive(Clone, Debug)]
struct MembershipModel {
    rule: Rule,
    /// The number of steps by which time advances.
    steps: u8,
    /// Whether the client of the old list comes back during the search.
    comes_back: bool,
    /// The nodes, as bit sets, that the client of both lists may reach.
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
    /// The client of both lists observes once in each step, the others once in the search.
    has_observed: bool,
    has_attempted: bool,
    /// What the client saw last of each node: when, whether the node has a vote, and how far the
    /// change was.
    seen: [Option<(u8, Option<MembershipRefusal>, ChangeProgress)>; NODES],
    /// Until when the client holds the lock.
    holds: u8,
}

/// A step of a client that reaches some of the nodes, as a bit set.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    TimePasses,
    Observe(usize, u8),
    Attempt(usize, u8),
}

impl MembershipModel {
    fn next(&self, state: &State, step: Step) -> Option<State> {
        let mut next = state.clone();
        match step {
            Step::TimePasses => {
                next.now = (state.now < self.steps).then_some(state.now + 1)?;
                for node in &mut next.nodes {
                    node.key = node.key.filter(|(_, expires)| *expires > next.now);
                }
                next.clients[BOTH].has_observed = false;
                // What is over does not matter any more.
                let clients = next.clients.iter_mut();
                let over = clients.filter(|client| client.holds <= next.now);
                over.for_each(|client| client.holds = 0);
            }
            Step::Observe(client, reached) => self.observe(&mut next, client, reached)?,
            Step::Attempt(client, reached) => self.attempt(&mut next, client, reached)?,
        }
        Some(next)
    }

    fn observe(&self, state: &mut State, number: usize, reached: u8) -> Option<()> {
        if state.clients[number].has_observed || number == OLD && !self.comes_back {
            return None;
        }
        let client = &mut state.clients[number];
        client.has_observed = true;
        let both = Membership::from(LISTS[BOTH]);
        for node in nodes(reached) {
            let is_closed = |i: &usize| {
                let seen = client.seen[*i];
                seen.is_some_and(|(.., progress)| progress >= ChangeProgress::Closed)
            };
            let closed: NodeSet = (0..NODES).filter(is_closed).map(NodeId).collect();
            let is_present_closed = if self.rule == Rule::OneNodeCloses {
                !closed.is_empty()
            } else {
                quorum(BOTH).present().is_met_by(closed)
            };
            let record = &mut state.nodes[node].record;
            if self.rule == Rule::ClosedTooEarly && number == BOTH {
                let others = record
                    .memberships
                    .iter_mut()
                    .filter(|(list, _)| **list != both);
                others.for_each(|(_, used)| used.last = 0);
            }
            let look = look(LISTS[number], state.now, is_present_closed);
            *record = NodeRecord::after_observation(Some(&*record), &look);
            // The number of changes matters to the restart guard alone.
            record.sequence = 0;
            let at = Moment::from_nanos(0) + STEP * u32::from(state.now);
            let reading = ClockReading::at(at, look.now);
            let view = NodeView::new(record.clone(), reading, LISTS[number]);
            let progress = record.memberships.get(&both).map(|used| used.progress);
            let is_heeded = |bar: &MembershipRefusal| match bar {
                MembershipRefusal::ChangeNotDone => self.rule != Rule::NextNotAwaited,
                MembershipRefusal::Retired => self.rule != Rule::PresentNotClosed,
                MembershipRefusal::Conflict | MembershipRefusal::SubsetOfOlder => true,
            };
            let bar = view.membership_refusal().filter(is_heeded);
            client.seen[node] = Some((state.now, bar, progress.unwrap_or_default()));
        }
        Some(())
    }

    fn attempt(&self, state: &mut State, number: usize, reached: u8) -> Option<()> {
        let (now, client) = (state.now, &mut state.clients[number]);
        if client.has_attempted {
            return None;
        }
        let counts = |node: &usize| {
            client.seen[*node].is_some_and(|(at, bar, _)| now - at <= COUNTS && bar.is_none())
        };
        let granted = |node: &usize| state.nodes[*node].key.is_none();
        let granted: Vec<_> = nodes(reached).filter(counts).filter(granted).collect();
        let won: NodeSet = granted.iter().copied().map(NodeId).collect();
        let is_won = if self.rule == Rule::OneListAtATime && number == BOTH {
            quorum(OLD).is_met_by(won) || quorum(NEW).is_met_by(won)
        } else {
            quorum(number).is_met_by(won)
        };
        // The keys of a failed attempt are removed; they could only keep others from the lock.
        is_won.then_some(())?;
        client.has_attempted = true;
        client.holds = now + TTL;
        for node in granted {
            state.nodes[node].key = Some((number, now + TTL));
        }
        Some(())
    }
}

fn look(list: &str, now: u8, is_present_closed: bool) -> Observation<'static> {
    Observation {
        is_declared_new: true,
        membership: list.into(),
        is_present_closed,
        ..Observation::of_durable(1 + u64::from(now) * 10_000_000)
    }
}

fn quorum(client: usize) -> Quorum {
    let [old, new] = [0b00111, 0b11100].map(|list| nodes(list).map(NodeId).collect());
    let of = |list| Quorum::of(list, QuorumSize::Majority).unwrap();
    match client {
        OLD => of(old),
        BOTH => of(old).with_next(new, QuorumSize::Majority).unwrap(),
        _ => of(new),
    }
}

fn nodes(reached: u8) -> impl Iterator<Item = usize> {
    (0..NODES).filter(move |node| reached >> node & 1 == 1)
}

impl Model for MembershipModel {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        let mut record = NodeRecord::after_observation(None, &look("", 0, false));
        record.sequence = 0;
        let node = Node { record, key: None };
        let state = State {
            now: 0,
            nodes: std::array::from_fn(|_| node.clone()),
            clients: Default::default(),
        };
        let free = Self {
            comes_back: true,
            ..self.clone()
        };
        let both = Step::Observe(BOTH, self.both_reaches[0]);
        let mut script = vec![Step::Observe(OLD, 0b00111), both];
        for _ in 0..BEGIN {
            script.extend([Step::TimePasses, both]);
        }
        let take = |state: State, step: Step| free.next(&state, step).expect("it can be taken");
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
        self.next(state, step)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ONE_HOLDER, |_, state: &State| {
                let clients = state.clients.iter();
                clients.filter(|client| client.holds > state.now).count() <= 1
            }),
            Property::sometimes(
                "a client of the old list holds the lock",
                |model: &Self, state: &State| state.clients[OLD].holds > 0 || !model.comes_back,
            ),
            Property::sometimes("a client of both lists holds it", |_, state: &State| {
                state.clients[BOTH].holds > 0
            }),
            Property::sometimes("a client of the new list holds it", |_, state: &State| {
                state.clients[NEW].holds > 0
            }),
        ]
    }
}
