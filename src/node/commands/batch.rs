//! What goes out with one write. Commands of one kind are merged into one, because a server takes longer to
//! call a command than to execute it: where 64 locks went out together, each took a server 8.4 us of CPU with
//! its release, and 4.5 us merged.
//!
//! A write has the releases in one call of a script for each kind, then each `SET`, one call for each kind of
//! lock that takes a script, one `ZADD` for all fencing tokens, one `ZSCORE` for the floor that they have to exceed, and
//! one `TIME`. So each fencing token is raised after its lock is set, the floor is read after the token was raised, and
//! the clock is read after all of them.

use std::collections::VecDeque;
use std::sync::Arc;
use std::vec;

use redis::{RedisError, ServerErrorKind, Value};

use super::command::{CompareAndDelete, Packed, Replies, SetKeys};
use super::fencing::{FENCES, STEP, make_skip_list, read_floor, score};
use super::script_call::{Part, push_call};
use super::scripts::{Lua, Uncached};
use crate::error::NodeFailure;
use crate::node::connection::{
    Argument, Pipeline, Shape, answer, malformed, misplaced, start, wall_micros,
};
use crate::protocol::{ClockReading, Raise};
use crate::types::{Moment, internal_key};

/// The number of keys that one command sets or releases at most. The command blocks the server: for 0.1 ms
/// when the keys are gone, as they are for nearly all repeated releases, and for 1 ms when it has to remove
/// each key and notify a waiter for each.
pub(crate) const BATCH_MAX: usize = 128;

/// How many commands go out one by one after one of them has spoilt a merged one: a fencing token that was
/// not raised, because the reply does not say which; or a key that our user may not touch, because the server
/// refuses the whole script. Those beside it then take further round trips. What spoils one command may come
/// again and again, such as a busy lock where our clock lags, and other locks must not suffer.
const UNMERGED: usize = 1000;

/// Turns calls into the bytes of a write, and replies into answers to the calls.
#[derive(Default)]
pub(crate) struct Merger {
    /// The last write, and when it began.
    pub(crate) bytes: Vec<u8>,
    sent: Moment,
    /// How the server removes a key.
    pub(crate) delete: CompareAndDelete,
    /// `ZADD key GT CH`, encoded.
    zadd: Vec<u8>,
    /// The question for the node's floor, encoded.
    floor: Vec<u8>,
    /// What the next replies answer.
    awaited: VecDeque<Awaited>,
    /// The calls that get the next replies, in the order of `awaited`: their slots, and for how many keys
    /// they are.
    calls: VecDeque<(usize, usize)>,
    /// What goes out next, each with its slot.
    removes: Vec<(usize, Arc<Part>)>,
    sets: Vec<(usize, Arc<SetKeys>)>,
    /// The number of keys of `removes` and `sets`.
    keys: usize,
    /// How many fencing tokens have gone out since the last step that removes old ones.
    fenced: u64,
    /// Whether so many have gone out that a skip list was asked for.
    has_skip_list: bool,
    /// How many fencing tokens still go out one by one.
    fences_unmerged: usize,
    /// The same for calls of scripts.
    scripts_unmerged: usize,
    pub(crate) uncached: Uncached,
}

/// A reply that is awaited.
struct Awaited {
    kind: Kind,
    shape: Shape,
    /// How many calls have the reply in common.
    calls: usize,
}

/// What kind of command a reply answers.
#[derive(Clone, Copy)]
enum Kind {
    /// That of a single call.
    Plain,
    /// A compare-and-delete by a command of its own.
    Deletion,
    Script(&'static Lua),
    /// `ZADD` with this number of fencing tokens.
    Fences(i64),
    /// The node's floor, and the lowest of the fencing tokens that went out before.
    Floor(u64),
    /// `TIME`, and when it was sent.
    Clock(Moment),
}

impl Merger {
    pub(crate) fn new() -> Self {
        let mut zadd = Vec::new();
        for arg in ["ZADD", &internal_key(FENCES), "GT", "CH"] {
            arg.encode(&mut zadd);
        }
        let mut floor = Pipeline::default();
        floor.ask(&read_floor());
        Self {
            zadd,
            floor: floor.bytes,
            ..Self::default()
        }
    }

