//! The settings from which the outage that a holder survives follows, as values that can be varied.

use std::time::Duration;

use redlock_console::settings::duration_setting;
use redlock_quorum::internal::survivable_outage;
use redlock_quorum::{Redlock, Settings};

/// The TTL, the drift and the timeouts, as they are in use or as they are proposed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timings {
    pub(crate) ttl: Duration,
    pub(crate) drift_factor: f64,
    pub(crate) drift_floor: Duration,
    pub(crate) node_timeout: Duration,
    pub(crate) connect_timeout: Duration,
}

impl Timings {
    pub(crate) fn of(settings: &Settings) -> Self {
        Self {
            ttl: settings.ttl(),
            drift_factor: settings.clock_drift_factor(),
            drift_floor: duration_setting(settings, "clock_drift_floor"),
            node_timeout: settings.node_timeout(),
            connect_timeout: duration_setting(settings, "connect_timeout"),
        }
    }

    /// Asks the library which outage a holder survives; zero if it rejects these values. Nothing is
    /// connected.
    pub(super) fn survivable_outage(self) -> Duration {
        // `max_ttl` counts in whole milliseconds.
        let ttl = Duration::from_millis(self.ttl.as_millis() as u64);
        let settings = Redlock::builder()
            .nodes(["redis://node"])
            .ttl(ttl)
            .max_ttl(ttl)
            .clock_drift_factor(self.drift_factor)
            .clock_drift_floor(self.drift_floor)
            .node_timeout(self.node_timeout)
            .connect_timeout(self.connect_timeout)
            .settings();
        settings.map_or(Duration::ZERO, |settings| survivable_outage(&settings))
    }
}
