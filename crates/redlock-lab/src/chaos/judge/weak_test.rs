//! The warning about a test of a service in which a long TTL has left time for few takeovers.

use redlock_console::output::{setting, short};
use redlock_console::settings::any_duration;

use super::super::report::pluralize;
use super::super::scenario::{Scenario, Until};
use super::LockFigures;

/// The number of takeovers below which a lock with a long TTL was tested weakly. In the scenario
/// `service`, a busy lock has about 20 with a TTL of 1 s. With 10 s it has up to 10, and a planted
/// lost update was then missed with six seeds of six.
const TAKEOVERS_MIN: usize = 15;
/// How many times the scenario's TTL a lock may have. `redlock run` adds half of the TTL.
const TTL_FACTOR_MAX: u32 = 2;

/// Describes the most used lock that was tested weakly, as a sentence without a full stop.
pub(super) fn describe_weak_test(locks: &[LockFigures], scenario: &Scenario) -> Option<String> {
    let played = scenario
        .faults
        .iter()
        .filter(|fault| !scenario.excludes_fault(fault.name));
    let mut aims = played.filter_map(|fault| fault.aim.as_ref());
    // The other faults do not wait for a takeover.
    aims.find(|aim| aim.until != Until::Elapsed)?;
    let intended = scenario.settings.iter().find(|one| one.setting == "ttl")?;
    let intended = any_duration(&intended.value).ok()?;
    let weak = locks.iter().find(|lock| {
        // No TTL would give a migration more takeovers, and readers do not conflict with each other.
        (lock.is_steady || lock.hits > 0)
            && !lock.has_only_readers
            && lock.ttl > intended * TTL_FACTOR_MAX
            && lock.takeovers < TAKEOVERS_MIN
    })?;
    Some(format!(
        "the test of your service was weak: {} had only {}, because a fault must outlast its TTL of \
         {}. Give it a TTL of {intended} (with `--set`, a container's REDLOCK_TTL or your code), or \
         raise --duration",
        weak.lock.escape_debug(),
        pluralize(weak.takeovers, "takeover"),
        short(weak.ttl),
        intended = setting(intended),
    ))
}
