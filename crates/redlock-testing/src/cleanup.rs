//! A helper process that cleans up after a test process that exited without running its
//! destructors.

use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::{Mutex, PoisonError};

use super::error::{ClusterError, system_error};

/// The shell script of the cleanup process. It reads from a pipe which server process groups have
/// started and ended. The pipe closes when the test process exits, for whatever reason. The script
/// then kills the remaining groups and removes the cluster's directory. It retries the `rm` in case
/// a killed process still had files open.
const SCRIPT: &str = r#"
trap '' HUP INT TERM
groups=
while read -r event group; do
    case $event in
        started) groups="$groups $group" ;;
        ended)
            left=
            for one in $groups; do [ "$one" = "$group" ] || left="$left $one"; done
            groups=$left
            ;;
    esac
done
for one in $groups; do kill -9 "-$one"; done
rm -rf -- "$1" || { sleep 1; rm -rf -- "$1"; }
"#;

/// A small shell process that cleans up a cluster. If the test process is killed, aborted or
/// interrupted, the shell outlives it, kills the servers and removes their directory. In all other
/// cases, the cluster's `Drop` does that.
#[derive(Debug)]
pub(super) struct CleanupProcess {
    shell: Child,
    pipe: Mutex<Option<ChildStdin>>,
}

impl CleanupProcess {
    pub(super) fn start(directory: &Path) -> Result<Self, ClusterError> {
        let mut shell = Command::new("/bin/sh")
            .args(["-c", SCRIPT, "redlock-reaper"])
            .arg(directory)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .current_dir("/")
            .process_group(0)
            .spawn()
            .map_err(system_error("run", Path::new("/bin/sh")))?;
        let pipe = Mutex::new(shell.stdin.take());
        Ok(Self { shell, pipe })
    }

    /// Notifies the shell that a process group has `started` or `ended`.
    pub(super) fn report_process_group(&self, event: &str, group: u32) {
        let mut pipe = self.pipe.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(pipe) = pipe.as_mut() {
            // Ignore errors: a test must not fail because the cleanup shell has exited. The
            // cluster's `Drop` still cleans up.
            let _ = writeln!(pipe, "{event} {group}");
        }
    }
}

impl Drop for CleanupProcess {
    /// Closes the pipe and waits for the shell to exit. That is quick, because the cluster has
    /// already killed its servers and removed their files.
    fn drop(&mut self) {
        *self.pipe.lock().unwrap_or_else(PoisonError::into_inner) = None;
        let _ = self.shell.wait();
    }
}
