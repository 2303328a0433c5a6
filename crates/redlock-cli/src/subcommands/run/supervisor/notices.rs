//! The texts of the notices about a job.

use std::io::{self, IsTerminal as _};
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;

use redlock_console::output::setting;

use super::guardian_protocol::BackgroundLimit;
use super::job_state::{Notice, SLOW_STOP};
use super::policy::TerminationPolicy;

/// Returns the text of `notice`; `None` if there is nothing to say.
pub(super) fn format_notice(notice: Notice, policy: TerminationPolicy) -> Option<String> {
    let kill_after = setting(policy.kill_after);
    Some(match notice {
        Notice::Left(names) | Notice::Overdue(names) | Notice::Unkillable(names)
            if names.is_empty() =>
        {
            return None;
        }
        // Cron would mail this for a job that succeeds.
        Notice::Awaited(_) if !io::stderr().is_terminal() => return None,
        Notice::SlowStop => format!(
            "the command is still running {} after SIGTERM, and keeps the lock. If it is a script \
             whose trap waits for a foreground child, see --signal-descendants",
            setting(SLOW_STOP)
        ),
        Notice::Awaited(names) => format!(
            "waiting up to {} for the command's background processes (see \
             --wait-for-background): {}",
            setting(policy.background_wait),
            names.join(", ")
        ),
        Notice::CutShort(names, limit) => format_cut_short(&names, limit, policy),
        Notice::Left(names) => format!(
            "the command left processes running. They get SIGTERM now and SIGKILL after \
             {kill_after} (see --kill-after and --leave-running): {}",
            names.join(", ")
        ),
        Notice::Overdue(names) => format!(
            "these processes are still running {kill_after} after SIGTERM, and get SIGKILL (see \
             --kill-after): {}",
            names.join(", ")
        ),
        Notice::Unkillable(names) => format!(
            "warning: these processes could not be killed, and keep running without the lock: {}",
            names.join(", ")
        ),
        Notice::GuardianDied(status) => {
            let status = status.map(ExitStatus::from_raw);
            let ending = status.map(|status| format!(". The command ended with {status}"));
            format!(
                "redlock's guardian process was killed, so the job was terminated. Check for \
                 unfinished work{}",
                ending.unwrap_or_default()
            )
        }
        // The kernel writes an OOM kill only to its own log.
        Notice::KilledByOthers => {
            "the command was killed (SIGKILL), but not by redlock. The cause \
                                   may be the kernel's out-of-memory killer; check `dmesg`"
                .to_owned()
        }
    })
}

fn format_cut_short(names: &[String], limit: BackgroundLimit, policy: TerminationPolicy) -> String {
    let names = names.join(", ");
    match limit {
        BackgroundLimit::Signal(_) => format!(
            "a signal has ended the wait for the command's background processes, so they are \
             terminated. Check for unfinished work: {names}"
        ),
        BackgroundLimit::Wait => format!(
            "these background processes are still running {} after the command has exited, and \
             are terminated: {names}\nIf they have work to finish, let the script wait for them, \
             or raise --wait-for-background. If they do not, set that option to 0s",
            setting(policy.background_wait)
        ),
        BackgroundLimit::MaxHold => format!(
            "the lock has reached its max_hold of {}, so these background processes are \
             terminated: {names}\nIf they have work to finish, raise max_hold. If they do not, set \
             --wait-for-background to 0s",
            setting(policy.max_hold.unwrap_or_default())
        ),
    }
}
