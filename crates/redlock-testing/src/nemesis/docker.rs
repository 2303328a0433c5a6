//! Calls of the `docker` command.

use std::os::unix::process::CommandExt as _;
use std::process::{Command, Output, Stdio};

use super::super::error::ClusterError;

/// The option that marks the temporary containers and networks of this crate.
pub(super) const LABEL: &str = "--label=redlock-quorum=temporary";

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

/// Freezes all processes of a container. A failure is not retried: a late pause would still end at
/// its planned time, so a chaos run could be clean without having tested it.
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
    match docker_output(&["logs", "--tail", "20", name]) {
        Ok(Output { stdout, stderr, .. }) => {
            let log = [stdout, stderr].concat();
            String::from_utf8_lossy(&log).trim_end().to_owned()
        }
        Err(error) => error,
    }
}

/// Runs a `docker` command to completion, and returns its stdout.
pub(super) fn run_docker(arguments: &[&str]) -> Result<String, ClusterError> {
    run_docker_with_plain_error(arguments).map_err(|detail| ClusterError::Docker {
        command: format!("docker {}", arguments.join(" ")),
        detail,
    })
}

/// Like [`run_docker`], but the error is only Docker's message.
pub(super) fn run_docker_with_plain_error(arguments: &[&str]) -> Result<String, String> {
    let output = docker_output(arguments)?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).trim().to_owned());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn docker_output(arguments: &[&str]) -> Result<Output, String> {
    let output = Command::new("docker")
        .args(arguments)
        // Use a separate process group: Ctrl-C would otherwise kill the command, and leave its
        // effect unknown.
        .process_group(0)
        .stdin(Stdio::null())
        .output();
    output.map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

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
