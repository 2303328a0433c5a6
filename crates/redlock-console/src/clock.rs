//! A monotonic clock that all processes of this machine share, so that their timestamps are
//! comparable.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// The boot-time clock, which keeps advancing while the machine is suspended. The library measures
/// leases with the same clock.
const CLOCK: ClockId = cfg_select! {
    any(target_os = "linux", target_os = "android") => ClockId::Boottime,
    _ => ClockId::Monotonic,
};

/// Returns the nanoseconds since a fixed instant in the past, which is the same for all processes.
pub fn now() -> u64 {
    let time = clock_gettime(CLOCK);
    // Neither field is negative, because the clock counts from boot.
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    let nanos = u64::try_from(time.tv_nsec).unwrap_or(0);
    seconds * 1_000_000_000 + nanos
}

/// Converts a duration to nanoseconds, the unit of [`now`]. Saturates on overflow.
pub fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// Returns the time elapsed since an earlier result of [`now`].
pub fn since(earlier: u64) -> Duration {
    Duration::from_nanos(now().saturating_sub(earlier))
}
