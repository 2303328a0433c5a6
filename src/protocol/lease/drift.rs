//! The drift: how far clocks may run apart during a lease.

use std::time::Duration;

use crate::types::Ttl;

/// How far the clocks of a node and of the client may drift apart during one TTL.
///
/// The drift is `ttl * factor + floor`. The factor covers the clocks' different rates; the floor covers
/// Redis' expiry granularity of 1 ms and our rounding. 0.01 and 2 ms are the constants of the reference
/// implementation and its descendants.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Drift {
    pub(crate) factor: f64,
    pub(crate) floor: Duration,
}

impl Drift {
    /// The drift of one TTL, rounded up, to the disadvantage of our lease.
    pub(crate) fn of(self, ttl: Ttl) -> Duration {
        // Up to 2^53 ms, which is 285,000 years, the TTL is exact in a double.
        #[expect(
            clippy::cast_precision_loss,
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss
        )]
        let relative = (ttl.as_millis() as f64 * self.factor * 1e6).ceil() as u64;
        Duration::from_nanos(relative).saturating_add(self.floor)
    }

    /// By how much clocks may run apart, in whole parts per million.
    pub(crate) fn per_million(self) -> u64 {
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "a factor of at most a tenth"
        )]
        let per_million = (self.factor * 1e6) as u64;
        per_million
    }

    /// How long after `sent_at` a grant holds for certain: `ttl - drift`.
    pub(crate) fn validity(self, ttl: Ttl) -> Duration {
        ttl.as_duration().saturating_sub(self.of(ttl))
    }

    /// The TTL that holds for certain for this time after `sent_at`.
    pub(crate) fn ttl_for(self, validity: Duration) -> Ttl {
        let millisecond = Duration::from_millis(1);
        Ttl::from_duration((validity + self.floor).div_f64(1.0 - self.factor) + millisecond)
    }
}

#[cfg(test)]
mod tests;
