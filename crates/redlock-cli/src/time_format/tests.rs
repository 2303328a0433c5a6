use std::time::Duration;

use jiff::tz::offset;

use super::*;

#[test]
fn date_is_shown_only_if_it_is_not_today() {
    // 23:30 in UTC, half past midnight an hour east of it.
    let moment = SystemTime::UNIX_EPOCH + Duration::from_secs(1_798_155_000);
    let later = moment + Duration::from_secs(3600);
    let east = TimeZone::fixed(offset(1));
    assert_eq!(
        format_in_zone(moment, later, &TimeZone::UTC),
        "2026-12-24 23:30"
    );
    assert_eq!(format_in_zone(moment, later, &east), "00:30");
}
