//! Moments, as people read them off a clock on the wall.

use std::time::SystemTime;

use jiff::tz::TimeZone;
use jiff::{Timestamp, Zoned};

/// `02:04`, or `2026-12-23 02:04` where that is another day: in the time zone of this machine, as cron's times are.
pub(crate) fn on_the_clock(moment: SystemTime) -> String {
    named(moment, now(), &TimeZone::system())
}

/// `02:04:11`, as a clock that runs.
pub(crate) fn to_the_second(moment: SystemTime) -> String {
    let moment = local(moment, &TimeZone::system());
    moment.strftime("%H:%M:%S").to_string()
}

/// The wall clock's time.
#[expect(
    clippy::disallowed_methods,
    reason = "for people, and compared with another machine's wall clock"
)]
pub(crate) fn now() -> SystemTime {
    SystemTime::now()
}

/// As [`now`], for programs: in milliseconds since 1970.
pub(crate) fn unix_ms(moment: SystemTime) -> u64 {
    let since = moment.duration_since(SystemTime::UNIX_EPOCH);
    u64::try_from(since.unwrap_or_default().as_millis()).unwrap_or(u64::MAX)
}

fn named(moment: SystemTime, now: SystemTime, zone: &TimeZone) -> String {
    let moment = local(moment, zone);
    let is_today = moment.date() == local(now, zone).date();
    let format = if is_today { "%H:%M" } else { "%Y-%m-%d %H:%M" };
    moment.strftime(format).to_string()
}

fn local(moment: SystemTime, zone: &TimeZone) -> Zoned {
    let moment = Timestamp::try_from(moment).unwrap_or_default();
    moment.to_zoned(zone.clone())
}

#[cfg(test)]
mod tests;
