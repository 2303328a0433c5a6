//! Reaping of child processes, including adopted orphans.

use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitOptions, wait};
use tokio::signal::unix::{self, SignalKind};
use tokio::time::timeout;

use crate::Failure;
use crate::signals::unblock;

/// How often to check for exited children even if no SIGCHLD has arrived. This is needed because
/// several SIGCHLDs may be merged into one.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Reaps every child that exits, including adopted ones, so that none remains a zombie.
#[derive(Debug)]
pub struct Reaper(unix::Signal);

/// The result of one non-blocking `wait` for a child.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reaped {
    /// The child with this pid has exited with this raw wait status.
    Ended(Pid, i32),
    /// Children exist, but none has exited, or the system call has failed.
    NoneExited,
    /// There is no child.
    Childless,
}

impl Reaper {
    /// Installs a SIGCHLD handler. From then on the kernel keeps the status of exited children,
    /// even if this process was started with SIGCHLD ignored.
    pub fn start() -> Result<Self, Failure> {
        unblock(&[Signal::CHILD]);
        let signal = unix::signal(SignalKind::child());
        signal
            .map(Self)
            .map_err(Failure::refused("listen for the exit of child processes"))
    }

    /// Reaps one child that has exited, without blocking.
    pub fn try_reap() -> Reaped {
        loop {
            match wait(WaitOptions::NOHANG) {
                Ok(Some((pid, status))) => return Reaped::Ended(pid, status.as_raw()),
                Err(Errno::INTR) => {}
                Err(Errno::CHILD) => return Reaped::Childless,
                Ok(None) | Err(_) => return Reaped::NoneExited,
            }
        }
    }

    /// Waits until a child may have exited. Cancel safe.
    pub async fn wait_for_child_exit(&mut self) {
        let _ = timeout(POLL_INTERVAL, self.0.recv()).await;
    }

    /// Reaps children, and never returns. Cancel safe.
    pub async fn reap_forever(&mut self) -> ! {
        loop {
            while let Reaped::Ended(..) = Self::try_reap() {}
            self.wait_for_child_exit().await;
        }
    }
}
