//! Clock drift: how far clocks may diverge during a lease, and how much that shortens its validity.

use std::time::Duration;

use crate::types::Ttl;

/// The bound on how far a node's clock and the client's clock may drift apart during one TTL.
///
/// The drift is `ttl * factor + floor`. The factor covers the difference in clock rates. The floor
/// covers Redis' expiry granularity of 1 ms and our own rounding. The reference implementation and
/// its descendants use 0.01 and 2 ms.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Drift {
    pub factor: f64,
    pub floor: Duration,
}

impl Drift {
    /// Returns the drift for `ttl`. Rounds up, which errs towards a shorter lease.
    pub(crate) fn for_ttl(self, ttl: Ttl) -> Duration {
        // An `f64` represents the TTL exactly up to 2^53 ms, which is 285,000 years.
        #[expect(
            clippy::cast_precision_loss,
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss
        )]
        let relative = (ttl.as_millis() as f64 * self.factor * 1e6).ceil() as u64;
        Duration::from_nanos(relative).saturating_add(self.floor)
    }

    /// Returns the drift factor in whole parts per million.
    pub(crate) fn factor_ppm(self) -> u64 {
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "a factor of at most a tenth"
        )]
        let per_million = (self.factor * 1e6) as u64;
        per_million
    }

    /// Returns how long a grant is guaranteed to last, measured from the time its request was sent:
    /// `ttl - drift`.
    pub fn validity(self, ttl: Ttl) -> Duration {
        ttl.as_duration().saturating_sub(self.for_ttl(ttl))
    }

    /// Returns the TTL to request so that a grant is guaranteed to last for `validity`. This is the
    /// inverse of [`validity`](Self::validity), rounded up.
    pub fn ttl_for_validity(self, validity: Duration) -> Ttl {
        let millisecond = Duration::from_millis(1);
        Ttl::from_duration((validity + self.floor).div_f64(1.0 - self.factor) + millisecond)
    }
}

#[cfg(test)]
mod tests;
