//! A model of fencing tokens: attempts on three nodes, without any assumption about time.
//!
//! Nodes garbage-collect old scores. Age depends on clocks, which may go back, so a node may remove
//! its score at any moment.
//!
//! A message may be delayed forever. A reply in flight is therefore equivalent to a command that
//! has not been executed yet, and the client may decide on any subset of the replies. Keys may
//! vanish at any moment: by expiry, a release or a clock jump.

mod rules;
mod tests;

use stateright::{Model, Property};

use rules::token;

const NODES: usize = 3;
const ATTEMPTS_MAX: usize = 3;
/// The limit on second rounds of an attempt.
const ROUNDS_MAX: usize = 2;

const UNIQUE: &str = "tokens are unique";
const IN_ORDER: &str = "tokens grow in real-time order";

/// The rule by which tokens are made.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Rule {
    Shipped,
    /// Wrong: a node also answers "raised" when its score was equal to the token.
    RaiseAcceptsEqual,
    /// Wrong: a grant counts as a raise, whatever the node's answer about its score.
    StaleGrantCounts,
    /// Wrong: each node counts its own grants, and the token is the largest count in a quorum.
    CounterPerNode,
}

#[derive(Clone, Debug)]
struct FencingModel {
    rule: Rule,
    /// Each attempt's wall clock, which is its proposal.
    walls: Vec<u8>,
    starts: StartOrder,
    /// The possible initial scores of the nodes. Nodes are interchangeable, so their order does not
    /// matter.
    scores: Vec<[u8; NODES]>,
    /// How many times a node loses its data.
    losses: u8,
    /// How many second rounds an attempt tries.
    rounds: usize,
    commands: Interleaving,
    removal: Removal,
    removed: RemovalTiming,
    /// The attempts of clients of 0.1.3 and before, which know no floor, as a bit set.
    floorless: u8,
    keys: Keys,
    /// The nodes that each attempt asks; those that are not named ask all of them.
    lists: Vec<RequiredQuorums>,
}

/// Whom an attempt keeps out.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Keys {
    /// All others.
    One,
    /// Nobody: each attempt is for a permit of its own, and all have their tokens from one score.
    Permits,
}

/// The nodes of which an attempt needs a quorum. The first node is on both lists.
#[derive(Clone, Copy, Debug, PartialEq)]
enum RequiredQuorums {
    /// The next list.
    All,
    /// The present list.
    First,
    /// Both lists, while they change.
    OfBothLists,
}

/// What is left of a score that a node has removed.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Removal {
    /// Nodes keep their scores.
    Never,
    /// The node's floor, which a client reads behind each raise. The raise counts only if the token
    /// is above it.
    Floor,
    /// Wrong where clocks go back: nothing.
    Nothing,
    /// Wrong where clocks go back: the node's floor, which a client reads before it proposes.
    FloorReadBefore,
}

/// When nodes remove scores.
#[derive(Clone, Copy, Debug, PartialEq)]
enum RemovalTiming {
    /// At any moment, because clocks may go back.
    Always,
    /// Once they are older than all attempts that have not ended: clocks are right.
    Old,
}

/// Where commands of other attempts may run in between.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Interleaving {
    /// `SET` and `ZADD` are two steps.
    Apart,
    /// `SET` and `ZADD` are one step, which makes fewer states.
    Together,
}

/// Which attempt may begin when.
#[derive(Clone, Copy, Debug, PartialEq)]
enum StartOrder {
    AnyOrder,
    /// Attempts begin in the order of their clocks.
    InOrder,
}

#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq)]
struct State {
    nodes: [Node; NODES],
    attempts: [Attempt; ATTEMPTS_MAX],
    losses: u8,
}

/// A node, and the messages between it and each attempt.
#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq, PartialOrd, Ord)]
struct Node {
    key: Key,
    score: u8,
    /// The highest score that was ever removed.
    floor: u8,
    messages: [Messages; ATTEMPTS_MAX],
}

/// The key of the lock. The owner does not matter, because only `KeyVanishes` removes the key.
#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    Free,
    Held,
}

#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq, PartialOrd, Ord)]
struct Messages {
    acquire: Acquire,
    second: SecondRound,
    /// Raises of rounds that have ended and that may still be executed; 0 is none.
    late: [u8; ROUNDS_MAX],
}

/// `SET` and the `ZADD` behind it; commands of others may run between the two.
#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq, PartialOrd, Ord)]
enum Acquire {
    Unsent,
    Sent,
    Granted,
    Denied,
    /// The token was sent to the score, and the floor is still to be read.
    AboveScore(Raised),
    GrantedAnd(Raised, u8),
    /// Both were executed, and the answer does not matter any more.
    Over,
}

#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq, PartialOrd, Ord)]
enum SecondRound {
    NotAsked,
    Reading,
    Read(u8),
    Raising,
    /// As [`Acquire::AboveScore`].
    AboveScore(Raised),
    Answered(Raised),
}

