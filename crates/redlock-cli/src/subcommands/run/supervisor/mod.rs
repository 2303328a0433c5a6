//! Supervising the command, so that it never outlives its lock.
//!
//! Three processes take part: the *tool* (`redlock run` or `redlock elect`) holds the lock, its child
//! the *guardian* owns the command's processes, and the guardian's child is the command.
//!
//! | decides, without IO | carries out |
//! |---|---|
//! | `guardian_state`: which signal the processes get, and when | `guardian_driver`, in the guardian, or in the tool once the guardian has died |
//! | `job_state`: what the guardian and the user are told, and when the job is over | `job` |
//! | `ending`: the exit code, and what becomes of the lock | `job` |

mod child_handle;
mod countdown;
pub(super) mod ending;
pub(crate) mod exec_shim;
pub(crate) mod guardian;
mod guardian_driver;
mod guardian_protocol;
mod guardian_state;
pub(super) mod job;
mod job_state;
#[cfg(test)]
mod models;
mod notices;
mod platform;
pub(super) mod policy;
mod terminal_modes;

use std::time::Duration;

use redlock_console::clock;

pub(super) use job_state::is_stop_request;

/// A reading of [`clock`], which is the same in the tool and in the guardian.
type Moment = Duration;

/// The longest single sleep. One long timer is not enough, because timers do not advance while the
/// machine is suspended.
const SLEEP_MAX: Duration = Duration::from_secs(1);

fn now() -> Moment {
    Duration::from_nanos(clock::now())
}

/// Sleeps until `wake_at`, or for at most [`SLEEP_MAX`]. Cancel safe.
async fn sleep_towards(wake_at: Moment) {
    tokio::time::sleep(wake_at.saturating_sub(now()).min(SLEEP_MAX)).await;
}
