//! The requirements that a service states in its settings, and the check against the other settings.
//! No client reads them.
//!
//! | file | about |
//! |---|---|
//! | `timing` | the TTLs, timeouts and drift that meet `max_takeover` and `tolerated_outage` |
//! | `quorum` | the quorums that meet `tolerated_failures` |

mod quorum;
mod timing;

use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use super::Settings;
use crate::error::SettingsError;

pub use timing::shortest_duration;

/// The names of the settings that are requirements.
#[cfg(feature = "config")]
pub const REQUIREMENTS: [&str; 3] = ["max_takeover", "tolerated_outage", "tolerated_failures"];

/// What a service requires of its locks. `None` requires nothing.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Requirements {
    pub(super) max_takeover: Option<Duration>,
    pub(super) tolerated_outage: Option<Duration>,
    pub(super) tolerated_failures: Option<usize>,
}

impl Settings {
    /// Returns a [`SettingsError::MissedRequirement`] for each requirement that the other settings
    /// do not meet. The requirements are [`max_takeover`](crate::RedlockBuilder::max_takeover),
    /// [`tolerated_outage`](crate::RedlockBuilder::tolerated_outage) and
    /// [`tolerated_failures`](crate::RedlockBuilder::tolerated_failures). A client connects
    /// regardless, so call this method in a test.
    ///
    /// A `max_takeover` or `tolerated_outage` outside the `[redlock]` table of a service's own file
    /// cannot be checked, and gets a [`SettingsError::Misplaced`].
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// let builder = redlock_quorum::Redlock::builder()
    ///     .nodes(["redis://10.0.0.1", "redis://10.0.0.2", "redis://10.0.0.3"])
    ///     .max_takeover(Duration::from_secs(8))
    ///     .ttl(Duration::from_millis(7900));
    /// assert_eq!(builder.settings().unwrap().missed_requirements(), []);
    /// ```
    #[must_use]
    pub fn missed_requirements(&self) -> Vec<SettingsError> {
        let missed = [
            self.missed_takeover(),
            self.missed_outage(),
            self.missed_failures(),
        ];
        let missed = missed.into_iter().flatten();
        let missed = missed.map(|error| self.origins.attach_origin(error));
        #[cfg(feature = "config")]
        let missed = missed.chain(self.stray_keys.iter().filter(is_required_time).cloned());
        missed.collect()
    }

    /// Returns the stray keys of a service's file that may be the service's own, and so fail no check.
    #[cfg(feature = "config")]
    pub(crate) fn doubtful_keys(&self) -> impl Iterator<Item = &SettingsError> {
        self.stray_keys.iter().filter(|key| !is_required_time(key))
    }

    fn missed_takeover(&self) -> Option<SettingsError> {
        let required = self.values.requirements.max_takeover?;
        let takeover = self.outage_after_crash(self.ttl());
        (!self.values.meets_takeover(self.ttl())).then(|| SettingsError::MissedRequirement {
            setting: "max_takeover",
            value: format!("{required:?}"),
            figure: format!("a crashed holder blocks other clients for up to {takeover:?}"),
            advice: timing::advice(&self.values, self.max_ttl()),
        })
    }

    fn missed_outage(&self) -> Option<SettingsError> {
        let required = self.values.requirements.tolerated_outage?;
        let outage = self.values.survivable_outage(self.ttl());
        let figure = match self.values.too_short_max_hold() {
            Some(max_hold) => format!("max_hold ends a lock after {max_hold:?}"),
            None if outage.is_zero() => "even a short outage can end a lock".to_owned(),
            None => format!("a holder survives an outage of only {outage:?}"),
        };
        (!self.values.meets_outage(self.ttl())).then(|| SettingsError::MissedRequirement {
            setting: "tolerated_outage",
            value: format!("{required:?}"),
            figure,
            advice: timing::advice(&self.values, self.max_ttl()),
        })
    }

    fn missed_failures(&self) -> Option<SettingsError> {
        let required = self.values.requirements.tolerated_failures?;
        let tolerated = self.tolerated_failures();
        (tolerated < required).then(|| SettingsError::MissedRequirement {
            setting: "tolerated_failures",
            value: required.to_string(),
            figure: format!("a quorum of {} tolerates {tolerated}", self.quorum),
            advice: quorum::advice(self, required),
        })
    }
}

/// Whether a stray key is certainly a requirement. A service may have a `tolerated_failures` of its own.
#[cfg(feature = "config")]
fn is_required_time(key: &&SettingsError) -> bool {
    ["max_takeover", "tolerated_outage"].contains(&key.setting())
}

/// Formats the values that a setting may have, to follow `set ttl to`.
fn format_range<T: fmt::Debug + PartialEq>(range: &RangeInclusive<T>) -> String {
    if range.start() == range.end() {
        return format!("{:?}", range.start());
    }
    format!("between {:?} and {:?}", range.start(), range.end())
}

#[cfg(test)]
#[cfg(feature = "config")]
mod tests;
