//! The options that say how and when the command's processes are terminated.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Moment;

/// How long before the end of the lease the processes get SIGKILL, because they take time to die.
pub(super) const KILL_MARGIN: Duration = Duration::from_millis(50);

/// The policy for terminating the command and its descendants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct TerminationPolicy {
    /// Time from SIGTERM to SIGKILL.
    pub(crate) kill_after: Duration,
    /// The command gets SIGTERM when only this much of the lease is left.
    pub(crate) lead_time: Duration,
    /// Whether the user has chosen a `kill_after` that does not fit into the lease. Otherwise
    /// SIGKILL comes before the lease ends.
    pub(crate) may_outlast_lease: bool,
    /// The command gets SIGTERM when it has run for this long.
    pub(crate) max_hold: Option<Duration>,
    /// Whether a forwarded SIGTERM is also followed by SIGKILL after `kill_after`.
    pub(crate) kills_after_forwarded_term: bool,
    /// Whether descendants may keep running after the command has exited by itself.
    pub(crate) leave_running: bool,
    /// How long the background processes of a command that has succeeded may take. With zero, they
    /// are treated like daemons.
    pub(crate) background_wait: Duration,
    /// Whether a forwarded signal also goes to the command's descendants.
    pub(crate) signal_descendants: bool,
}

impl TerminationPolicy {
    /// The rest of the lease at which the guardian's deadline passes.
    pub(super) fn reserve(self) -> Duration {
        self.lead_time.max(KILL_MARGIN)
    }
}

/// What a guardian knows when it begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct GuardianConfig {
    pub(super) policy: TerminationPolicy,
    /// When the command starts. `max_hold` counts from here.
    pub(super) began: Moment,
    /// The end of the lease, until the tool sends a later one.
    pub(super) lease_until: Moment,
}
