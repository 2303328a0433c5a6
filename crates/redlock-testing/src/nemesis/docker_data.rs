//! The loss of a container's data.

use std::io;
use std::path::Path;

use tar::{Builder, EntryType, Header};

use super::super::error::{ClusterError, system_error};
use super::docker::run_docker_with_input;

/// The append-only files of a server without data. Redis 6 reads the first. Later versions and
/// Valkey read only the files that the manifest lists.
const EMPTY_FILES: [(&str, &str); 3] = [
    ("appendonly.aof", ""),
    ("appendonlydir/appendonly.aof.1.incr.aof", ""),
    (
        "appendonlydir/appendonly.aof.manifest",
        "file appendonly.aof.1.incr.aof seq 1 type i\n",
    ),
];

/// Replaces the append-only files of a stopped container with empty ones.
///
/// Deleting them would need a second container, whose start can outlast the locks that a restart
/// is meant to hit. Flushing the running server would be another fault.
pub(super) fn wipe_data(container: &str) -> Result<(), ClusterError> {
    let target = format!("{container}:/data");
    let archive = archive_empty_files().map_err(system_error("write to", Path::new(&target)))?;
    // Docker may be unable to read this process's files: a snap has its own temporary directory.
    run_docker_with_input(&["cp", "-", &target], &archive).map(drop)
}

/// Returns a tar archive of [`EMPTY_FILES`]. They will belong to root, so they must be writable for
/// any user that runs the server.
fn archive_empty_files() -> io::Result<Vec<u8>> {
    let mut archive = Builder::new(Vec::new());
    let mut header = Header::new_ustar();
    header.set_entry_type(EntryType::Directory);
    header.set_mode(0o777);
    header.set_size(0);
    archive.append_data(&mut header.clone(), "appendonlydir", io::empty())?;
    header.set_entry_type(EntryType::Regular);
    header.set_mode(0o666);
    for (name, content) in EMPTY_FILES {
        header.set_size(content.len() as u64);
        archive.append_data(&mut header.clone(), name, content.as_bytes())?;
    }
    archive.into_inner()
}
