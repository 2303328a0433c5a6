//! What a holder's outage and its crash lead to, for the reports of `redlock config`, `redlock doctor`
//! and `redlock tune`.

use std::fmt;
use std::time::Duration;

use redlock_quorum::Settings;
use redlock_quorum::internal::survivable_outage;

use crate::subcommands::run::crash_outage::CrashOutage;

/// The figures of a service's locks, followed by those of `redlock run`. Displays as a paragraph.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HolderFigures {
    pub(crate) survivable_outage: Duration,
    /// How long a crashed holder blocks other clients.
    pub(crate) after_crash: Duration,
    pub(crate) after_crash_of_run: CrashOutage,
}

impl HolderFigures {
    pub(crate) fn of(settings: &Settings) -> Self {
        Self {
            survivable_outage: survivable_outage(settings),
            after_crash: settings.outage_after_crash(settings.ttl()),
            after_crash_of_run: CrashOutage::of(settings),
        }
    }
}

impl fmt::Display for HolderFigures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "In a service, {}, and a crashed holder blocks other clients for at most {:?}. {}",
            describe_survivable_outage(self.survivable_outage),
            self.after_crash,
            self.after_crash_of_run,
        )
    }
}

/// Returns a clause about the longest outage that a holder survives.
pub(crate) fn describe_survivable_outage(outage: Duration) -> String {
    if outage.is_zero() {
        return "even a short network outage can end a lock".to_owned();
    }
    format!("renewal keeps a lock through a pause or network outage of {outage:?}")
}
