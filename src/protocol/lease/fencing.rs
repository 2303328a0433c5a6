//! Fencing tokens over the quorum: numbers that grow with every grant of a resource, without any assumption
//! about time. docs/safety.md has the argument; `models/fencing/` checks a model of it exhaustively.
//!
//! Each node keeps, for each resource, the highest token that it has seen. An attempt that wants token t must
//! raise that number **strictly** to t on a quorum of the nodes that granted. The tokens are unique, because
//! two attempts with the same token would both have raised one common node strictly to it. The tokens are in
//! order, because an attempt that starts after another one returned finds the other's token on a common node
//! and must exceed it.

/// The largest token. Nodes keep scores as doubles, which are exact up to 2^53. Half of that is reached in
/// the year 2112, in microseconds.
pub(crate) const TOKEN_MAX: u64 = 1 << 52;

/// What became of a fencing token t that was sent along with an acquire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Raise {
    /// The node's score was lower and is t now.
    Raised,
    /// The score was t already, or more.
    Stale,
    /// No token was sent.
    Off,
}

/// A stored score that no token can exceed.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct ScoreTooHigh(pub(crate) f64);

/// Returns the token to propose: the wall clock in microseconds, or one more than the highest token that this
/// client has seen, whichever is larger. If the clocks are equal, all nodes accept in one round trip; a clock
/// that lags only costs a second one.
pub(crate) fn proposal(wall_micros: u64, seen: u64) -> Result<u64, ScoreTooHigh> {
    above(seen, wall_micros, 0)
}

/// Returns the token to raise to after `scores` were read on a quorum of the nodes that granted. A caller
/// whose previous round lost against a faster attempt passes a `margin` that is added.
pub(crate) fn next_token(
    scores: &[f64],
    wall_micros: u64,
    margin: u64,
) -> Result<u64, ScoreTooHigh> {
    #[expect(clippy::cast_precision_loss, reason = "TOKEN_MAX is exact in a double")]
    let limit = TOKEN_MAX as f64;
    let highest = scores.iter().copied().fold(0.0, f64::max);
    // NaN cannot be stored as a score, and is not below the limit either.
    if !scores.iter().all(|score| *score < limit) {
        return Err(ScoreTooHigh(highest));
    }
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "between 0 and 2^52"
    )]
    above(highest.ceil() as u64, wall_micros, margin)
}

fn above(highest: u64, wall_micros: u64, margin: u64) -> Result<u64, ScoreTooHigh> {
    let token = (highest + 1).max(wall_micros).saturating_add(margin);
    #[expect(clippy::cast_precision_loss, reason = "for a message")]
    if token > TOKEN_MAX {
        Err(ScoreTooHigh(highest as f64))
    } else {
        Ok(token)
    }
}

#[cfg(test)]
mod tests;