    /// Encodes the calls of a write, each with its slot. Those about one key keep their order. A `step` that removes 100 old
    /// fencing tokens follows 50 new ones, so that removal keeps pace however fast they come.
    pub(crate) fn encode(
        &mut self,
        calls: impl Iterator<Item = (usize, Packed)>,
        now: Moment,
        step: impl Fn() -> Option<Part>,
    ) {
        self.bytes.clear();
        self.sent = now;
        for (slot, packed) in calls {
            self.add(slot, packed);
        }
        self.flush();
        while self.fenced >= STEP / 2 {
            self.fenced -= STEP / 2;
            if !std::mem::replace(&mut self.has_skip_list, true) {
                self.add_plain(&make_skip_list(), None);
            }
            if let Some(step) = step() {
                let by = self.uncached.next_call(step.script(1));
                push_call(&mut self.bytes, [&step].into_iter(), by);
                // Nobody awaits the answer.
                self.expect(Kind::Plain, Shape::Number(0, i64::MAX), []);
            }
        }
    }

    fn add(&mut self, slot: usize, packed: Packed) {
        match packed {
            Packed::Plain(plain) => {
                self.flush();
                self.add_plain(&plain, Some((slot, 0)));
            }
            Packed::Script(part) => {
                self.flush();
                self.call([(slot, &*part)].into_iter());
            }
            Packed::Delete { claim, part } => {
                // Releases go out first, but this one has to follow its `SET`. Another claim with the same
                // hash only keeps them from being merged.
                if self.sets.iter().any(|(_, set)| set.hash == claim) {
                    self.flush();
                }
                let Some(([key, owner], (name, condition))) =
                    part.key_and_owner().zip(self.delete.words())
                else {
                    self.make_room(part.keys());
                    return self.removes.push((slot, part));
                };
                for word in [name, key, condition, owner] {
                    self.bytes.extend_from_slice(word);
                }
                self.expect(Kind::Deletion, Shape::Number(0, 1), [(slot, 1)]);
            }
            Packed::Set(set) => {
                self.make_room(set.script.as_ref().map_or(1, Part::keys));
                self.sets.push((slot, set));
            }
        }
    }

    fn add_plain(&mut self, plain: &Pipeline, call: Option<(usize, usize)>) {
        self.bytes.extend_from_slice(&plain.bytes);
        for answer in &plain.answers {
            self.expect(Kind::Plain, *answer, call);
        }
    }

    /// Makes room for this number of keys in the next commands.
    fn make_room(&mut self, keys: usize) {
        if self.keys + keys > BATCH_MAX {
            self.flush();
        }
        self.keys += keys;
    }

    fn flush(&mut self) {
        let mut removes = std::mem::take(&mut self.removes);
        let mut sets = std::mem::take(&mut self.sets);
        self.call_all(&mut removes, |part| Some(part));
        for (slot, set) in sets.iter().filter(|(_, set)| set.set_end > 0) {
            self.bytes.extend_from_slice(set.command());
            self.expect(Kind::Plain, Shape::OkayOrNil, [(*slot, 1)]);
        }
        self.call_all(&mut sets, |set| set.script.as_ref());
        // Threads overtake each other, and a reader's token would be refused behind the higher one of another reader.
        sets.sort_unstable_by_key(|(_, set)| set.fence);
        self.raise(&sets);
        if sets.iter().any(|(_, set)| set.reads_clock) {
            self.bytes.extend_from_slice(b"*1\r\n$4\r\nTIME\r\n");
            let clocked = sets.iter().filter(|(_, set)| set.reads_clock);
            self.expect(
                Kind::Clock(self.sent),
                Shape::Time,
                clocked.map(|(slot, _)| (*slot, 0)),
            );
        }
        // Their memory is kept.
        removes.clear();
        sets.clear();
        self.removes = removes;
        self.sets = sets;
        self.keys = 0;
    }