/// [`Raise`](crate::protocol::Raise), with an order.
#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq, PartialOrd, Ord)]
enum Raised {
    Yes,
    No,
}

#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq)]
struct Attempt {
    phase: Phase,
    /// The token that goes out with the question.
    proposal: u8,
    /// The number of second rounds that failed.
    lost: u8,
    /// The attempts that had returned when this one began, as a bit set.
    after: u8,
}

#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq)]
enum Phase {
    Idle,
    Acquiring,
    Reading,
    Raising(u8),
    Returned(u8),
    GivenUp,
}

/// A step; where it has two numbers, the first is an attempt and the second a node. Nodes are
/// numbered as in the state before.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    Start(usize),
    Set(usize, usize),
    Zadd(usize, usize),
    /// Reads the floor behind a raise.
    ReadFloor(usize, usize),
    /// The client decides on the grants of these nodes, a bit set.
    Decide(usize, u8),
    Read(usize, usize),
    ChooseToken(usize),
    Raise(usize, usize),
    /// The third number is that of the raise.
    RaiseLate(usize, usize, usize),
    EndRound(usize),
    KeyVanishes(usize),
    NodeForgets(usize),
    NodeRemovesScore(usize),
}

impl Model for FencingModel {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        let messages = Messages {
            acquire: Acquire::Unsent,
            second: SecondRound::NotAsked,
            late: [0; ROUNDS_MAX],
        };
        let node = |score| Node {
            key: Key::Free,
            score,
            floor: 0,
            messages: [messages; ATTEMPTS_MAX],
        };
        let attempt = Attempt {
            phase: Phase::Idle,
            proposal: 0,
            lost: 0,
            after: 0,
        };
        let state = |scores: &[u8; NODES]| State {
            nodes: scores.map(node),
            attempts: [attempt; ATTEMPTS_MAX],
            losses: self.losses,
        };
        self.scores.iter().map(state).collect()
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        for attempt in 0..self.walls.len() {
            match state.attempts[attempt].phase {
                Phase::Idle if self.may_start(state, attempt) => steps.push(Step::Start(attempt)),
                Phase::Acquiring => {
                    let quorums =
                        (0..1 << NODES).filter(|nodes| self.is_granted(state, attempt, *nodes));
                    steps.extend(quorums.map(|nodes| Step::Decide(attempt, nodes)));
                }
                Phase::Reading => steps.push(Step::ChooseToken(attempt)),
                Phase::Raising(_) => steps.push(Step::EndRound(attempt)),
                Phase::Idle | Phase::Returned(_) | Phase::GivenUp => {}
            }
            for (node, Node { messages, .. }) in state.nodes.iter().enumerate() {
                let messages = &messages[attempt];
                match messages.acquire {
                    Acquire::Sent => steps.push(Step::Set(attempt, node)),
                    Acquire::Granted | Acquire::Denied => steps.push(Step::Zadd(attempt, node)),
                    Acquire::AboveScore(_) => steps.push(Step::ReadFloor(attempt, node)),
                    Acquire::Unsent | Acquire::GrantedAnd(..) | Acquire::Over => {}
                }
                match messages.second {
                    SecondRound::Reading => steps.push(Step::Read(attempt, node)),
                    SecondRound::Raising => steps.push(Step::Raise(attempt, node)),
                    SecondRound::AboveScore(_) => steps.push(Step::ReadFloor(attempt, node)),
                    SecondRound::NotAsked | SecondRound::Read(_) | SecondRound::Answered(_) => {}
                }
                let late = (0..ROUNDS_MAX).filter(|which| messages.late[*which] > 0);
                steps.extend(late.map(|which| Step::RaiseLate(attempt, node, which)));
            }
        }
        for node in 0..NODES {
            if state.nodes[node].key == Key::Held && self.keys == Keys::One {
                steps.push(Step::KeyVanishes(node));
            }
            if state.losses > 0 {
                steps.push(Step::NodeForgets(node));
            }
            if self.may_remove(state, node) {
                steps.push(Step::NodeRemovesScore(node));
            }
        }
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let mut next = *state;
        let nodes = &mut next.nodes;
        match step {
            Step::Start(attempt) => {
                next.attempts[attempt].proposal = self.proposal(state, attempt);
                for node in self.quorum(attempt).all().iter() {
                    nodes[node.0].messages[attempt].acquire = Acquire::Sent;
                }
                let has_returned = |other: &usize| token(&state.attempts[*other]).is_some();
                let returned = (0..ATTEMPTS_MAX).filter(has_returned);
                next.attempts[attempt].phase = Phase::Acquiring;
                next.attempts[attempt].after = returned.fold(0, |set, other| set | 1 << other);
            }
            Step::Set(attempt, node) => {
                let is_free = self.keys == Keys::Permits || nodes[node].key == Key::Free;
                nodes[node].key = Key::Held;
                nodes[node].messages[attempt].acquire = if is_free {
                    Acquire::Granted
                } else {
                    Acquire::Denied
                };
                if self.commands == Interleaving::Together {
                    return self.next_state(&next, Step::Zadd(attempt, node));
                }
            }
            Step::Zadd(attempt, node) => {
                let is_granted = nodes[node].messages[attempt].acquire == Acquire::Granted;
                let proposal = state.attempts[attempt].proposal;
                let (raised, count) = self.zadd(&mut nodes[node], proposal, is_granted);
                // The client ignores denials, and answers that arrive after the decision.
                let is_awaited = is_granted && state.attempts[attempt].phase == Phase::Acquiring;
                nodes[node].messages[attempt].acquire = if !is_awaited {
                    Acquire::Over
                } else if self.reads_floor(attempt) {
                    Acquire::AboveScore(raised)
                } else {
                    Acquire::GrantedAnd(raised, count)
                };
                if self.commands == Interleaving::Together
                    && is_awaited
                    && self.reads_floor(attempt)
                {
                    return self.next_state(&next, Step::ReadFloor(attempt, node));
                }
            }
            Step::ReadFloor(attempt, node) => {
                let Attempt {
                    phase, proposal, ..
                } = state.attempts[attempt];
                let floor = nodes[node].floor;
                let above = |raised, token| match raised {
                    Raised::Yes if token > floor => Raised::Yes,
                    Raised::Yes | Raised::No => Raised::No,
                };
                let messages = &mut nodes[node].messages[attempt];
                if let Acquire::AboveScore(raised) = messages.acquire {
                    messages.acquire = match phase {
                        Phase::Acquiring => Acquire::GrantedAnd(above(raised, proposal), 0),
                        Phase::Idle
                        | Phase::Reading
                        | Phase::Raising(_)
                        | Phase::Returned(_)
                        | Phase::GivenUp => Acquire::Over,
                    };
                } else if let (SecondRound::AboveScore(raised), Phase::Raising(token)) =
                    (messages.second, phase)
                {
                    messages.second = SecondRound::Answered(above(raised, token));
                }
            }
            Step::Decide(attempt, nodes) => self.decide(&mut next, attempt, nodes),
            Step::Read(attempt, node) => {
                let Node { score, floor, .. } = nodes[node];
                let floor = if self.reads_floor(attempt) { floor } else { 0 };
                nodes[node].messages[attempt].second = SecondRound::Read(score.max(floor));
            }
            Step::ChooseToken(attempt) => self.choose_token(&mut next, attempt)?,
            Step::Raise(attempt, node) => {
                let Phase::Raising(token) = state.attempts[attempt].phase else {
                    return None;
                };
                let (raised, _) = self.zadd(&mut nodes[node], token, true);
                if !self.reads_floor(attempt) {
                    nodes[node].messages[attempt].second = SecondRound::Answered(raised);
                } else {
                    nodes[node].messages[attempt].second = SecondRound::AboveScore(raised);
                    if self.commands == Interleaving::Together {
                        return self.next_state(&next, Step::ReadFloor(attempt, node));
                    }
                }
            }
            Step::RaiseLate(attempt, node, which) => {
                let late = &mut nodes[node].messages[attempt].late;
                let token = std::mem::take(&mut late[which]);
                late.sort_unstable();
                self.zadd(&mut nodes[node], token, true);
            }
            Step::EndRound(attempt) => self.end_round(&mut next, attempt)?,
            Step::KeyVanishes(node) => nodes[node].key = Key::Free,
            Step::NodeForgets(node) => {
                nodes[node].key = Key::Free;
                nodes[node].score = 0;
                nodes[node].floor = 0;
                next.losses -= 1;
            }
            Step::NodeRemovesScore(node) => {
                let Node { score, floor, .. } = &mut nodes[node];
                let removed = std::mem::take(score);
                match self.removal {
                    Removal::Never | Removal::Nothing => {}
                    Removal::FloorReadBefore | Removal::Floor => *floor = removed.max(*floor),
                }
            }
        }
        // Nodes of one list are interchangeable: states that differ only in their order are the
        // same.
        let on_one_list = usize::from(!self.lists.is_empty());
        next.nodes[on_one_list..].sort_unstable();
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(UNIQUE, |_, state: &State| {
                let mut tokens: Vec<_> = state.attempts.iter().filter_map(token).collect();
                tokens.sort_unstable();
                tokens.is_sorted_by(|one, other| one < other)
            }),
            Property::always(IN_ORDER, |_, state: &State| {
                let attempts = state.attempts.iter();
                let mut pairs = attempts.flat_map(|later| {
                    let before = (0..ATTEMPTS_MAX).filter(move |i| later.after >> i & 1 == 1);
                    before.map(move |i| (token(&state.attempts[i]), token(later)))
                });
                pairs.all(|(earlier, later)| later.is_none() || earlier < later)
            }),
            Property::sometimes("every attempt returns", |model: &Self, state: &State| {
                let mut attempts = state.attempts[..model.walls.len()].iter();
                attempts.all(|attempt| token(attempt).is_some())
            }),
        ]
    }
}
