//! Saving and restoring of terminal modes. A full-screen command changes them, and cannot restore
//! them if it is killed.

use std::fs::File;

use rustix::process::getpgrp;
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetpgrp, tcsetattr};

/// The controlling terminal, with the modes that it had before the command started.
pub(super) struct SavedTerminalModes {
    file: File,
    modes: Termios,
}

impl SavedTerminalModes {
    /// Saves the current modes. Returns `None` if there is no terminal.
    pub(super) fn save() -> Option<Self> {
        let file = File::open("/dev/tty").ok()?;
        let modes = tcgetattr(&file).ok()?;
        Some(Self { file, modes })
    }

    /// Restores the saved modes, as shells do after a command was killed. Does nothing if this
    /// process is in the background: another job then owns the terminal, and changing its modes
    /// would stop this process (SIGTTOU).
    pub(super) fn restore(&self) {
        if tcgetpgrp(&self.file).is_ok_and(|foreground| foreground == getpgrp()) {
            // Fails only if the terminal is gone.
            let _ = tcsetattr(&self.file, OptionalActions::Now, &self.modes);
        }
    }
}
