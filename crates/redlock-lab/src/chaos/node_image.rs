//! The image of the temporary containers of `--nodes docker`.

use std::env;
use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;
use tokio::time::timeout;

/// The image unless the user names another. Podman needs the registry.
pub(super) const DEFAULT: &str = "docker.io/redis:7-alpine";
/// The image that `make docker-image` builds without a registry.
const LOCAL: &str = "redlock-node:local";
/// How long a pull may take, as for `docker run`.
const DOCKER_TIMEOUT: Duration = Duration::from_mins(30);

/// Returns the image that `--image` or else `REDLOCK_NODE_IMAGE` names.
pub(super) fn named(option: Option<&str>) -> Option<String> {
    let variable = env::var("REDLOCK_NODE_IMAGE").ok();
    let variable = variable.filter(|image| !image.is_empty());
    option.map(str::to_owned).or(variable)
}

/// Returns the default image, or the local one if only that is available. If neither is, starting a
/// container reports Docker's reason.
pub(super) async fn available() -> &'static str {
    let needs_local = succeeds(["image", "inspect", LOCAL]).await
        && !succeeds(["image", "inspect", DEFAULT]).await
        && !succeeds(["pull", "--quiet", DEFAULT]).await;
    if needs_local { LOCAL } else { DEFAULT }
}

async fn succeeds(arguments: [&str; 3]) -> bool {
    let status = Command::new("docker")
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .status();
    matches!(timeout(DOCKER_TIMEOUT, status).await, Ok(Ok(status)) if status.success())
}
