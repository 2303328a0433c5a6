//! Formatting of wall-clock times.

use std::time::SystemTime;

use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};

/// Formats a time as `02:04`, or as `2026-12-23 02:04` if it is not today. Uses the local time
/// zone, as cron does.
pub(crate) fn format_local_time(moment: SystemTime) -> String {
    format_in_zone(moment, now(), &TimeZone::system())
}

/// Formats a local time with seconds, as `02:04:11`.
pub(crate) fn format_local_time_with_seconds(moment: SystemTime) -> String {
    let moment = to_zoned(moment, &TimeZone::system());
    moment.strftime("%H:%M:%S").to_string()
}

/// Returns the current wall-clock time.
#[expect(
    clippy::disallowed_methods,
    reason = "for people, and compared with another machine's wall clock"
)]
pub(crate) fn now() -> SystemTime {
    SystemTime::now()
}

/// Converts a time to milliseconds since the Unix epoch, for JSON output.
pub(crate) fn unix_ms(moment: SystemTime) -> u64 {
    let since = moment.duration_since(SystemTime::UNIX_EPOCH);
    u64::try_from(since.unwrap_or_default().as_millis()).unwrap_or(u64::MAX)
}

fn format_in_zone(moment: SystemTime, now: SystemTime, zone: &TimeZone) -> String {
    let moment = to_zoned(moment, zone);
    let is_today = moment.date() == to_zoned(now, zone).date();
    let format = if is_today { "%H:%M" } else { "%Y-%m-%d %H:%M" };
    moment.strftime(format).to_string()
}

fn to_zoned(moment: SystemTime, zone: &TimeZone) -> ZonedDateTime {
    let moment = Timestamp::try_from(moment).unwrap_or_default();
    moment.to_zoned_datetime(zone.clone())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use jiff::tz::offset;

    use super::*;

    #[test]
    fn date_is_shown_only_if_it_is_not_today() {
        // 23:30 in UTC, half past midnight an hour east of it.
        let moment = SystemTime::UNIX_EPOCH + Duration::from_secs(1_798_155_000);
        let later = moment + Duration::from_hours(1);
        let east = TimeZone::fixed(offset(1));
        assert_eq!(
            format_in_zone(moment, later, &TimeZone::UTC),
            "2026-12-24 23:30"
        );
        assert_eq!(format_in_zone(moment, later, &east), "00:30");
    }
}
