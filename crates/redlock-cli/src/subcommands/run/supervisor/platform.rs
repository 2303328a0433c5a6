//! Platform-specific process and socket handling.

use std::ffi::OsString;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;

use rand::TryRng as _;
use rand::rngs::SysRng;
use redlock_console::Failure;
use rustix::process::Pid;

/// Generates a random name for the socket to which the guardian and `run-exec` connect.
pub(super) fn random_socket_name() -> Result<String, Failure> {
    let random = SysRng.try_next_u32().map_err(io::Error::other);
    let random = random.map_err(Failure::refused(
        "generate a name for the guardian's socket",
    ))?;
    Ok(format!("redlock-run-{}-{random:08x}", std::process::id()))
}

/// Returns the address of the named socket. On Linux it is abstract, so no file is left behind.
#[cfg(target_os = "linux")]
pub(super) fn socket_address(name: &str) -> io::Result<SocketAddr> {
    use std::os::linux::net::SocketAddrExt as _;
    SocketAddr::from_abstract_name(name)
}

#[cfg(not(target_os = "linux"))]
pub(super) fn socket_address(name: &str) -> io::Result<SocketAddr> {
    SocketAddr::from_pathname(std::env::temp_dir().join(name))
}

pub(super) fn remove_socket(name: &str) {
    #[cfg(not(target_os = "linux"))]
    let _ = std::fs::remove_file(std::env::temp_dir().join(name));
    #[cfg(target_os = "linux")]
    let _ = name;
}

/// Whether the socket's peer runs as our user and, if `pid` is given, is that process.
#[cfg(target_os = "linux")]
pub(super) fn is_trusted_peer(stream: &impl AsFd, pid: Option<Pid>) -> bool {
    let Ok(peer) = rustix::net::sockopt::socket_peercred(stream) else {
        return false;
    };
    peer.uid == rustix::process::geteuid() && pid.is_none_or(|pid| pid == peer.pid)
}

#[cfg(not(target_os = "linux"))]
pub(super) fn is_trusted_peer(_: &impl AsFd, _: Option<Pid>) -> bool {
    true
}

/// Returns a `Command` that runs this executable. On Linux this works even if the file has been
/// replaced since startup.
pub(super) fn own_executable_command() -> io::Result<Command> {
    use std::os::unix::process::CommandExt as _;
    let path = if cfg!(target_os = "linux") {
        PathBuf::from("/proc/self/exe")
    } else {
        std::env::current_exe()?
    };
    let name = std::env::args_os()
        .next()
        .unwrap_or_else(|| OsString::from("redlock"));
    let mut command = Command::new(path);
    command.arg0(name);
    Ok(command)
}

/// Asks the kernel to kill this process when its parent dies. The setting survives `exec`. Linux
/// only.
pub(super) fn die_with_parent() -> io::Result<()> {
    #[cfg(target_os = "linux")]
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))?;
    Ok(())
}
