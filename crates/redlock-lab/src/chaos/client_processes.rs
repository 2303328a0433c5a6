//! The parent's handle on the client processes: starts, signals and reaps them, and reads their
//! events.
//!
//! A client can be killed and restarted. Each of its processes is called a *life*, numbered from 1.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};

use redlock_console::Failure;
use redlock_testing::ClientFault;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, ChildStderr, ChildStdout, Command};
use tokio::sync::mpsc;

use super::event::Event;
use super::target_nodes::Targets;

/// The capacity of the channel from the pipe readers to the parent. When the channel is full, the
/// pipes fill up and the clients block.
const MESSAGE_CAPACITY: usize = 4096;
/// How many bytes of a client's stderr are kept: enough for a panic message.
const STDERR_BYTES_MAX: u64 = 16 * 1024;

/// The environment variable that passes the node URLs to a client, separated by spaces.
pub(super) const URLS: &str = "CHAOS_CLIENT_URLS";
/// The name of the operation, for the error message if a client process cannot be started.
const START_OPERATION: &str = "start a client process";

/// A message from the task that reads a client process's output.
#[derive(Debug)]
pub(crate) enum ClientMessage {
    Event {
        client: usize,
        life: usize,
        event: Event,
    },
    /// The process has closed its pipes: it has exited or is about to.
    Closed {
        client: usize,
        life: usize,
        stderr: String,
    },
}

/// All client processes of a run. Dropping this value kills the processes that are still running.
#[derive(Debug)]
pub(crate) struct ClientProcesses {
    program: PathBuf,
    /// The command-line arguments of each client, except `--owner` and `--seed`.
    arguments: Vec<Vec<OsString>>,
    /// The value of the environment variable [`URLS`] for each client.
    urls: Vec<String>,
    seed: u64,
    clients: Vec<ClientProcess>,
    sender: mpsc::Sender<ClientMessage>,
    receiver: mpsc::Receiver<ClientMessage>,
}

/// The current process of one client. A client may be killed and restarted several times.
#[derive(Debug, Default)]
struct ClientProcess {
    life: usize,
    child: Option<Child>,
}

impl ClientProcesses {
    pub(crate) fn start(
        arguments: Vec<Vec<OsString>>,
        targets: &Targets,
        seed: u64,
    ) -> Result<Self, Failure> {
        let program = std::env::current_exe().map_err(Failure::refused(START_OPERATION))?;
        let (sender, receiver) = mpsc::channel(MESSAGE_CAPACITY);
        let clients = arguments.iter().map(|_| ClientProcess::default()).collect();
        let urls = (0..arguments.len()).map(|client| targets.urls_for_client(client).join(" "));
        let mut processes = Self {
            program,
            urls: urls.collect(),
            arguments,
            seed,
            clients,
            sender,
            receiver,
        };
        for client in 0..processes.clients.len() {
            processes.start_process(client)?;
        }
        Ok(processes)
    }

    /// Starts a new process for a client. The client's previous process, if any, must have exited.
    pub(crate) fn start_process(&mut self, client: usize) -> Result<(), Failure> {
        let process = &mut self.clients[client];
        process.life += 1;
        let life = process.life;
        let seed = self.seed.wrapping_add(1000 * client as u64 + life as u64);
        let mut child = Command::new(&self.program)
            .arg("chaos-client")
            .args(&self.arguments[client])
            .args([
                "--owner",
                &format_owner_label(client, life),
                "--seed",
                &seed.to_string(),
            ])
            // URLs may contain passwords, so they are not passed as arguments, which every user of
            // the machine can read.
            .env(URLS, &self.urls[client])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            // A separate process group keeps Ctrl-C from reaching the client. The parent handles
            // the signal and shuts the clients down cleanly.
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .map_err(Failure::refused(START_OPERATION))?;
        let stdout = child.stdout.take();
        let stderr = child.stderr.take();
        process.child = Some(child);
        tokio::spawn(forward_output(
            client,
            life,
            stdout,
            stderr,
            self.sender.clone(),
        ));
        Ok(())
    }

    /// Waits for the next message from any client process. Cancel safe.
    pub(crate) async fn next_message(&mut self) -> Option<ClientMessage> {
        self.receiver.recv().await
    }

    /// Returns the number of the client's current process, counted from 1.
    pub(crate) fn process_number(&self, client: usize) -> usize {
        self.clients[client].life
    }

    /// Tells a client that the store has processed its write. A client may be restarted, so `life`
    /// says which of its processes sent the write. Does nothing if that process has ended.
    pub(crate) async fn acknowledge_write(&mut self, client: usize, life: usize) {
        let process = &mut self.clients[client];
        let stdin = process
            .child
            .as_mut()
            .and_then(|child| child.stdin.as_mut());
        if let Some(stdin) = stdin
            && process.life == life
        {
            // Errors are ignored, because a killed client needs no acknowledgement. Sending does
            // not block even if the client is paused, because the pipe buffers this one line.
            let _ = stdin.write_all(b"\n").await;
        }
    }

