//! Commands, encoded once for all nodes, and their replies. The two of each lock are in parts that can be merged with
//! those of other locks. redis-rs encodes the rare ones; these two would take seven more allocations.

use std::sync::Arc;

use redis::{FromRedisValue, RedisResult, Value};

use super::ABSENT_KEY;
use super::script_call::{Part, push_call};
use super::scripts::Uncached;
use crate::error::NodeFailure;
use crate::node::connection::{
    Argument as _, Pipeline, Question, Shape, answer, closed, failure, parse,
};
use crate::protocol::{ClockReading, Raise};
use crate::types::{Claim, FencingToken, internal_key};

/// A command, built once and sent to every node, and how its replies are read.
pub(crate) struct Command<R> {
    pub(crate) packed: Packed,
    pub(crate) read: fn(Replies) -> Result<R, NodeFailure>,
}

impl<R> Command<R> {
    pub(crate) fn new(
        packed: impl Into<Packed>,
        read: fn(Replies) -> Result<R, NodeFailure>,
    ) -> Self {
        Self {
            packed: packed.into(),
            read,
        }
    }
}

impl<R> Clone for Command<R> {
    fn clone(&self) -> Self {
        Self {
            packed: self.packed.clone(),
            read: self.read,
        }
    }
}

/// The commands of one call, encoded once for all nodes.
#[derive(Clone)]
pub(crate) enum Packed {
    Plain(Arc<Pipeline>),
    /// A call of a script that nobody else shares.
    Script(Arc<Part>),
    Set(Arc<SetKeys>),
    /// The release of the keys of a claim, which may notify waiters.
    Delete {
        /// The [`hash`] of the claim.
        claim: u64,
        part: Arc<Part>,
    },
}

impl From<&Question> for Packed {
    fn from(question: &Question) -> Self {
        let mut pipeline = Pipeline::default();
        pipeline.ask(question);
        Self::from(pipeline)
    }
}

impl From<Pipeline> for Packed {
    fn from(pipeline: Pipeline) -> Self {
        Self::Plain(Arc::new(pipeline))
    }
}

impl From<Part> for Packed {
    fn from(part: Part) -> Self {
        Self::Script(Arc::new(part))
    }
}

impl Packed {
    /// Whether this releases locks. It then goes out even if nobody awaits the answer.
    pub(crate) fn is_release(&self) -> bool {
        matches!(self, Self::Delete { .. })
    }

    /// Whether this may go out again if the node has not run the script.
    pub(crate) fn may_go_again(&self) -> bool {
        match self {
            Self::Plain(_) | Self::Script(_) | Self::Delete { .. } => true,
            Self::Set(one) => one.may_go_again,
        }
    }

    /// Appends a release as it goes out by itself.
    pub(crate) fn write_alone(&self, out: &mut Vec<u8>, uncached: &mut Uncached) {
        if let Self::Delete { part, .. } = self {
            let by = uncached.next_call(part.script(1));
            push_call(out, [&**part].into_iter(), by);
        }
    }

    /// The number of replies.
    pub(crate) fn replies(&self) -> usize {
        match self {
            Self::Plain(plain) => plain.answers.len(),
            Self::Script(_) | Self::Delete { .. } => 1,
            Self::Set(one) => {
                let has = [
                    one.set_end > 0,
                    one.script.is_some(),
                    one.fenced > 0,
                    // The floor of fencing tokens.
                    one.fenced > 0,
                    one.reads_clock,
                ];
                has.into_iter().map(usize::from).sum()
            }
        }
    }

    /// About how many bytes go out.
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Plain(plain) => plain.bytes.len(),
            Self::Script(part) | Self::Delete { part, .. } => part.len(),
            Self::Set(one) => one.encoded.len() + one.script.as_ref().map_or(0, Part::len),
        }
    }
}

/// The replies to the commands of one call.
#[derive(Default)]
pub(crate) struct Replies {
    first: Option<Value>,
    /// The replies to the other commands of a pipeline.
    others: Vec<Value>,
    /// Whether all fencing tokens were raised; stale also where that is not known.
    pub(crate) raised: Option<Result<Raise, NodeFailure>>,
    pub(crate) clock: Option<Result<ClockReading, NodeFailure>>,
    /// Whether the call has to go out again: the node has forgotten its script, or has refused it because of
    /// another caller.
    pub(crate) is_unanswered: bool,
}

impl Replies {
    pub(super) fn push(&mut self, reply: Value) {
        match self.first {
            None => self.first = Some(reply),
            Some(_) => self.others.push(reply),
        }
    }

