//! Polling with a timeout, to wait for other processes. The rest of the crate reads the monotonic
//! clock only through this module.

use std::thread;
use std::time::{Duration, Instant};

/// Interval between two checks of another process. Short compared with a server's startup (about 20
/// ms), and long compared with one check.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Calls `check`, at least once, until it returns a value or an error. Returns `None` once `limit`
/// has passed.
pub(super) fn poll_with_timeout<T, E>(
    limit: Duration,
    mut check: impl FnMut() -> Result<Option<T>, E>,
) -> Result<Option<T>, E> {
    let began = now();
    loop {
        if let Some(found) = check()? {
            return Ok(Some(found));
        }
        if began.elapsed() >= limit {
            return Ok(None);
        }
        thread::sleep(POLL_INTERVAL);
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "bounds the wait for real processes, which no simulation can stand in for"
)]
pub(super) fn now() -> Instant {
    Instant::now()
}
