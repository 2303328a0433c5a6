//! The settings from which the outage that a holder survives follows, as values that can be varied.

use std::time::Duration;

use redlock_console::settings::duration_setting;
use redlock_quorum::internal::survivable_outage;
use redlock_quorum::{Redlock, RedlockBuilder, Settings};

/// The TTL, the drift and the timeouts, as they are in use or as they are proposed.
#[derive(Clone, Copy, Debug, PartialEq)]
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

    /// Asks the library which outage a renewing holder survives; zero if it rejects these values.
    pub(super) fn survivable_outage(self) -> Duration {
        let settings = self.builder().settings();
        settings.map_or(Duration::ZERO, |settings| survivable_outage(&settings))
    }

    /// Returns settings with these values, and with what `settings` requires of a holder. Returns `None`
    /// if the library rejects these values.
    pub(super) fn with_requirements_of(self, settings: &Settings) -> Option<Settings> {
        let mut builder = self.builder();
        for (setting, value, _) in settings.effective() {
            if ["max_takeover", "tolerated_outage", "keep_alive"].contains(&setting.name()) {
                builder = builder.flag("the settings", setting.name(), &value);
            }
        }
        builder.settings().ok()
    }

    /// Returns a builder with these values, whose node is never connected.
    fn builder(self) -> RedlockBuilder {
        // `max_ttl` counts in whole milliseconds.
        let ttl = Duration::from_millis(self.ttl.as_millis() as u64);
        Redlock::builder()
            .nodes(["redis://node"])
            .ttl(ttl)
            .max_ttl(ttl)
            .clock_drift_factor(self.drift_factor)
            .clock_drift_floor(self.drift_floor)
            .node_timeout(self.node_timeout)
            .connect_timeout(self.connect_timeout)
    }

    /// Returns an assignment such as `ttl = 10s` for each value that differs from `before`.
    pub(super) fn changes_from(self, before: Self) -> Vec<String> {
        let mut changes = self.assignments().to_vec();
        changes.retain(|assignment| !before.assignments().contains(assignment));
        changes
    }

    fn assignments(self) -> [String; 5] {
        [
            format!("node_timeout = {:?}", self.node_timeout),
            format!("connect_timeout = {:?}", self.connect_timeout),
            format!("ttl = {:?}", self.ttl),
            format!("clock_drift_factor = {}", self.drift_factor),
            format!("clock_drift_floor = {:?}", self.drift_floor),
        ]
    }
}
