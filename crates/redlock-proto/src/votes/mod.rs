//! Vote counting: the definition of a quorum, and the outcome of a round of votes.

pub(crate) mod quorum;
pub(crate) mod round;
