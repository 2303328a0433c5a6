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
mod tests {
    use std::hash::{Hash, Hasher};

    use super::*;
    use proptest::prelude::*;

    /// Models hash states that hold leases, so two drifts are equal when their bits are.
    impl Eq for Drift {}

    impl Hash for Drift {
        fn hash<H: Hasher>(&self, state: &mut H) {
            (self.factor.to_bits(), self.floor).hash(state);
        }
    }

    /// Helpers shared by all tests of this crate.
    impl Drift {
        pub(crate) const USUAL: Self = Self {
            factor: 0.01,
            floor: Duration::from_millis(2),
        };
        /// All clocks run at the same rate.
        pub(crate) const NONE: Self = Self {
            factor: 0.0,
            floor: Duration::ZERO,
        };
    }

    fn ttl(ms: u64) -> Ttl {
        Ttl::from_duration(Duration::from_millis(ms))
    }

    #[test]
    fn the_default_drift_is_one_percent_of_the_ttl_plus_2_ms() {
        for (ms, drift_us) in [
            (10, 2_100),
            (1_000, 12_000),
            (10_000, 102_000),
            (20_000, 202_000),
        ] {
            assert_eq!(
                Drift::USUAL.for_ttl(ttl(ms)),
                Duration::from_micros(drift_us),
                "{ms} ms"
            );
        }
    }

    #[test]
    fn ttl_for_validity_adds_only_the_drift() {
        for validity in [0, 9, 10, 999, 20_000, 3_600_000].map(Duration::from_millis) {
            for drift in [
                Drift::USUAL,
                Drift {
                    factor: 0.09,
                    floor: Duration::ZERO,
                },
            ] {
                let certain = drift.validity(drift.ttl_for_validity(validity));
                assert!(
                    (validity..=validity + Duration::from_millis(1)).contains(&certain),
                    "{certain:?}"
                );
            }
        }
    }

    #[test]
    fn validity_never_underflows() {
        // Some libraries return 18446744073709551397 ms here.
        let wide = Drift {
            factor: 0.09,
            floor: Duration::from_secs(1),
        };
        assert_eq!(wide.validity(ttl(10)), Duration::ZERO);
    }

    proptest! {
        /// A node's clock is fast and the client's clock is slow, together by at most the factor. The
        /// key still exists at the client's deadline.
        #[test]
        fn deadline_precedes_key_expiry(
            ms in 10u64..60_000,
            factor in 0.0f64..0.1,
            share in 0.0f64..=1.0,
        ) {
            let drift = Drift { factor, floor: Duration::from_millis(2) };
            // A node that is fast by `node_rate` drops the key after ttl / (1 + node_rate) real
            // seconds. A client that is slow by `client_rate` reaches its deadline after validity /
            // (1 - client_rate).
            let (node_rate, client_rate) = (factor * share, factor * (1.0 - share));
            let key_lives = ms as f64 / (1.0 + node_rate);
            let deadline = drift.validity(ttl(ms)).as_secs_f64() * 1e3 / (1.0 - client_rate);
            prop_assert!(deadline <= key_lives, "deadline {deadline} ms, key lives {key_lives} ms");
        }

        #[test]
        fn drift_grows_with_the_ttl_and_is_at_least_its_floor(ms in 10u64..1_000_000, factor in 0.0f64..0.1) {
            let drift = Drift { factor, floor: Duration::from_millis(2) };
            prop_assert!(drift.for_ttl(ttl(ms)) >= drift.floor);
            prop_assert!(drift.for_ttl(ttl(ms + 1)) >= drift.for_ttl(ttl(ms)));
            prop_assert!(drift.validity(ttl(ms)) + drift.for_ttl(ttl(ms)) >= ttl(ms).as_duration());
        }
    }
}
