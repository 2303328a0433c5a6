//! The calls of Docker for an instance that is a container.

use std::ffi::OsString;
use std::sync::Arc;

use redlock_testing::{ClientContainer, ClusterError};

/// The script that prints the output of the container `$1` until the container exits. The output
/// begins now, or with the container's latest start if `$2` is `restarted`.
const PRINT_OUTPUT: &str = r#"
from=--tail=0
[ "$2" != restarted ] || from=--since=$(docker inspect --format '{{.State.StartedAt}}' "$1")
docker logs --follow "$from" "$1"
"#;
/// The end of that script for a container without a restart policy, for which the script stands in.
pub(super) const EXIT_LIKE_CONTAINER: &str = r#"exit "$(docker wait "$1")""#;

/// Where the output of a container begins.
#[derive(Clone, Copy)]
pub(super) enum OutputStart {
    Now,
    LatestStart,
}

/// Returns the command that prints a container's output until it exits, and then runs `script_end`.
pub(super) fn print_output_command(
    container: &ClientContainer,
    from: OutputStart,
    script_end: &str,
) -> [OsString; 6] {
    let script = [PRINT_OUTPUT, script_end].concat();
    let state = match from {
        OutputStart::Now => "running",
        OutputStart::LatestStart => "restarted",
    };
    ["sh", "-c", &script, "sh", container.name(), state].map(OsString::from)
}

/// Calls Docker for a container, on a blocking thread.
pub(crate) async fn run_docker<T: Send + 'static>(
    container: &Arc<ClientContainer>,
    call: impl FnOnce(&ClientContainer) -> Result<T, ClusterError> + Send + 'static,
) -> Result<T, String> {
    let container = Arc::clone(container);
    let done = tokio::task::spawn_blocking(move || call(&container)).await;
    done.map_err(|panic| panic.to_string())?
        .map_err(|error| error.to_string())
}
