//! Lookup of the server executable, and the kind of software that it is.

use std::env;
use std::ffi::OsStr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::error::ClusterError;

/// The environment variable that names the server executable. It takes precedence over the search
/// on `PATH`.
const SERVER_ENV_VAR: &str = "REDIS_SERVER";

/// The executables that are searched for on `PATH`, in this order.
const SERVER_EXECUTABLES: [&str; 2] = ["redis-server", "valkey-server"];

/// The first major and minor version of Redis that protects its cluster bus by default.
const PROTECTED_BUS_SINCE: [u32; 2] = [8, 12];

/// The kinds of server software that are started and configured differently.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Software {
    /// Redis, or a fork that reads the same configuration, such as Valkey or Redict.
    Redis,
    Kvrocks,
}

impl Software {
    /// Recognizes the software by the file name of its executable.
    pub(super) fn of(executable: &Path) -> Self {
        let name = executable.file_name().unwrap_or_default();
        if name.as_encoded_bytes().starts_with(b"kvrocks") {
            Self::Kvrocks
        } else {
            Self::Redis
        }
    }

    /// The command-line arguments that precede the path of the configuration file.
    pub(super) fn leading_arguments(self) -> &'static [&'static str] {
        match self {
            Self::Redis => &[],
            Self::Kvrocks => &["-c"],
        }
    }
}

/// Whether the server starts as a cluster member only with TLS on its bus, or with
/// `cluster-bus-port-protected-mode no`. Most other servers reject that directive.
pub(super) fn protects_cluster_bus(executable: &Path) -> bool {
    redis_version(executable).is_some_and(|version| version >= PROTECTED_BUS_SINCE)
}

/// Returns the major and minor version of Redis, or `None` for other software.
fn redis_version(executable: &Path) -> Option<[u32; 2]> {
    let output = Command::new(executable).arg("--version").output().ok()?;
    let text = String::from_utf8_lossy(&output.stdout);
    let mut numbers = text.strip_prefix("Redis server v=")?.split('.');
    let major = numbers.next()?.parse().ok()?;
    let minor = numbers.next()?.parse().ok()?;
    Some([major, minor])
}

/// Finds the server executable: `REDIS_SERVER` if it is set, and otherwise `redis-server` or else
/// `valkey-server` on `PATH`.
pub(super) fn find_default_server() -> Result<PathBuf, ClusterError> {
    let path = env::var_os("PATH").unwrap_or_default();
    let wanted = env::var_os(SERVER_ENV_VAR).filter(|value| !value.is_empty());
    if let Some(wanted) = wanted {
        let found = resolve_executable(Path::new(&wanted), &path);
        let wanted = wanted.display();
        return found.ok_or_else(|| {
            not_found(format!(
                "{SERVER_ENV_VAR} is set to {wanted}, which is not an executable"
            ))
        });
    }
    let mut found = SERVER_EXECUTABLES
        .iter()
        .filter_map(|name| resolve_executable(Path::new(name), &path));
    found.next().ok_or_else(|| {
        let names = SERVER_EXECUTABLES.join(" nor ");
        not_found(format!(
            "{SERVER_ENV_VAR} is not set, and neither {names} is on the PATH"
        ))
    })
}

/// Finds the executable that the caller specified, as a path or as a name on `PATH`.
pub(super) fn find_named_server(program: &Path) -> Result<PathBuf, ClusterError> {
    resolve_executable(program, &env::var_os("PATH").unwrap_or_default())
        .ok_or_else(|| not_found(format!("{} is not an executable", program.display())))
}

/// Resolves an executable to its absolute path, which is needed because servers start in another
/// directory.
fn resolve_executable(program: &Path, path: &OsStr) -> Option<PathBuf> {
    let candidates: Vec<PathBuf> = if program.components().count() > 1 {
        vec![program.to_path_buf()]
    } else {
        env::split_paths(path)
            .map(|directory| directory.join(program))
            .collect()
    };
    let found = candidates
        .into_iter()
        .find(|candidate| is_executable(candidate))?;
    std::path::absolute(found).ok()
}

fn is_executable(candidate: &Path) -> bool {
    candidate
        .metadata()
        .is_ok_and(|found| found.is_file() && found.permissions().mode() & 0o111 != 0)
}

fn not_found(looked_for: String) -> ClusterError {
    ClusterError::ServerNotFound { looked_for }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_searched_on_the_path_and_paths_are_used_directly() {
        let path = OsStr::new("/nonexistent:/bin");
        assert_eq!(
            resolve_executable(Path::new("sh"), path),
            Some(PathBuf::from("/bin/sh"))
        );
        assert_eq!(
            resolve_executable(Path::new("/bin/sh"), OsStr::new("")),
            Some(PathBuf::from("/bin/sh"))
        );
        assert_eq!(
            resolve_executable(Path::new("sh"), OsStr::new("/nonexistent")),
            None
        );
    }

    #[test]
    fn directories_and_plain_files_are_not_executables() {
        assert_eq!(resolve_executable(Path::new("/bin"), OsStr::new("")), None);
        assert_eq!(
            resolve_executable(Path::new("/etc/passwd"), OsStr::new("")),
            None
        );
    }

    #[test]
    fn the_error_for_a_missing_server_binary_says_how_to_install_one() {
        let text = find_named_server(Path::new("/nonexistent/redis-server"))
            .unwrap_err()
            .to_string();
        for hint in [
            "/nonexistent/redis-server",
            "apt-get",
            "dnf",
            "brew",
            "make setup",
            "REDIS_SERVER",
        ] {
            assert!(text.contains(hint), "{hint} is missing in: {text}");
        }
    }
}