    /// Raises the fencing tokens of these locks, and asks for the floor that they have to exceed.
    fn raise(&mut self, sets: &[(usize, Arc<SetKeys>)]) {
        for sets in sets.chunks(together(self.fences_unmerged)) {
            let tokens: usize = fenced(sets).map(|(_, set)| set.fenced).sum();
            if tokens > 0 {
                start(&mut self.bytes, 4 + 2 * tokens);
                self.bytes.extend_from_slice(&self.zadd);
                fenced(sets).for_each(|(_, set)| self.bytes.extend_from_slice(set.scores()));
                self.fenced += tokens as u64;
                let tokens = i64::try_from(tokens).unwrap_or(i64::MAX);
                let calls = fenced(sets).map(|(slot, _)| (*slot, 0));
                self.expect(Kind::Fences(tokens), Shape::Number(0, tokens), calls);
            }
        }
        self.fences_unmerged = self.fences_unmerged.saturating_sub(sets.len());
        if let Some(lowest) = fenced(sets).map(|(_, set)| set.fence).min() {
            self.bytes.extend_from_slice(&self.floor);
            let calls = fenced(sets).map(|(slot, _)| (*slot, 0));
            self.expect(Kind::Floor(lowest), Shape::Score, calls);
        }
    }

    /// Calls scripts for all calls that have a part in one, as few as possible.
    fn call_all<T>(&mut self, calls: &mut [(usize, Arc<T>)], part: impl Fn(&T) -> Option<&Part>) {
        calls.sort_by(|(_, one), (_, other)| {
            part(one)
                .map(Part::group)
                .cmp(&part(other).map(Part::group))
        });
        for alike in calls.chunk_by(|(_, one), (_, other)| {
            part(one).map(Part::group) == part(other).map(Part::group)
        }) {
            for calls in alike.chunks(together(self.scripts_unmerged)) {
                self.call(
                    calls
                        .iter()
                        .filter_map(|(slot, call)| Some((*slot, part(call)?))),
                );
            }
        }
    }

    /// Calls a script once for all these parts, if there are any. They are of one group.
    fn call<'a>(&mut self, parts: impl Iterator<Item = (usize, &'a Part)> + Clone) {
        let Some((_, first)) = parts.clone().next() else {
            return;
        };
        let callers = parts.clone().count();
        let script = first.script(callers);
        let by = self.uncached.next_call(script);
        push_call(&mut self.bytes, parts.clone().map(|(_, part)| part), by);
        let answer = script.answer(callers, parts.clone().map(|(_, part)| part.keys()).sum());
        self.expect(
            Kind::Script(script),
            answer,
            parts.map(|(slot, part)| (slot, part.keys())),
        );
        self.scripts_unmerged = self.scripts_unmerged.saturating_sub(callers);
    }

    fn expect(
        &mut self,
        kind: Kind,
        shape: Shape,
        calls: impl IntoIterator<Item = (usize, usize)>,
    ) {
        let before = self.calls.len();
        self.calls.extend(calls);
        self.awaited.push_back(Awaited {
            kind,
            shape,
            calls: self.calls.len() - before,
        });
    }

    /// Whether the reply behind so many others is the node's clock.
    pub(crate) fn awaits_time(&self, behind: usize) -> bool {
        let awaited = self.awaited.get(behind);
        awaited.is_some_and(|awaited| matches!(awaited.kind, Kind::Clock(_)))
    }

    /// Checks replies that were read together, before any of them is handled.
    ///
    /// # Errors
    ///
    /// A reply that its command never gives, or one to no command. Those beside it may be replies to other commands than
    /// they seem.
    pub(crate) fn check(&self, replies: &[Value]) -> Result<(), RedisError> {
        if replies.len() > self.awaited.len() {
            return Err(malformed("a reply to no command"));
        }
        let mut expected = replies.iter().zip(&self.awaited);
        let wrong = expected.find(|(reply, awaited)| !awaited.shape.fits(reply));
        wrong.map_or(Ok(()), |(reply, _)| Err(misplaced(reply)))
    }

    /// The readings of the node's clock among these replies.
    pub(crate) fn readings(
        &self,
        replies: &[Value],
        received: Moment,
    ) -> impl Iterator<Item = ClockReading> {
        replies
            .iter()
            .zip(&self.awaited)
            .filter_map(move |(reply, awaited)| {
                let Kind::Clock(sent) = awaited.kind else {
                    return None;
                };
                reading(reply, sent, received).ok()
            })
    }

    /// Returns the answers that the next reply has, and the calls that get them: their slots, and for how many keys they are.
    pub(crate) fn handle_reply(
        &mut self,
        reply: Value,
        received: Moment,
    ) -> (Answers, impl Iterator<Item = (usize, usize)>) {
        let Awaited { kind, shape, calls } =
            self.awaited.pop_front().expect("the reply was checked");
        let answers = match kind {
            Kind::Plain => Answers::One(reply),
            Kind::Deletion if matches!(reply, Value::Int(_)) => Answers::One(reply),
            Kind::Deletion => {
                // The user may lack the permission, or the key may be of another type. The script tells.
                self.delete = CompareAndDelete::Script;
                Answers::Missing
            }
            Kind::Script(script) => self.answers(reply, script, shape, calls),
            Kind::Fences(tokens) => Answers::Raised(self.raised(&reply, tokens, calls)),
            Kind::Floor(lowest) => Answers::Raised(is_above(lowest, &reply)),
            Kind::Clock(sent) => Answers::Clock(reading(&reply, sent, received)),
        };
        (answers, self.calls.drain(..calls))
    }

    /// Whether the fencing tokens of these calls were raised. The reply tells how many were, but not which, so
    /// that all count as not raised if one was not.
    fn raised(&mut self, reply: &Value, tokens: i64, calls: usize) -> Result<Raise, NodeFailure> {
        if *answer(reply)? == Value::Int(tokens) {
            return Ok(Raise::Raised);
        }
        if calls > 1 {
            self.fences_unmerged = UNMERGED;
        }
        Ok(Raise::Stale)
    }

    fn answers(
        &mut self,
        reply: Value,
        script: &'static Lua,
        shape: Shape,
        calls: usize,
    ) -> Answers {
        match (reply, shape) {
            (Value::ServerError(error), _) if error.kind() == Some(ServerErrorKind::NoScript) => {
                self.uncached.handle_missing(script);
                Answers::Missing
            }
            (Value::Array(each), Shape::OneOrEach(_)) => Answers::Each(each.into_iter()),
            (reply, _) if calls == 1 => Answers::One(reply),
            (Value::Int(_), _) => Answers::AllDone,
            (Value::BulkString(digits), _) => Answers::Digits(digits.into_iter()),
            _ => {
                self.scripts_unmerged = UNMERGED;
                Answers::Missing
            }
        }
    }
}

