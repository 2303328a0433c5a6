//! A model of one token lock and a rival on three nodes, with expiry, and with commands that are
//! lost or late.
//!
//! Any process may make the holder's calls, so commands arrive in any order, and no call cancels a
//! restore. The model sends more than the library does: a restore to every node outside the
//! confirming quorum, and a release to every node that has not confirmed a `shorten`.

mod tests;

use std::collections::BTreeSet;
use std::time::Duration;

use stateright::{Model, Property};

use crate::token_lock::{FoundHolder, MissedShorten, MissedShortenStep};
use crate::types::{Moment, NodeId, Ttl};
use crate::{Drift, NodeSet, Quorum};

const NODES: usize = 3;
/// The last time step.
const END: u8 = 3;
/// The TTLs in steps: of the acquisition and of an extension, of a `shorten`, and of the rival.
const LONG: u8 = 3;
const SHORT: u8 = 1;
const RIVAL_TTL: u8 = 1;

const ONE_HOLDER: &str = "one holder at a time";
const NO_REVIVAL: &str = "no extension succeeds after another holder";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Rule {
    Shipped,
    /// A restore replaces another holder's key.
    RestoreOverwrites,
    /// A single grant is enough for a restore.
    RestoreWithoutQuorum,
    /// A node that has missed a `shorten` gets its release without a query of the holder.
    ReleaseWithoutQuery,
    /// A node that has missed a `shorten` gets no release.
    NoRelease,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Network {
    /// A command may arrive at any later time.
    Late,
    /// A command arrives within its time step or never, and each `shorten` before the next call.
    /// Only releases, which are retried, may arrive later.
    Lossy,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Call {
    Extend,
    Shorten,
    Release,
}

#[derive(Clone, Debug)]
struct TokenLockModel {
    rule: Rule,
    network: Network,
    /// The holder's calls, in order. Each may begin before the previous one has a result.
    calls: &'static [Call],
}

#[derive(Clone, Debug, Hash, PartialEq)]
struct State {
    now: u8,
    keys: [Option<Key>; NODES],
    in_flight: BTreeSet<(NodeId, Command)>,
    /// The number of calls that have begun. The latest began at `called_at`, and has these grants.
    calls: usize,
    called_at: u8,
    granted: NodeSet,
    /// The time until which each owner relies on the lock.
    holder_until: u8,
    rival_until: Option<u8>,
    /// The expiry of a `shorten`, and the nodes that have neither confirmed it nor got a release.
    missed: Option<(u8, NodeSet)>,
    is_revived: bool,
}

#[derive(Clone, Copy, Debug, Hash, PartialEq)]
struct Key {
    owner: Owner,
    expires: u8,
}

#[derive(Clone, Copy, Debug, Hash, PartialEq)]
enum Owner {
    Holder,
    Rival,
}

#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq, PartialOrd, Ord)]
enum Command {
    /// `SET NX` with this TTL, of the acquisition or of a restore.
    Set(u8),
    /// The command of the call with this number.
    Extend(usize),
    Shorten(usize),
    Release,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    TimePasses,
    Call,
    Execute(NodeId, Command),
    /// The rival acquires the lock on all nodes but this one.
    RivalAcquires(NodeId),
    /// The holder is queried after a `shorten`, and this node does not reply.
    Query(NodeId),
}

fn quorum() -> Quorum {
    Quorum::majority(NODES)
}

impl TokenLockModel {
    fn begin_call(&self, state: &mut State) -> Option<()> {
        let is_shortening =
            |(_, command): &(NodeId, Command)| matches!(command, Command::Shorten(_));
        if self.network == Network::Lossy && state.in_flight.iter().any(is_shortening) {
            return None;
        }
        let command = match self.calls.get(state.calls)? {
            Call::Extend => Command::Extend(state.calls),
            Call::Shorten => {
                state.holder_until = state.holder_until.min(state.now + SHORT);
                state.missed = Some((state.now + SHORT, quorum().all_nodes()));
                Command::Shorten(state.calls)
            }
            Call::Release => {
                state.holder_until = 0;
                Command::Release
            }
        };
        state.calls += 1;
        state.called_at = state.now;
        state.granted = NodeSet::EMPTY;
        state.send(quorum().all_nodes(), command);
        Some(())
    }

    fn execute(&self, state: &mut State, node: NodeId, command: Command) {
        let now = state.now;
        let key = &mut state.keys[node.0];
        let ours = key.filter(|key| key.owner == Owner::Holder);
        let until = |expires| {
            let owner = Owner::Holder;
            Some(Key { owner, expires })
        };
        match (command, ours) {
            (Command::Set(ttl), None) if key.is_none() || self.rule == Rule::RestoreOverwrites => {
                *key = until(now + ttl);
            }
            (Command::Extend(call), Some(ours)) => {
                *key = until(ours.expires.max(now + LONG));
                self.handle_grant(state, node, call, LONG);
            }
            (Command::Shorten(call), Some(_)) => {
                *key = until(now + SHORT);
                if let Some((_, missed)) = &mut state.missed {
                    missed.remove(node);
                }
                self.handle_grant(state, node, call, SHORT);
            }
            (Command::Release, Some(_)) => *key = None,
            (Command::Set(_), _)
            | (Command::Extend(_) | Command::Shorten(_) | Command::Release, None) => {}
        }
    }

    fn handle_grant(&self, state: &mut State, node: NodeId, call: usize, ttl: u8) {
        if call + 1 != state.calls || quorum().is_met_by(state.granted) {
            return;
        }
        state.granted.insert(node);
        let is_confirmed = quorum().is_met_by(state.granted);
        if is_confirmed || self.rule == Rule::RestoreWithoutQuorum {
            state.send(
                quorum().all_nodes().without(state.granted),
                Command::Set(ttl),
            );
        }
        if is_confirmed && !self.calls[..call].contains(&Call::Release) {
            state.holder_until = state.holder_until.max(state.called_at + ttl);
            state.is_revived |= state.rival_until.is_some();
        }
    }

    fn query_holder(&self, state: &mut State, silent: NodeId) -> Option<()> {
        let (_, missed) = state.missed.take_if(|(expiry, _)| *expiry <= state.now)?;
        let may_have_key = quorum().all_nodes().iter().filter(|node| {
            *node == silent || state.keys[node.0].is_some_and(|key| key.owner == Owner::Holder)
        });
        let is_in_doubt = quorum().is_met_by(may_have_key.collect());
        let found = if is_in_doubt && self.rule != Rule::ReleaseWithoutQuery {
            FoundHolder::Unknown
        } else {
            FoundHolder::Nobody
        };
        let start = Moment::default();
        let mut shorten = MissedShorten::new(start, Ttl::default(), Drift::NONE, Duration::ZERO);
        let is_released = shorten.handle_holder(found, start) == MissedShortenStep::Release;
        (is_released && self.rule != Rule::NoRelease).then(|| state.send(missed, Command::Release))
    }
}

impl State {
    fn send(&mut self, nodes: NodeSet, command: Command) {
        self.in_flight
            .extend(nodes.iter().map(|node| (node, command)));
    }

    fn acquire_for_rival(&mut self, unused: NodeId) -> Option<()> {
        let expires = self.now + RIVAL_TTL;
        for node in (0..NODES).filter(|node| *node != unused.0) {
            let owner = Owner::Rival;
            let previous = self.keys[node].replace(Key { owner, expires });
            previous.is_none().then_some(())?;
        }
        self.rival_until.replace(expires).is_none().then_some(())
    }
}

impl Model for TokenLockModel {
    type State = State;
    type Action = Step;

    /// The lock was taken on a bare quorum, and its command to the third node is still in flight.
    fn init_states(&self) -> Vec<State> {
        let key = Some(Key {
            owner: Owner::Holder,
            expires: LONG,
        });
        vec![State {
            now: 0,
            keys: [key, key, None],
            in_flight: [(NodeId(2), Command::Set(LONG))].into(),
            calls: 0,
            called_at: 0,
            granted: NodeSet::EMPTY,
            holder_until: LONG,
            rival_until: None,
            missed: None,
            is_revived: false,
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Step>) {
        actions.extend([Step::TimePasses, Step::Call]);
        let commands = state.in_flight.iter();
        actions.extend(commands.map(|(node, command)| Step::Execute(*node, *command)));
        for node in quorum().all_nodes().iter() {
            actions.extend([Step::RivalAcquires(node), Step::Query(node)]);
        }
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let mut next = state.clone();
        match step {
            Step::TimePasses => {
                next.now = (state.now < END).then_some(state.now + 1)?;
                next.keys = state
                    .keys
                    .map(|key| key.filter(|key| next.now < key.expires));
                if self.network == Network::Lossy {
                    next.in_flight
                        .retain(|(_, command)| *command == Command::Release);
                }
            }
            Step::Call => self.begin_call(&mut next)?,
            Step::Execute(node, command) => {
                next.in_flight.remove(&(node, command));
                self.execute(&mut next, node, command);
            }
            Step::RivalAcquires(unused) => next.acquire_for_rival(unused)?,
            Step::Query(silent) => self.query_holder(&mut next, silent)?,
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ONE_HOLDER, |_, state: &State| {
                state.holder_until.min(state.rival_until.unwrap_or(0)) <= state.now
            }),
            Property::always(NO_REVIVAL, |_, state: &State| !state.is_revived),
            Property::sometimes("the rival gets its turn", |_, state: &State| {
                state.rival_until.is_some()
            }),
        ]
    }
}
