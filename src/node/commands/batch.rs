//! The batcher, which merges the calls of one write into few commands, and splits the replies.
//!
//! A server takes longer to dispatch a command than to execute it. With 64 locks per write, a lock
//! and its release cost the server 8.4 us of CPU unbatched, and 4.5 us batched.
//!
//! A batch is written in this order:
//!
//! 1. the releases, in one script call for each kind of lock;
//! 2. each `SET`;
//! 3. one script call for each kind of lock that needs a script;
//! 4. one `ZADD` for all fencing tokens;
//! 5. one `ZSCORE` for the floor that the tokens must exceed;
//! 6. one `TIME`.
//!
//! So each fencing token is raised after its lock is set, the floor is read after the tokens are
//! raised, and the clock is read last.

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

/// Maximum number of keys that one command sets or releases. Such a command blocks the server for
/// 0.1 ms if the keys are already gone, as in nearly all retried releases, and for 1 ms if it has
/// to remove each key and notify a waiter for each.
pub(crate) const BATCH_MAX: usize = 128;

/// How many calls are sent unbatched after one call has made a whole batch fail.
///
/// A batch fails if one fencing token is not raised, because the reply does not say which, or if
/// our user may not access one key, because the server then refuses the whole script. The other
/// calls in the batch need extra round trips. The cause may recur, for example with a busy lock
/// while our clock lags, and must not keep slowing down other locks.
const UNMERGED: usize = 1000;

/// Batches calls into the bytes of a write, and splits the replies into results for each call.
#[derive(Default)]
pub(crate) struct Merger {
    /// The bytes of the latest write. `sent` is the time at which they were encoded.
    pub(crate) bytes: Vec<u8>,
    sent: Moment,
    /// The command with which the server releases a key.
    pub(crate) delete: CompareAndDelete,
    /// The start of the command that raises fencing tokens, encoded: `ZADD key GT CH`.
    zadd: Vec<u8>,
    /// The encoded request that reads the node's floor.
    floor: Vec<u8>,
    /// The outstanding replies, in order.
    awaited: VecDeque<Awaited>,
    /// The calls that receive the outstanding replies, in the order of `awaited`. Each entry is a
    /// call's slot and its number of keys.
    calls: VecDeque<(usize, usize)>,
    /// The releases and acquires of the current batch, each with its slot.
    removes: Vec<(usize, Arc<Part>)>,
    sets: Vec<(usize, Arc<SetKeys>)>,
    /// The total number of keys in `removes` and `sets`.
    keys: usize,
    /// The number of fencing tokens sent since the last garbage collection step.
    fenced: u64,
    /// Whether the server was made to store the fencing tokens in a skip list. This happens once,
    /// when the first garbage collection step is due.
    has_skip_list: bool,
    /// How many more fencing tokens are sent unbatched.
    fences_unmerged: usize,
    /// How many more script calls are sent unbatched.
    scripts_unmerged: usize,
    pub(crate) uncached: Uncached,
}

/// An outstanding reply.
struct Awaited {
    kind: Kind,
    shape: Shape,
    /// The number of calls that share the reply.
    calls: usize,
}

/// The kind of command to which an outstanding reply belongs.
#[derive(Clone, Copy)]
enum Kind {
    /// An unbatched command, whose reply is passed on unchanged.
    Plain,
    /// A native compare-and-delete command.
    Deletion,
    Script(&'static Lua),
    /// `ZADD` with this number of fencing tokens.
    Fences(i64),
    /// The read of the node's floor. Holds the lowest fencing token of the batch.
    Floor(u64),
    /// `TIME`. Holds the moment at which the command was sent.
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

    /// Encodes the calls of one write, each given with its slot. Calls on the same key keep their
    /// order.
    ///
    /// After every 50 new fencing tokens, `step` may supply a garbage collection call that removes
    /// 100 old ones, so that removal keeps pace at any rate.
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
                // No caller awaits this reply.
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
                // A batch writes its releases first, but this release must follow its own `SET`. A
                // hash collision with another claim only splits the batch.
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

    /// Counts `keys` more keys in the current batch, after flushing it if they would not fit.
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
        // Threads may queue tokens out of order. Sort them, or a reader's token would be refused
        // after another reader's higher token.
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
        // Reuse the allocations.
        removes.clear();
        sets.clear();
        self.removes = removes;
        self.sets = sets;
        self.keys = 0;
    }

    /// Appends the commands that raise the fencing tokens of `sets` and read the floor that the
    /// tokens must exceed.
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

    /// Appends as few script invocations as possible for `calls`. Entries for which `part` returns
    /// `None` are skipped.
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

    /// Appends one script invocation for all `parts`, if there are any. They must have the same
    /// batching key.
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

    /// Whether the outstanding reply at index `behind` is a reply to `TIME`.
    pub(crate) fn awaits_time(&self, behind: usize) -> bool {
        let awaited = self.awaited.get(behind);
        awaited.is_some_and(|awaited| matches!(awaited.kind, Kind::Clock(_)))
    }

    /// Validates the shapes of the replies from one read, before any of them is handled.
    ///
    /// # Errors
    ///
    /// A reply does not match its command, or there are more replies than commands. The other
    /// replies may then belong to different commands too.
    pub(crate) fn check(&self, replies: &[Value]) -> Result<(), RedisError> {
        if replies.len() > self.awaited.len() {
            return Err(malformed("a reply to no command"));
        }
        let mut expected = replies.iter().zip(&self.awaited);
        let wrong = expected.find(|(reply, awaited)| !awaited.shape.fits(reply));
        wrong.map_or(Ok(()), |(reply, _)| Err(misplaced(reply)))
    }

    /// Returns the readings of the node's clock that are among `replies`.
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

    /// Matches `reply` with the oldest outstanding command. Returns the results that the reply
    /// contains, and the calls that receive them, each as its slot and number of keys.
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
                // The user may lack the permission, or the key may have another type. Fall back to
                // the script, which distinguishes the two.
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

    /// Interprets the reply to the `ZADD` of fencing tokens. The reply says how many tokens were
    /// raised but not which, so all count as stale unless all were raised.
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

/// A reply, ready to be distributed to the calls that share it.
pub(crate) enum Answers {
    One(Value),
    AllDone,
    Each(vec::IntoIter<Value>),
    /// One digit for each key.
    Digits(vec::IntoIter<u8>),
    /// The command did not run for any of the calls.
    Missing,
    /// The outcome of raising the fencing tokens, or of comparing them with the floor.
    Raised(Result<Raise, NodeFailure>),
    Clock(Result<ClockReading, NodeFailure>),
}

impl Answers {
    /// Adds the next call's result to that call's `replies`. `keys` is the call's number of keys.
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

/// Compares a fencing token with the node's floor. The token is stale unless it is higher.
fn is_above(token: u64, floor: &Value) -> Result<Raise, NodeFailure> {
    #[expect(clippy::cast_precision_loss, reason = "no token is above 2^52")]
    let is_above = token as f64 > score(floor)?;
    Ok(if is_above {
        Raise::Raised
    } else {
        Raise::Stale
    })
}

/// Returns the batch size: 1 while `unmerged` calls remain to be sent unbatched, otherwise the
/// maximum.
fn together(unmerged: usize) -> usize {
    if unmerged > 0 { 1 } else { BATCH_MAX }
}
