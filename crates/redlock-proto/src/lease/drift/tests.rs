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
