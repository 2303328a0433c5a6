//! Calls of the `docker` command.

use std::io::Write as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Output, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};

use super::super::error::ClusterError;

/// The option that marks the temporary containers and networks of this crate.
pub(super) const LABEL: &str = "--label=redlock-quorum=temporary";

/// Timeout of a `docker` command. A daemon on an overloaded machine needs several seconds.
pub(super) const DOCKER_TIMEOUT: Duration = Duration::from_mins(1);
/// Timeout of a `docker` command that may pull an image over a slow network.
pub(super) const PULL_TIMEOUT: Duration = Duration::from_mins(30);

/// Why the tool cannot reach or recognize a container.
pub(super) const NO_OWN_ADDRESS: &str = "the container has no IP address of its own: it has exited, \
                                         or it shares another container's network";

/// Advice that is added to the error if runc has given up freezing a container.
const FREEZE_HINT: &str = "a process cannot be paused while it waits for a busy disk, so stop \
                           other writes to Docker's disk, such as builds";

/// Returns the output of a `docker inspect` template for a container.
pub(super) fn inspect(name: &str, template: &str) -> Result<String, ClusterError> {
    let arguments = ["inspect", "--type", "container", "--format", template, name];
    run_docker_with_plain_error(&arguments).map_err(|detail| ClusterError::Docker {
        command: format!("docker inspect {name}"),
        detail,
    })
}

/// Returns the sorted names of all containers that have these labels, each given as `NAME=VALUE`.
pub(super) fn names_with_labels(labels: &[&str]) -> Result<Vec<String>, ClusterError> {
    let filters = labels.iter().map(|label| format!("--filter=label={label}"));
    let filters: Vec<String> = filters.collect();
    let mut arguments = vec!["ps", "--all", "--format", "{{.Names}}"];
    arguments.extend(filters.iter().map(String::as_str));
    let mut names: Vec<String> = run_docker(&arguments)?.lines().map(String::from).collect();
    names.sort_unstable();
    Ok(names)
}

/// Freezes all processes of a container.
pub(super) fn pause(name: &str) -> Result<(), ClusterError> {
    let result = run_docker_with_plain_error(&["pause", name]);
    result.map(drop).map_err(|detail| pause_error(name, detail))
}

fn pause_error(name: &str, detail: String) -> ClusterError {
    ClusterError::Docker {
        command: format!("docker pause {name}"),
        detail: if detail.contains("unable to freeze") {
            format!("{detail}; {FREEZE_HINT}")
        } else {
            detail
        },
    }
}

/// Resumes a paused container, and starts a stopped one.
pub(super) fn start_if_stopped(name: &str) -> Result<(), ClusterError> {
    match inspect(name, "{{.State.Status}}")?.trim() {
        "paused" => run_docker(&["unpause", name]).map(drop),
        "exited" | "created" => run_docker(&["start", name]).map(drop),
        _ => Ok(()),
    }
}

/// Returns the last lines that a container has printed, or why Docker cannot show them.
pub(super) fn log_tail(name: &str) -> String {
    match docker_output(&["logs", "--tail", "20", name], &[], DOCKER_TIMEOUT) {
        Ok(Output { stdout, stderr, .. }) => {
            let log = [stdout, stderr].concat();
            String::from_utf8_lossy(&log).trim_end().to_owned()
        }
        Err(error) => error,
    }
}

/// Runs a `docker` command to completion, and returns its stdout.
pub(super) fn run_docker(arguments: &[&str]) -> Result<String, ClusterError> {
    run_docker_with_input(arguments, &[])
}

/// Like [`run_docker`], with `input` on the command's stdin.
pub(super) fn run_docker_with_input(
    arguments: &[&str],
    input: &[u8],
) -> Result<String, ClusterError> {
    let output = docker_output(arguments, input, DOCKER_TIMEOUT);
    output
        .and_then(stdout_or_message)
        .map_err(|detail| ClusterError::Docker {
            command: format!("docker {}", arguments.join(" ")),
            detail,
        })
}

/// Like [`run_docker`], but the error is only Docker's message.
pub(super) fn run_docker_with_plain_error(arguments: &[&str]) -> Result<String, String> {
    run_docker_within(arguments, DOCKER_TIMEOUT)
}

/// Like [`run_docker_with_plain_error`], with another timeout.
pub(super) fn run_docker_within(arguments: &[&str], limit: Duration) -> Result<String, String> {
    docker_output(arguments, &[], limit).and_then(stdout_or_message)
}

fn stdout_or_message(output: Output) -> Result<String, String> {
    let Output {
        status,
        stdout,
        stderr,
    } = output;
    if !status.success() {
        return Err(String::from_utf8_lossy(&stderr).trim().to_owned());
    }
    Ok(String::from_utf8_lossy_owned(stdout))
}

fn docker_output(arguments: &[&str], input: &[u8], limit: Duration) -> Result<Output, String> {
    output_within(Command::new("docker").args(arguments), input, limit)
}

/// Runs a command to completion, or kills it and its children after `limit`.
fn output_within(command: &mut Command, input: &[u8], limit: Duration) -> Result<Output, String> {
    let mut child = command
        // Use a separate process group: Ctrl-C would otherwise kill the command, and leave its
        // effect unknown.
        .process_group(0)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|error| error.to_string())?;
    let group = Pid::from_child(&child);
    let (sender, finished) = mpsc::channel();
    let input = input.to_vec();
    thread::Builder::new()
        .spawn(move || {
            if let Some(mut stdin) = child.stdin.take() {
                // A command that exits before it has read its input reports the cause itself.
                let _ = stdin.write_all(&input);
            }
            sender.send(child.wait_with_output())
        })
        .map_err(|error| error.to_string())?;
    let Ok(output) = finished.recv_timeout(limit) else {
        // An error means that the command has just exited.
        let _ = kill_process_group(group, Signal::KILL);
        return Err(format!("it did not finish within {limit:?}"));
    };
    output.map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hung_command_fails_after_its_timeout() {
        let output = output_within(
            Command::new("sleep").arg("60"),
            &[],
            Duration::from_millis(50),
        );
        assert_eq!(output.unwrap_err(), "it did not finish within 50ms");
    }

    #[test]
    fn a_failed_pause_names_the_disk_only_if_the_freeze_has_failed() {
        for (detail, names_disk) in [
            ("OCI runtime pause failed: unable to freeze: unknown", true),
            ("container 18f1e903 is not running", false),
        ] {
            let message = pause_error("node", detail.to_owned()).to_string();
            assert!(message.contains(detail), "{message}");
            assert_eq!(message.contains("busy disk"), names_disk, "{message}");
        }
    }
}
