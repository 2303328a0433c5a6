//! How a job has ended, and what that means for its exit code and its lock.

use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;
use std::time::Duration;

use redlock_console::Exit;
use rustix::process::Signal;

use super::guardian_protocol::BackgroundLimit;

/// How long the lock remains held after the command has exited (`--hold-at-least`).
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MinimumHold {
    /// The minimum hold time, counted from the acquisition.
    pub(crate) at_least: Duration,
    /// Whether the minimum also applies if the command has failed.
    pub(crate) after_failure: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Ending {
    /// The command's raw `waitpid` status; `None` if it could not be killed.
    pub(super) status: Option<i32>,
    pub(super) interruption: Option<Interruption>,
    /// What has cut the background work short.
    pub(super) cut_by: Option<BackgroundLimit>,
}

/// Why the command's status does not show whether its work is done. Of several, the last in this
/// list counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Interruption {
    GuardianDied,
    /// The lock was lost, or the guardian's deadline has passed. The command was then cut short,
    /// even if a renewal succeeds later.
    LockLost,
    HeldTooLong,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Release the lock, and exit with this code.
    Release(Exit),
    /// Leave the lock held for the rest of the [`MinimumHold`], and exit with this code.
    Leave(Exit),
    /// Release what is left of the lock, and fail with 74.
    LockLost,
    /// Release the lock, and fail with 74.
    HeldTooLong,
}

impl Ending {
    pub(super) fn exit_status(self) -> Option<ExitStatus> {
        self.status.map(ExitStatus::from_raw)
    }

    pub(super) fn verdict(self, hold: MinimumHold) -> Verdict {
        use BackgroundLimit::{MaxHold, Wait};
        use Interruption::{GuardianDied, HeldTooLong, LockLost};

        let of_status = |status| Exit::of_command(ExitStatus::from_raw(status));
        let (exit, has_failed) = match (self.interruption, self.cut_by, self.status) {
            (Some(HeldTooLong), _, _) => return Verdict::HeldTooLong,
            (Some(LockLost), _, _) => return Verdict::LockLost,
            // The status of a process that a signal has ended is the signal's number.
            (_, Some(BackgroundLimit::Signal(number)), _) => (of_status(number), true),
            // No failure, or every host would repeat a job whose script has forgotten a helper.
            (None, Some(Wait | MaxHold), _) => (Exit::UNFINISHED, false),
            (Some(GuardianDied), Some(Wait | MaxHold), _) => (Exit::UNFINISHED, true),
            (Some(GuardianDied), None, None | Some(0)) => (Exit::by_signal(Signal::KILL), true),
            (None, None, None) => (Exit::SYSTEM, true),
            (_, None, Some(status)) => (of_status(status), status != 0),
        };
        if hold.at_least.is_zero() || (has_failed && !hold.after_failure) {
            Verdict::Release(exit)
        } else {
            Verdict::Leave(exit)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_ending_has_its_exit_code_and_only_a_failure_ends_the_hold_early() {
        use BackgroundLimit::{MaxHold, Wait};
        use Interruption::{GuardianDied, HeldTooLong, LockLost};

        let hold = |seconds, after_failure| MinimumHold {
            at_least: Duration::from_secs(seconds),
            after_failure,
        };
        let term = BackgroundLimit::Signal(15);
        for (status, interruption, cut_by, code, has_failed) in [
            (Some(0), None, None, 0, false),
            (Some(7 << 8), None, None, 7, true),
            (Some(124 << 8), None, None, 124, true),
            (Some(9), None, None, 137, true),
            (None, None, None, 71, true),
            (Some(0), None, Some(Wait), 124, false),
            (Some(0), None, Some(MaxHold), 124, false),
            (Some(0), None, Some(term), 143, true),
            (Some(0), Some(GuardianDied), None, 137, true),
            (None, Some(GuardianDied), None, 137, true),
            (Some(7 << 8), Some(GuardianDied), None, 7, true),
            (Some(0), Some(GuardianDied), Some(Wait), 124, true),
        ] {
            let ending = Ending {
                status,
                interruption,
                cut_by,
            };
            let release = Verdict::Release(Exit::chosen(code));
            let leave = Verdict::Leave(Exit::chosen(code));
            assert_eq!(ending.verdict(hold(0, true)), release, "{ending:?}");
            assert_eq!(ending.verdict(hold(60, true)), leave, "{ending:?}");
            let unless_failed = if has_failed { release } else { leave };
            assert_eq!(ending.verdict(hold(60, false)), unless_failed, "{ending:?}");
            for (interruption, verdict) in [
                (LockLost, Verdict::LockLost),
                (HeldTooLong, Verdict::HeldTooLong),
            ] {
                let interruption = ending.interruption.max(Some(interruption));
                let ending = Ending {
                    interruption,
                    ..ending
                };
                assert_eq!(ending.verdict(hold(60, true)), verdict, "{ending:?}");
            }
        }
    }
}
