//! The calls of Docker for an instance that is a container.

use std::ffi::OsString;
use std::sync::Arc;

use redlock_testing::{ClientContainer, ClusterError};

/// The script that prints the output of the container `$1` until the container exits. The option
/// `$2` says where the output begins.
pub(super) const PRINT_OUTPUT: &str = r#"docker logs --follow "$2" "$1""#;
/// The script that stands in for a container without a restart policy: like [`PRINT_OUTPUT`], but it
/// exits with the container's code.
pub(super) const STAND_IN: &str = r#"docker logs --follow "$2" "$1"; exit "$(docker wait "$1")""#;

/// Returns the command that runs one of these scripts. The output begins now, or at the time `since`
/// on Docker's clock.
pub(super) fn output_command(
    script: &str,
    container: &ClientContainer,
    since: Option<&str>,
) -> [OsString; 6] {
    let from = since.map_or_else(|| "--tail=0".to_owned(), |time| format!("--since={time}"));
    ["sh", "-c", script, "sh", container.name(), &from].map(OsString::from)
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
