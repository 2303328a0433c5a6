//! One Redis server process of a local cluster: its files, signals and state.

use std::fmt;
use std::fs::{self, File};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, waitid};

use super::binary::Software;
use super::cleanup::CleanupProcess;
use super::clock::Clock;
use super::error::{ClusterError, system_error};
use super::port::{ExtraPorts, ReservedPort};
use super::resp::{self, Reply};
use super::wait::poll_with_timeout;

/// Timeout for a server's startup. A server needs about 20 ms, but more on a busy machine or with a
/// large AOF.
const START_TIMEOUT: Duration = Duration::from_secs(20);

/// Timeout of one readiness check of a starting server. The check is repeated until
/// [`START_TIMEOUT`].
const READY_CHECK_TIMEOUT: Duration = Duration::from_millis(250);

/// Timeout for SIGSTOP to take effect, which happens when the process returns from a system call.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(5);

/// How many lines from the end of a server's log are quoted in an error, to show the cause.
const LOG_TAIL_LINES: usize = 20;

const CONFIGURATION: &str = "redis.conf";
const LOG: &str = "server.log";
const DATA: &str = "data";
const BACKUP: &str = "backup";

/// Whether a restarted node still has its data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Data {
    /// The node keeps what it had written to disk: everything with [`Durability::Always`], nothing
    /// with [`Durability::Volatile`].
    Kept,
    /// The node restarts empty: its files are removed, as if the machine had been replaced.
    Lost,
}

/// Which writes survive when a node is killed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Durability {
    /// All acknowledged writes survive: `appendonly yes`, `appendfsync always`. Kvrocks syncs its
    /// write-ahead log instead.
    #[default]
    Always,
    /// No write survives, because the node persists nothing. Kvrocks runs without its write-ahead
    /// log, and keeps only what it has flushed from a full write buffer.
    Volatile,
}

/// The state of a node's process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeState {
    /// The process is running and responds.
    Running,
    /// The process is suspended by a signal. Its connections stay open and the kernel accepts new
    /// ones, but no request gets a reply.
    Paused,
    /// There is no process; the port refuses connections.
    Stopped,
}

impl fmt::Display for NodeState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Running => "running",
            Self::Paused => "paused",
            Self::Stopped => "stopped",
        })
    }
}

/// The settings that all servers of a cluster share.
pub(super) struct ServerSettings {
    pub(super) binary: PathBuf,
    /// Whether each server has a TLS port. If so, it also has a plain port for
    /// `LocalCluster::command`.
    pub(super) has_tls: bool,
    /// The ports that the caller chose for the first nodes. The remaining nodes take any free port.
    pub(super) chosen_ports: Vec<u16>,
    pub(super) extra_ports: ExtraPorts,
    /// The lines of redis.conf, except for the ports.
    pub(super) directives: String,
    pub(super) password: Option<String>,
    pub(super) cleanup: CleanupProcess,
    /// The preloaded library that gives each server its own clock; `None` if the servers use the
    /// machine's clock.
    pub(super) clock_library: Option<PathBuf>,
}

/// Omits the password, and the directives, which may contain passwords too.
impl fmt::Debug for ServerSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServerSettings")
            .field("binary", &self.binary)
            .field("has_tls", &self.has_tls)
            .finish_non_exhaustive()
    }
}

#[derive(Debug)]
pub(super) struct Server {
    node: usize,
    directory: PathBuf,
    port: ReservedPort,
    clock: Clock,
    /// The extra port without TLS that `LocalCluster::command` uses; `None` if `port` has no TLS.
    control: Option<ReservedPort>,
    /// The server's process; `None` while the server is stopped.
    process: Option<Child>,
    is_paused: bool,
}

impl Server {
    /// Reserves the server's ports and creates its directories, without starting the process.
    pub(super) fn new(
        node: usize,
        cluster: &Path,
        settings: &ServerSettings,
    ) -> Result<Self, ClusterError> {
        let directory = cluster.join(format!("node-{node}"));
        create_directory(&directory)?;
        create_directory(&directory.join(DATA))?;
        let clock = Clock::new(&directory)?;
        let further = settings.extra_ports;
        let port = match settings.chosen_ports.get(node) {
            Some(port) => ReservedPort::reserve_chosen(*port, further)?,
            None => ReservedPort::reserve_any(further)?,
        };
        let mut control = None;
        if settings.has_tls {
            control = Some(ReservedPort::reserve_any(further)?);
        }
        Ok(Self {
            node,
            directory,
            port,
            clock,
            control,
            process: None,
            is_paused: false,
        })
    }

