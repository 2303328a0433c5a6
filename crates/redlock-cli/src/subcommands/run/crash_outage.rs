//! How long a crashed `redlock run` or `redlock elect` blocks other clients, for the reports of
//! `redlock config` and `redlock doctor`.

use std::fmt;
use std::time::Duration;

use redlock_quorum::Settings;

use super::lease_plan::LeasePlan;

/// The longest times for which the lock outlives its holder. They include the time for stopping the
/// command. Displays as a sentence.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CrashOutage {
    /// Without `--kill-after`.
    pub(crate) usual: Duration,
    /// With the longest `--kill-after`.
    longest: Duration,
}

impl CrashOutage {
    pub(crate) fn of(settings: &Settings) -> Self {
        let usual = LeasePlan::of(settings, None);
        let longest = LeasePlan::of(settings, Some(Duration::MAX));
        Self {
            usual: settings.outage_after_crash(usual.key_ttl),
            longest: settings.outage_after_crash(longest.key_ttl),
        }
    }
}

impl fmt::Display for CrashOutage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { usual, longest } = self;
        write!(
            f,
            "A crashed `redlock run` or `redlock elect` blocks other clients for at most {usual:?}"
        )?;
        if longest > usual {
            write!(f, ", or {longest:?} with a long --kill-after")?;
        }
        f.write_str(".")
    }
}