    /// The reply to the only command, or the failure that a server or the end of the connection is.
    pub(crate) fn look(&self) -> Result<&Value, NodeFailure> {
        match &self.first {
            Some(reply) => answer(reply),
            None if self.is_unanswered => Err(failure::unexpected("it does not run a script")),
            None => Err(failure::of_command(closed())),
        }
    }

    /// Takes the reply to the only command, or to the first.
    pub(crate) fn one(&mut self) -> RedisResult<Value> {
        self.first.take().ok_or_else(closed)
    }

    /// As [`look`](Self::look), and takes the reply.
    pub(crate) fn answer(&mut self) -> Result<Value, NodeFailure> {
        self.look()?;
        self.one().map_err(failure::of_command)
    }

    /// As [`answer`](Self::answer), in another type. `command` is for the failure.
    pub(crate) fn parse<R: FromRedisValue>(mut self, command: &str) -> Result<R, NodeFailure> {
        parse(command, &self.answer()?)
    }

    /// The replies to all commands of a pipeline.
    pub(crate) fn all(self) -> Vec<Value> {
        self.first.into_iter().chain(self.others).collect()
    }
}

/// Sets the keys of a claim, raises its fencing tokens, and reads the node's clock. Each of these may be
/// absent.
#[derive(Default)]
pub(crate) struct SetKeys {
    pub(crate) hash: u64,
    /// `SET`, and behind it the arguments of `ZADD`: a score and a member for each resource.
    pub(crate) encoded: Vec<u8>,
    /// Where `SET` ends.
    pub(crate) set_end: usize,
    /// What sets the keys where `SET` cannot.
    pub(crate) script: Option<Part>,
    /// The number of resources that get a score.
    pub(crate) fenced: usize,
    /// Their fencing token.
    pub(crate) fence: u64,
    pub(crate) reads_clock: bool,
    /// Whether the command goes out again if the node has not run the script.
    pub(crate) may_go_again: bool,
}

impl SetKeys {
    /// Raises the node's score of each resource to a fencing token as well.
    pub(crate) fn raise(&mut self, claim: &Claim, fence: FencingToken) {
        let resources = claim.resources();
        self.encoded.reserve(
            resources
                .iter()
                .map(|resource| 32 + resource.key().len())
                .sum(),
        );
        for resource in resources {
            fence.get().encode(&mut self.encoded);
            resource.key().encode(&mut self.encoded);
        }
        self.fenced = resources.len();
        self.fence = fence.get();
    }

    /// `SET`; empty if a script sets the keys.
    pub(crate) fn command(&self) -> &[u8] {
        &self.encoded[..self.set_end]
    }

    pub(crate) fn scores(&self) -> &[u8] {
        &self.encoded[self.set_end..]
    }
}

/// Tells claims apart, mostly: the last bytes of the first key, where most keys differ, and its length.
pub(crate) fn hash(claim: &Claim) -> u64 {
    let key = claim.keys()[0].key().as_bytes();
    key.iter()
        .rev()
        .take(8)
        .fold(key.len() as u64, |hash, byte| {
            hash.rotate_left(8) ^ u64::from(*byte)
        })
}

/// The command by which a server removes a key that has a certain value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum CompareAndDelete {
    /// None of its own, but scripts can do it.
    #[default]
    Script,
    /// `DELEX key IFEQ value`
    Delex,
    /// `DELIFEQ key value`
    Delifeq,
}

impl CompareAndDelete {
    /// Asks whether our user may run the command, and gets 1 if so; `None` for a script. Trying the command
    /// would add an entry to `ACL LOG` where it is refused, which operators watch.
    pub(crate) fn is_permitted(self) -> Option<Question> {
        let question = match self {
            Self::Script => return None,
            Self::Delex => "return redis.acl_check_cmd('DELEX', KEYS[1], 'IFEQ', '') and 1 or 0",
            Self::Delifeq => "return redis.acl_check_cmd('DELIFEQ', KEYS[1], '') and 1 or 0",
        };
        let eval = Question::new("EVAL", Shape::Number(0, 1));
        Some(eval.arg(question).arg(1).arg(internal_key(ABSENT_KEY)))
    }

    /// What goes out before the key, and between the key and its value; `None` for a script.
    pub(crate) fn words(self) -> Option<(&'static [u8], &'static [u8])> {
        match self {
            Self::Script => None,
            Self::Delex => Some((b"*4\r\n$5\r\nDELEX\r\n", b"$4\r\nIFEQ\r\n")),
            Self::Delifeq => Some((b"*3\r\n$7\r\nDELIFEQ\r\n", b"")),
        }
    }
}