    pub(super) fn port(&self) -> u16 {
        self.port.number()
    }

    /// The port on which `LocalCluster` sends its own commands to the server. It never uses TLS.
    pub(super) fn control_port(&self) -> u16 {
        self.control
            .as_ref()
            .map_or(self.port(), ReservedPort::number)
    }

    pub(super) fn state(&mut self, settings: &ServerSettings) -> NodeState {
        let Some(child) = &mut self.process else {
            return NodeState::Stopped;
        };
        if let Ok(Some(_)) = child.try_wait() {
            settings.cleanup.report_process_group("ended", child.id());
            self.process = None;
            return NodeState::Stopped;
        }
        if self.is_paused {
            NodeState::Paused
        } else {
            NodeState::Running
        }
    }

    pub(super) fn pid(&self) -> Option<u32> {
        self.process.as_ref().map(Child::id)
    }

    /// Spawns the process without waiting for it. The caller must call
    /// [`wait_until_ready`](Self::wait_until_ready) next.
    pub(super) fn spawn_process(&mut self, settings: &ServerSettings) -> Result<(), ClusterError> {
        let configuration = self.directory.join(CONFIGURATION);
        let mut ports = format!("port {}\n", self.control_port());
        if settings.has_tls {
            ports += &format!("tls-port {}\n", self.port());
        }
        fs::write(&configuration, ports + &settings.directives)
            .map_err(system_error("write", &configuration))?;
        let [log, errors] = self
            .open_log()
            .map_err(system_error("open", &self.directory.join(LOG)))?;
        let mut command = Command::new(&settings.binary);
        if let Some(library) = &settings.clock_library {
            self.clock.preload_into(&mut command, library);
        }
        let child = command
            .args(Software::of(&settings.binary).leading_arguments())
            .arg(CONFIGURATION)
            .current_dir(&self.directory)
            // A server does not start if the environment names a locale that is not installed.
            .env("LC_ALL", "C")
            .stdin(Stdio::null())
            .stdout(log)
            .stderr(errors)
            // Use a separate process group, so that Ctrl-C reaches only the tests, which then clean
            // up.
            .process_group(0)
            .spawn()
            .map_err(system_error("run", &settings.binary))?;
        settings.cleanup.report_process_group("started", child.id());
        self.process = Some(child);
        self.is_paused = false;
        Ok(())
    }

    /// Waits until the server responds. If its port was taken between reservation and startup,
    /// restarts the server on another port, up to `port_retries` times.
    pub(super) fn wait_until_ready(
        &mut self,
        settings: &ServerSettings,
        port_retries: u32,
    ) -> Result<(), ClusterError> {
        let failure = match poll_with_timeout(START_TIMEOUT, || self.check_startup(settings))? {
            Some(StartOutcome::Ready) => return Ok(()),
            Some(StartOutcome::Exited(status)) => format!("it exited with {status}"),
            None => format!("it did not answer within {START_TIMEOUT:?}"),
        };
        self.kill(settings)?;
        let log = self.log_tail();
        let is_chosen = self.node < settings.chosen_ports.len();
        if port_retries > 0 && !is_chosen && log.contains("Address already in use") {
            self.port = ReservedPort::reserve_any(settings.extra_ports)?;
            if settings.has_tls {
                self.control = Some(ReservedPort::reserve_any(settings.extra_ports)?);
            }
            self.spawn_process(settings)?;
            return self.wait_until_ready(settings, port_retries - 1);
        }
        Err(ClusterError::StartFailed {
            node: self.node,
            port: self.port(),
            reason: failure,
            log,
        })
    }

    pub(super) fn clock(&mut self) -> &mut Clock {
        &mut self.clock
    }

