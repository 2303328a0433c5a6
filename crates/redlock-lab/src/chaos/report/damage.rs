//! The times of the damage that a failed check reports.

use std::ops::RangeInclusive;
use std::time::Duration;

use jiff::Timestamp;
use redlock_console::clock::nanos;

use super::service::TAIL_LINES;
use crate::chaos::run_log::RunLog;

/// The length of a date, which `T` or a space separates from the time of day.
const DATE_LENGTH: usize = "2027-01-05".len();

/// Returns the RFC 3339 times in the last messages of a failed check that lie within the run, on the
/// log's clock. A time without a fraction stands for its whole second.
pub(super) fn find_times(log: &RunLog) -> Vec<RangeInclusive<u64>> {
    if log.service.check_failure().is_none() {
        return Vec::new();
    }
    let messages = log.service.check_messages();
    let last = &messages[messages.len().saturating_sub(TAIL_LINES)..];
    let starts = last.iter().flat_map(|line| {
        let offsets = line.char_indices();
        offsets.map(|(offset, _)| &line[offset..])
    });
    let times = starts.filter_map(parse_leading_time).filter_map(|time| {
        let since_start = time.checked_sub(log.started_at_unix)?;
        let start = log.started_at.saturating_add(nanos(since_start));
        let is_whole = time.subsec_nanos() == 0;
        let precision = Duration::from_secs(is_whole.into());
        (start <= log.ended_at).then(|| start..=start + nanos(precision))
    });
    times.collect()
}

/// Parses the time with which `text` begins, and returns it as the time since 1970.
fn parse_leading_time(text: &str) -> Option<Duration> {
    let rest = text.get(DATE_LENGTH + 1..)?;
    let is_of_time = |c: char| c.is_ascii_digit() || ":.+-Zz".contains(c);
    let after = rest.trim_start_matches(is_of_time);
    let time = text[..text.len() - after.len()].trim_end_matches(['.', ':', '-']);
    let time: Timestamp = time.parse().ok()?;
    time.as_duration().try_into().ok()
}
