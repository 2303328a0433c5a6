//! The sorted set data structure, and score ranges.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

/// A Redis sorted set, indexed both by member and by score.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct SortedSet {
    scores: BTreeMap<Vec<u8>, f64>,
    order: BTreeSet<(Score, Vec<u8>)>,
}

/// A range of scores.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ScoreRange {
    min: Bound,
    max: Bound,
}

/// The lower or upper bound of a [`ScoreRange`].
#[derive(Clone, Copy, Debug)]
struct Bound {
    score: f64,
    is_exclusive: bool,
}

#[derive(Clone, Copy, Debug)]
struct Score(f64);

impl Ord for Score {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.total_cmp(&other.0)
    }
}

impl PartialOrd for Score {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Score {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Score {}

impl SortedSet {
    pub(crate) fn score(&self, member: &[u8]) -> Option<f64> {
        self.scores.get(member).copied()
    }

    pub(crate) fn insert(&mut self, member: &[u8], score: f64) {
        self.remove(member);
        self.scores.insert(member.to_vec(), score);
        self.order.insert((Score(score), member.to_vec()));
    }

    /// Removes a member, and returns whether it was present.
    pub(crate) fn remove(&mut self, member: &[u8]) -> bool {
        let Some(score) = self.scores.remove(member) else {
            return false;
        };
        self.order.remove(&(Score(score), member.to_vec()));
        true
    }

    pub(crate) fn len(&self) -> usize {
        self.scores.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.scores.is_empty()
    }

    /// Iterates in ascending order of score. Members with equal scores are ordered by name.
    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = (Vec<u8>, f64)> {
        let members = self.order.iter();
        members.map(|(Score(score), member)| (member.clone(), *score))
    }

    pub(crate) fn members_in_range(
        &self,
        range: ScoreRange,
    ) -> impl Iterator<Item = (Vec<u8>, f64)> {
        self.iter().filter(move |(_, score)| range.contains(*score))
    }
}

impl ScoreRange {
    pub(crate) fn parse(min: &[u8], max: &[u8]) -> Option<Self> {
        let min = Bound::parse(min)?;
        let max = Bound::parse(max)?;
        Some(Self { min, max })
    }

    fn contains(self, score: f64) -> bool {
        let Self { min, max } = self;
        let is_above = score > min.score || score >= min.score && !min.is_exclusive;
        let is_below = score < max.score || score <= max.score && !max.is_exclusive;
        is_above && is_below
    }
}

impl Bound {
    fn parse(text: &[u8]) -> Option<Self> {
        let digits = text.strip_prefix(b"(");
        Some(Self {
            score: parse_score(digits.unwrap_or(text))?,
            is_exclusive: digits.is_some(),
        })
    }
}

/// Parses a score like `strtod`, but without support for hexadecimal numbers.
pub(crate) fn parse_score(text: &[u8]) -> Option<f64> {
    let score: f64 = std::str::from_utf8(text).ok()?.parse().ok()?;
    (!score.is_nan()).then_some(score)
}