    /// Sends SIGKILL and waits for the process to exit. Does nothing if the server is stopped.
    pub(super) fn kill(&mut self, settings: &ServerSettings) -> Result<(), ClusterError> {
        let Some(mut child) = self.process.take() else {
            return Ok(());
        };
        // Kill the whole process group, which includes the children that the server forks to
        // rewrite its files. An error means that the server has already exited.
        let _ = kill_process_group(Pid::from_child(&child), Signal::KILL);
        child
            .wait()
            .map_err(system_error("wait for the exit of", &settings.binary))?;
        settings.cleanup.report_process_group("ended", child.id());
        Ok(())
    }

    /// Sends SIGSTOP, and returns when it has taken effect.
    pub(super) fn pause(&mut self, settings: &ServerSettings) -> Result<(), ClusterError> {
        if self.state(settings) == NodeState::Paused {
            return Ok(());
        }
        let stopped = suspend_process(self.require_pid("paused")?);
        self.is_paused = true;
        stopped.map_err(system_error("pause", &settings.binary))
    }

    /// Sends SIGCONT.
    pub(super) fn resume(&mut self, settings: &ServerSettings) -> Result<(), ClusterError> {
        if self.state(settings) == NodeState::Running {
            return Ok(());
        }
        let resumed = kill_process_group(self.require_pid("resumed")?, Signal::CONT);
        self.is_paused = false;
        resumed
            .map_err(io::Error::from)
            .map_err(system_error("resume", &settings.binary))
    }

    /// Removes all data of a stopped server.
    pub(super) fn wipe_data(&self) -> Result<(), ClusterError> {
        let data = self.directory.join(DATA);
        fs::remove_dir_all(&data).map_err(system_error("remove", &data))?;
        create_directory(&data)
    }

    /// Copies the server's data, replacing an earlier backup. A running server is paused meanwhile,
    /// so the copy is what a crash would have left.
    pub(super) fn back_up_data(&mut self, settings: &ServerSettings) -> Result<(), ClusterError> {
        let is_running = self.state(settings) == NodeState::Running;
        if is_running {
            self.pause(settings)?;
        }
        let backup = self.directory.join(BACKUP);
        let copied = replace_directory(&self.directory.join(DATA), &backup);
        if is_running {
            self.resume(settings)?;
        }
        copied.map_err(system_error("write", &backup))
    }

    /// Replaces the data of a stopped server with its backup.
    pub(super) fn restore_backup(&self) -> Result<(), ClusterError> {
        let backup = self.directory.join(BACKUP);
        replace_directory(&backup, &self.directory.join(DATA))
            .map_err(system_error("restore", &backup))
    }

    /// Checks once whether a starting server is ready or has exited. Returns `None` if it is not
    /// ready yet, for example while it loads its data.
    fn check_startup(
        &mut self,
        settings: &ServerSettings,
    ) -> Result<Option<StartOutcome>, ClusterError> {
        let pid = self.require_pid("waited for")?.as_raw_nonzero().get();
        let ended = self.process.as_mut().map(Child::try_wait).transpose();
        let ended = ended.map_err(system_error("check the status of", &settings.binary))?;
        if let Some(status) = ended.flatten() {
            return Ok(Some(StartOutcome::Exited(status)));
        }
        let ask = |command: &[&str]| {
            let login = settings.password.as_deref();
            let address = localhost_address(self.control_port());
            resp::connect_and_call(address, login.as_slice(), command, READY_CHECK_TIMEOUT)
        };
        let loaded = match ask(&["PING"]) {
            Ok(Reply::Error(text)) => !text.starts_with("LOADING"),
            answered => answered.is_ok(),
        };
        let answered =
            loaded && ask(&["INFO", "server"]).is_ok_and(|info| is_from_process(pid, &info));
        Ok(answered.then_some(StartOutcome::Ready))
    }

    /// Opens the log file, and returns one handle for the server's stdout and one for its stderr.
    fn open_log(&self) -> io::Result<[File; 2]> {
        let path = self.directory.join(LOG);
        let log = File::options().create(true).append(true).open(path)?;
        Ok([log.try_clone()?, log])
    }

    fn log_tail(&self) -> String {
        let log = fs::read(self.directory.join(LOG)).unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        let lines: Vec<&str> = log.lines().filter(|line| !line.is_empty()).collect();
        lines[lines.len().saturating_sub(LOG_TAIL_LINES)..].join("\n")
    }

