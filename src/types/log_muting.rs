//! Muting of logs and metrics on the watchdog thread.
//!
//! The thread renews locks while synchronous work blocks their runtime. That work may hold the
//! mutex of stdout or of the logger, and a log call would then block the renewals too.
//!
//! A thread-local `tracing` dispatcher cannot do this job: setting one turns off the forwarding to
//! the `log` crate for the whole process.

use std::cell::Cell;

thread_local! {
    static IS_MUTED: Cell<bool> = const { Cell::new(false) };
}

/// Stops the current thread from calling the logger and the metrics recorder from now on.
pub(crate) fn mute_thread() {
    IS_MUTED.set(true);
}

pub(crate) fn is_thread_muted() -> bool {
    IS_MUTED.get()
}

/// Calls the `tracing` macro of the given level, unless the thread is muted. All code that the
/// watchdog thread can reach must log through this macro.
macro_rules! log {
    ($level:ident, $($event:tt)+) => {
        if !$crate::types::is_thread_muted() {
            tracing::$level!($($event)+);
        }
    };
}
pub(crate) use log;