/// A reply, as the answers to its calls.
pub(crate) enum Answers {
    One(Value),
    AllDone,
    Each(vec::IntoIter<Value>),
    /// A digit for each key.
    Digits(vec::IntoIter<u8>),
    /// The script was not run for any of them.
    Missing,
    /// Of the fencing tokens, and then of the floor.
    Raised(Result<Raise, NodeFailure>),
    Clock(Result<ClockReading, NodeFailure>),
}

impl Answers {
    /// Adds the answer to the next call, which is for this number of keys.
    pub(crate) fn give(&mut self, keys: usize, replies: &mut Replies) {
        match self {
            Self::One(reply) => replies.push(std::mem::replace(reply, Value::Nil)),
            Self::AllDone => replies.push(Value::Int(1)),
            Self::Each(answers) => answers
                .next()
                .into_iter()
                .for_each(|answer| replies.push(answer)),
            Self::Digits(digits) => replies.push(Value::BulkString(digits.take(keys).collect())),
            Self::Missing => replies.is_unanswered = true,
            Self::Raised(Ok(Raise::Raised)) if replies.raised.is_some() => {}
            Self::Raised(raised) => replies.raised = Some(raised.clone()),
            Self::Clock(clock) => replies.clock = Some(clock.clone()),
        }
    }
}

fn fenced(sets: &[(usize, Arc<SetKeys>)]) -> impl Iterator<Item = &(usize, Arc<SetKeys>)> {
    sets.iter().filter(|(_, set)| set.fenced > 0)
}

fn reading(time: &Value, sent: Moment, received: Moment) -> Result<ClockReading, NodeFailure> {
    let clock = wall_micros(time)?;
    Ok(ClockReading {
        sent,
        received,
        clock,
    })
}

/// Whether a fencing token is above the node's floor.
fn is_above(token: u64, floor: &Value) -> Result<Raise, NodeFailure> {
    #[expect(clippy::cast_precision_loss, reason = "no token is above 2^52")]
    let is_above = token as f64 > score(floor)?;
    Ok(if is_above {
        Raise::Raised
    } else {
        Raise::Stale
    })
}

/// How many calls go out in one command while this number of them still goes out one by one.
fn together(unmerged: usize) -> usize {
    if unmerged > 0 { 1 } else { BATCH_MAX }
}