    /// Returns the process id, or an error that names `action` if the server is stopped.
    fn require_pid(&self, action: &'static str) -> Result<Pid, ClusterError> {
        let process = self.process.as_ref().map(Pid::from_child);
        process.ok_or(ClusterError::WrongState {
            node: self.node,
            state: NodeState::Stopped,
            action,
        })
    }
}

/// The outcome of a server's startup.
enum StartOutcome {
    Ready,
    Exited(ExitStatus),
}

pub(super) fn localhost_address(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

/// Whether an `INFO` reply comes from our process, and not from another server that has taken the
/// port. If the reply has no process id, because the caller's directives forbid `INFO`, the server
/// is assumed to be ours.
fn is_from_process(pid: i32, info: &Reply) -> bool {
    let process = info.text().and_then(|text| {
        text.lines()
            .find_map(|line| line.strip_prefix("process_id:"))
    });
    process.is_none_or(|process| process == pid.to_string())
}

/// Sends SIGSTOP to a process group, and waits until the kernel reports the process as stopped.
fn suspend_process(pid: Pid) -> io::Result<()> {
    kill_process_group(pid, Signal::STOP)?;
    let options = WaitIdOptions::STOPPED | WaitIdOptions::NOHANG;
    match poll_with_timeout(PAUSE_TIMEOUT, || waitid(WaitId::Pid(pid), options))? {
        Some(_) => Ok(()),
        None => Err(io::ErrorKind::TimedOut.into()),
    }
}

fn create_directory(directory: &Path) -> Result<(), ClusterError> {
    fs::create_dir(directory).map_err(system_error("create", directory))
}

/// Makes `target` a copy of `source`. Leaves `target` unchanged if `source` does not exist.
fn replace_directory(source: &Path, target: &Path) -> io::Result<()> {
    let entries = fs::read_dir(source)?;
    if target.exists() {
        fs::remove_dir_all(target)?;
    }
    fs::create_dir(target)?;
    for entry in entries {
        let entry = entry?;
        let copy = target.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            replace_directory(&entry.path(), &copy)?;
        } else {
            fs::copy(entry.path(), copy)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::super::binary;
    use super::*;

    #[test]
    fn a_server_whose_port_is_occupied_moves_to_another_only_if_retries_are_allowed() {
        let directory = tempfile::tempdir().unwrap();
        // Ends the servers that a failing test leaves.
        let reaper = CleanupProcess::start(directory.path()).unwrap();
        let directives = "bind 127.0.0.1\ndir data\nsave \"\"\n".to_owned();
        let settings = ServerSettings {
            binary: binary::find_default_server().unwrap(),
            has_tls: false,
            chosen_ports: Vec::new(),
            extra_ports: ExtraPorts::None,
            directives,
            password: None,
            cleanup: reaper,
            clock_library: None,
        };
        let mut server = Server::new(0, directory.path(), &settings).unwrap();
        let taken = server.port();
        let _other = TcpListener::bind(localhost_address(taken)).unwrap();

        server.spawn_process(&settings).unwrap();
        let error = server.wait_until_ready(&settings, 0).unwrap_err();
        assert!(
            error.to_string().contains("Address already in use"),
            "{error}"
        );
        assert_eq!(server.state(&settings), NodeState::Stopped);
        assert_eq!(server.port(), taken);

        server.spawn_process(&settings).unwrap();
        server.wait_until_ready(&settings, 1).unwrap();
        assert_ne!(server.port(), taken);
        server.kill(&settings).unwrap();
    }

    #[test]
    fn an_info_reply_is_rejected_only_if_it_has_another_process_id() {
        let table = [
            (
                Reply::Bulk("# Server\r\nprocess_id:12\r\nrun_id:a\r\n".into()),
                true,
            ),
            (Reply::Bulk("# Server\r\nprocess_id:123\r\n".into()), false),
            (Reply::Bulk("# Server\r\n".into()), true),
            (Reply::Error("NOPERM no".into()), true),
        ];
        for (info, expected) in table {
            assert_eq!(is_from_process(12, &info), expected, "{info:?}");
        }
    }
}
