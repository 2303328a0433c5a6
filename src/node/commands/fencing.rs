//! Fencing tokens on one node.
//!
//! What a node remembers of a resource is the higher of its score and the node's floor. Removal turns scores into the
//! floor, so that this never falls. A token counts only if it was raised above both.

use redis::Value;

use super::command::Command;
use crate::error::NodeFailure;
use crate::node::connection::{self, Pipeline, Question, Shape, read_time, wall_micros};
use crate::types::{Claim, Resource, internal_key};

/// The internal key of the sorted set in which a node keeps the highest fencing token of each lock, by the
/// lock's key.
pub(crate) const FENCES: &str = "fences";

/// The internal name of a member of that set that is no lock. Its score is the node's floor: the highest token that
/// was ever removed from the node.
pub(crate) const FLOOR: &str = "floor";

/// The highest token that a node remembers of a claim.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Score {
    /// The position of the key that has it; `None` for the node's floor.
    pub(crate) key: Option<usize>,
    /// 0 where the node remembers none.
    pub(crate) score: f64,
    /// What stands in front of our internal names on the node. An operator has to type it.
    pub(crate) tag: &'static str,
}

/// Reads the node's scores of a claim and its floor, and answers the highest.
pub(crate) fn read_fence(claim: &Claim) -> Command<Score> {
    let mut pipeline = Pipeline::default();
    for key in claim.resources() {
        pipeline.ask(&read_score(key));
    }
    // Behind the scores, one of which may just have been removed.
    pipeline.ask(&read_floor());
    Command::new(pipeline, |replies| {
        let scores: Result<Vec<f64>, NodeFailure> = replies.all().iter().map(score).collect();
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

/// Asks for the highest fencing token of a lock; the reply is for [`score`].
pub(crate) fn read_score(key: &Resource) -> Question {
    Question::new("ZSCORE", Shape::Score)
        .arg(internal_key(FENCES))
        .arg(key.key())
}

/// Asks for the node's floor; the reply is for [`score`].
pub(crate) fn read_floor() -> Question {
    Question::new("ZSCORE", Shape::Score)
        .arg(internal_key(FENCES))
        .arg(internal_key(FLOOR))
}

/// Makes the server keep the tokens in a skip list, and leaves no trace. Up to 128 members of up to 64 bytes are in a plain
/// list, which each `ZADD` searches twice: with 64 names that is a fifth of what a lock and its release cost Redis 7.0.
pub(super) fn make_skip_list() -> Pipeline {
    let fences = internal_key(FENCES);
    let long = internal_key(&"-".repeat(64));
    let add = Question::new("ZADD", Shape::Number(0, 1))
        .arg(&fences)
        .arg(0);
    let remove = Question::new("ZREM", Shape::Number(0, 1)).arg(&fences);
    let mut pipeline = Pipeline::default();
    pipeline.ask(&add.arg(&long)).ask(&remove.arg(&long));
    pipeline
}

/// Parses the reply of `ZSCORE`; 0 where there is no score.
pub(crate) fn score(reply: &Value) -> Result<f64, NodeFailure> {
    let score: Option<f64> = connection::parse("ZSCORE", reply)?;
    Ok(score.unwrap_or(0.0))
}

/// Reads the node's wall clock, in microseconds since 1970.
pub(crate) fn read_clock() -> Command<u64> {
    Command::new(&read_time(), |mut replies| wall_micros(&replies.answer()?))
}

/// The number of tokens that one step removes. A step blocks the server for about 0.1 ms.
pub(crate) const STEP: u64 = 100;
