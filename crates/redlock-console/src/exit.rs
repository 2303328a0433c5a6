//! Exit codes. The tool's own codes come from `sysexits.h` and the shell, because few commands use those
//! themselves.

use std::fmt;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{ExitCode, ExitStatus};

use rustix::process::Signal;

/// A shell reports 128 + n for a command that was ended by signal n.
const SIGNAL_BASE: u8 = 128;

/// The exit code of the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Exit(u8);

impl Exit {
    /// All is well.
    pub const SUCCESS: Self = Self(0);
    /// Not as it should be, or a no.
    pub const UNCLEAN: Self = Self(1);
    /// Nothing is wrong, but not all was tested.
    pub const INCONCLUSIVE: Self = Self(2);
    /// Wrong usage: `EX_USAGE`.
    pub const USAGE: Self = Self(64);
    /// Too few nodes answered: `EX_UNAVAILABLE`.
    pub const NO_QUORUM: Self = Self(69);
    /// A bug: `EX_SOFTWARE`.
    pub const INTERNAL: Self = Self(70);
    /// The operating system refused something: `EX_OSERR`.
    pub const SYSTEM: Self = Self(71);
    /// The lock was lost while the command ran: `EX_IOERR`.
    pub const LOCK_LOST: Self = Self(74);
    /// Another owner holds the lock: `EX_TEMPFAIL`.
    pub const CONTENDED: Self = Self(75);
    /// Settings that cannot be used: `EX_CONFIG`.
    pub const CONFIGURATION: Self = Self(78);
    /// A shell's code for a command that was found and cannot be executed.
    pub const NOT_EXECUTABLE: Self = Self(126);
    /// A shell's code for a command that was not found.
    pub const NOT_FOUND: Self = Self(127);

    /// A code that the user has chosen.
    pub fn chosen(code: u8) -> Self {
        Self(code)
    }

    /// The code as a number.
    pub fn code(self) -> u8 {
        self.0
    }

    /// The code that a shell reports for a command that was ended by this signal.
    pub fn by_signal(signal: Signal) -> Self {
        Self::by_signal_number(signal.as_raw())
    }

    /// The code that a shell reports for a command with this status.
    pub fn of_command(status: ExitStatus) -> Self {
        match (status.code(), status.signal()) {
            (Some(code), _) => u8::try_from(code).map_or(Self::INTERNAL, Self),
            (None, Some(signal)) => Self::by_signal_number(signal),
            (None, None) => Self::INTERNAL,
        }
    }

    fn by_signal_number(signal: i32) -> Self {
        u8::try_from(signal).map_or(Self::INTERNAL, |signal| {
            Self(SIGNAL_BASE.saturating_add(signal))
        })
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit.0)
    }
}

impl fmt::Display for Exit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests;
