//! The commands that read fencing tokens on one node.
//!
//! A node's high-water mark for a resource is the higher of the resource's score and the node's
//! floor. Garbage collection raises the floor to the scores that it removes, so the mark never
//! falls. A fencing token counts only if it is above both.

use redis::Value;

use super::command::Command;
use crate::error::NodeFailure;
use crate::node::connection::{self, Pipeline, ReplyShape, Request, parse_wall_micros, read_time};
use crate::types::{Claim, Resource, internal_key};

/// The internal key of the sorted set in which a node stores each lock's highest fencing token. The
/// members are the locks' keys.
pub(crate) const FENCES: &str = "fences";

/// The internal name of the member of [`FENCES`] whose score is the node's floor: the highest
/// fencing token ever removed from the node.
pub(crate) const FLOOR: &str = "floor";

/// The highest fencing token that a node has stored for a claim.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Score {
    /// The index of the claim's key that has this score; `None` if the score is the node's floor.
    pub(crate) key: Option<usize>,
    /// The fencing token, or 0 if the node has none.
    pub(crate) score: f64,
    /// The hash tag that prefixes our internal names on the node, if any. An operator has to
    /// include it in commands.
    pub(crate) tag: &'static str,
}

/// Builds a command that reads a claim's scores and the node's floor, and returns the highest.
pub(crate) fn read_fence(claim: &Claim) -> Command<Score> {
    let mut pipeline = Pipeline::default();
    for key in claim.resources() {
        pipeline.push(&read_score(key));
    }
    // Read the floor last, because garbage collection may just have moved a score into it.
    pipeline.push(&read_floor());
    Command::new(pipeline, |replies| {
        let scores: Result<Vec<f64>, NodeFailure> =
            replies.into_values().iter().map(parse_score).collect();
        let mut scores = scores?;
        let mut highest = Score {
            score: scores.pop().unwrap_or_default(),
            ..Score::default()
        };
        for (key, score) in scores.into_iter().enumerate() {
            if score > highest.score {
                highest.key = Some(key);
                highest.score = score;
            }
        }
        Ok(highest)
    })
}

/// Builds a request for a lock's highest fencing token. Parse the reply with [`parse_score`].
pub(crate) fn read_score(key: &Resource) -> Request {
    Request::new("ZSCORE", ReplyShape::Score)
        .arg(internal_key(FENCES))
        .arg(key.key())
}

/// Builds a request for the node's floor. Parse the reply with [`parse_score`].
pub(crate) fn read_floor() -> Request {
    Request::new("ZSCORE", ReplyShape::Score)
        .arg(internal_key(FENCES))
        .arg(internal_key(FLOOR))
}

/// Builds a pipeline that makes the server convert the set of fencing tokens to a skip list, by
/// adding and removing a long member.
///
/// Redis stores up to 128 members of up to 64 bytes in a flat list, which each `ZADD` scans twice.
/// With 64 names, that is a fifth of what a lock and its release cost Redis 7.0.
pub(super) fn force_skip_list_encoding() -> Pipeline {
    let fences = internal_key(FENCES);
    let long = internal_key(&"-".repeat(64));
    let add = Request::new("ZADD", ReplyShape::Number(0, 1))
        .arg(&fences)
        .arg(0);
    let remove = Request::new("ZREM", ReplyShape::Number(0, 1)).arg(&fences);
    let mut pipeline = Pipeline::default();
    pipeline.push(&add.arg(&long)).push(&remove.arg(&long));
    pipeline
}

/// Parses the reply to `ZSCORE`. A missing score is 0.
pub(crate) fn parse_score(reply: &Value) -> Result<f64, NodeFailure> {
    let score: Option<f64> = connection::parse("ZSCORE", reply)?;
    Ok(score.unwrap_or(0.0))
}

/// Reads the node's wall clock, in microseconds since 1970.
pub(crate) fn read_clock() -> Command<u64> {
    Command::new(&read_time(), |mut replies| {
        parse_wall_micros(&replies.take_checked()?)
    })
}

/// The number of fencing tokens that one garbage collection step removes. A step blocks the server
/// for about 0.1 ms.
pub(crate) const GC_STEP_SIZE: u64 = 100;