    /// Applies a fault to a client by sending the corresponding signal to its process.
    pub(crate) fn apply_fault(&self, client: usize, fault: ClientFault) -> std::io::Result<()> {
        self.process_id(client)
            .map_or(Ok(()), |id| fault.apply_to(id))
    }

    pub(crate) fn heal_fault(&self, client: usize, fault: ClientFault) -> std::io::Result<()> {
        self.process_id(client)
            .map_or(Ok(()), |id| fault.heal_of(id))
    }

    /// Returns the client's process id, or `None` once the process has been reaped.
    fn process_id(&self, client: usize) -> Option<u32> {
        self.clients[client].child.as_ref().and_then(Child::id)
    }

    /// Whether the client has a process that has not been reaped yet.
    pub(crate) fn is_alive(&self, client: usize) -> bool {
        self.clients[client].child.is_some()
    }

    /// Reaps the client's process after it has closed its pipes, and returns the exit status.
    pub(crate) async fn reap(&mut self, client: usize) -> std::io::Result<Option<ExitStatus>> {
        match self.clients[client].child.take() {
            Some(mut child) => child.wait().await.map(Some),
            None => Ok(None),
        }
    }

    /// Closes the stdin of all client processes, which makes them shut down.
    pub(crate) fn request_shutdown(&mut self) {
        for child in self
            .clients
            .iter_mut()
            .filter_map(|client| client.child.as_mut())
        {
            child.stdin = None;
        }
    }

    /// Whether any client process has not been reaped yet.
    pub(crate) fn is_any_alive(&self) -> bool {
        self.clients.iter().any(|process| process.child.is_some())
    }
}

/// Returns the owner label of a client process. The value of each lock key that the process sets
/// begins with this label. `life` is 1 for the client's first process, and grows with each restart.
pub(crate) fn format_owner_label(client: usize, life: usize) -> String {
    format!("client-{client}.{life}")
}

/// Parses the value of a lock key into the client and the process number (life) that wrote it.
/// Returns `None` if the value is not from a chaos client.
pub(crate) fn parse_owner(value: &str) -> Option<(usize, usize)> {
    let (owner, _) = value.strip_prefix("client-")?.split_once(':')?;
    let (client, life) = owner.split_once('.')?;
    Some((client.parse().ok()?, life.parse().ok()?))
}

/// Forwards the events of one client process until it closes its pipes, then sends
/// [`ClientMessage::Closed`].
async fn forward_output(
    client: usize,
    life: usize,
    stdout: Option<ChildStdout>,
    stderr: Option<ChildStderr>,
    sender: mpsc::Sender<ClientMessage>,
) {
    let (said, mut stderr) = tokio::join!(
        read_events(client, life, stdout, &sender),
        read_stderr(stderr)
    );
    if let Err(error) = said {
        stderr = format!("its output cannot be parsed: {error}; {stderr}");
    }
    // The parent may have dropped the receiver.
    let _ = sender
        .send(ClientMessage::Closed {
            client,
            life,
            stderr: stderr.trim().to_owned(),
        })
        .await;
}

/// Reads a client's stderr to the end, and returns its first [`STDERR_BYTES_MAX`] bytes.
async fn read_stderr(stderr: Option<ChildStderr>) -> String {
    let Some(mut stderr) = stderr else {
        return String::new();
    };
    let mut kept = Vec::new();
    // After a read error, the bytes read so far are kept. Output beyond the limit is drained,
    // because a full pipe would block the client.
    let _ = (&mut stderr)
        .take(STDERR_BYTES_MAX)
        .read_to_end(&mut kept)
        .await;
    let _ = tokio::io::copy(&mut stderr, &mut tokio::io::sink()).await;
    String::from_utf8_lossy_owned(kept)
}

async fn read_events(
    client: usize,
    life: usize,
    stdout: Option<ChildStdout>,
    sender: &mpsc::Sender<ClientMessage>,
) -> std::io::Result<()> {
    let Some(stdout) = stdout else { return Ok(()) };
    let mut lines = BufReader::new(stdout).lines();
    while let Some(line) = lines.next_line().await? {
        let event = match serde_json::from_str(&line) {
            Ok(event) => event,
            // A killed process may leave its last line incomplete.
            Err(error) if error.is_eof() => continue,
            Err(error) => return Err(error.into()),
        };
        if sender
            .send(ClientMessage::Event {
                client,
                life,
                event,
            })
            .await
            .is_err()
        {
            return Ok(());
        }
    }
    Ok(())
}
