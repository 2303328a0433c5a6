//! One instance of the user's service: a process tree that the run starts, or an existing
//! container.

use std::ffi::OsString;
use std::net::IpAddr;
use std::process::ExitStatus;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use redlock_console::{Exit, Failure};
use redlock_testing::{ClientContainer, ClientFault, ClusterError};
use rustix::process::Signal;
use tokio::sync::mpsc;

use super::environment::Environment;
use super::log::Source;
use super::process_tree::ProcessTree;
use super::{ServiceEvent, describe_exit};
use crate::chaos::launcher::Request;

/// How long a command may take to exit after SIGTERM.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long descendants may outlive their command before they are killed. For example, a shell
/// exits at once on SIGTERM, while the service that it has started still shuts down.
const DESCENDANTS_TIMEOUT: Duration = Duration::from_secs(2);

/// The script that stands in for the container `$1`: it prints the container's output, and exits
/// with its exit code. The output begins now, or with the container's start if `$2` is `restarted`.
const FOLLOW_CONTAINER: &str = r#"
from=--tail=0
[ "$2" != restarted ] || from=--since=$(docker inspect --format '{{.State.StartedAt}}' "$1")
docker logs --follow "$from" "$1"
exit "$(docker wait "$1")"
"#;

/// What runs as an instance.
pub(crate) enum Program {
    Command {
        words: Vec<OsString>,
        environment: Environment,
    },
    Container(Arc<ClientContainer>),
}

pub(crate) struct Instance {
    number: usize,
    program: Program,
    /// The command, or the script that follows the container. `None` before the start, and while
    /// the instance is killed.
    processes: Mutex<Option<Arc<ProcessTree>>>,
    events: mpsc::Sender<ServiceEvent>,
}

impl Instance {
    pub(super) fn new(number: usize, program: Program, events: mpsc::Sender<ServiceEvent>) -> Self {
        Self {
            number,
            program,
            processes: Mutex::default(),
            events,
        }
    }

    /// Returns the instance's name in reports.
    pub(super) fn name(&self) -> String {
        match &self.program {
            Program::Command { .. } => format!("instance {}", self.number),
            Program::Container(container) => container.name().to_owned(),
        }
    }

    /// Returns the program of the instance's command, or `None` for a container.
    pub(super) fn program_name(&self) -> Option<String> {
        match &self.program {
            Program::Command { words, .. } => Some(words.first()?.to_string_lossy().into_owned()),
            Program::Container(_) => None,
        }
    }

    /// Whether the instance is a container with this address.
    pub(super) fn has_address(&self, address: IpAddr) -> bool {
        self.container().is_some_and(|own| own.has_address(address))
    }

    pub(crate) fn container(&self) -> Option<&Arc<ClientContainer>> {
        match &self.program {
            Program::Command { .. } => None,
            Program::Container(container) => Some(container),
        }
    }

    /// Starts the command, or starts to follow the container.
    pub(super) async fn start(&self) -> Result<(), Failure> {
        self.launch("running").await
    }

    /// Starts the instance's processes. `state` is the second argument of [`FOLLOW_CONTAINER`].
    async fn launch(&self, state: &str) -> Result<(), Failure> {
        let (words, environment) = match &self.program {
            Program::Command { words, environment } => (words.clone(), environment.clone()),
            Program::Container(container) => {
                let words = ["sh", "-c", FOLLOW_CONTAINER, "sh", container.name(), state];
                (words.map(OsString::from).into(), Environment::default())
            }
        };
        let source = Source::Instance(self.number);
        let tree = ProcessTree::start(&words, &environment, source, self.events.clone()).await?;
        *self.processes() = Some(Arc::new(tree));
        Ok(())
    }

    /// Returns the exit status, if the instance has exited by itself.
    pub(super) fn exit_status(&self) -> Option<ExitStatus> {
        self.processes().as_ref()?.exit_status()
    }

    pub(crate) async fn apply(&self, fault: ClientFault) -> Result<(), String> {
        match (self.container(), fault) {
            (None, ClientFault::Pause) => self.request(Request::Pause).await,
            (Some(container), ClientFault::Pause) => {
                run_docker(container, move |own| own.apply(fault)).await?;
            }
            (container, ClientFault::Kill) => {
                // Taking the processes hides their exit from `exit_status`.
                let Some(tree) = self.processes().take() else {
                    return Ok(());
                };
                if let Some(container) = container {
                    run_docker(container, move |own| own.apply(fault)).await?;
                }
                tree.kill().await;
            }
        }
        Ok(())
    }

    pub(crate) async fn heal(&self, fault: ClientFault) -> Result<(), String> {
        if let Some(container) = self.container() {
            run_docker(container, move |own| own.heal(fault)).await?;
        }
        match fault {
            ClientFault::Pause => self.request(Request::Resume).await,
            ClientFault::Kill => self
                .launch("restarted")
                .await
                .map_err(|error| error.to_string())?,
        }
        Ok(())
    }

    /// Ends the command with SIGTERM, and kills what is left of its process tree. A container keeps
    /// running.
    ///
    /// # Errors
    ///
    /// A phrase about the instance, if SIGTERM made it fail or did not end it.
    pub(super) async fn stop(&self) -> Result<(), String> {
        let Some(tree) = self.processes().take() else {
            return Ok(());
        };
        if self.container().is_some() {
            tree.kill().await;
            return Ok(());
        }
        let earlier_status = tree.exit_status();
        tree.request(Request::Terminate).await;
        let status = tree.wait_for_exit(EXIT_TIMEOUT).await;
        tree.wait_for_descendants(DESCENDANTS_TIMEOUT).await;
        tree.kill().await;
        let terminated = Exit::by_signal(Signal::TERM);
        match status {
            None => Err(format!("did not exit within {EXIT_TIMEOUT:?} of SIGTERM")),
            // The runner has reported an earlier exit.
            Some(_) if earlier_status.is_some() => Ok(()),
            Some(status) if status.success() || Exit::of_command(status) == terminated => Ok(()),
            Some(status) => Err(describe_exit(status)),
        }
    }

    async fn request(&self, request: Request) {
        let tree = self.processes().clone();
        if let Some(tree) = tree {
            tree.request(request).await;
        }
    }

    fn processes(&self) -> MutexGuard<'_, Option<Arc<ProcessTree>>> {
        self.processes
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

/// Calls Docker for a container, on a blocking thread.
pub(crate) async fn run_docker(
    container: &Arc<ClientContainer>,
    call: impl FnOnce(&ClientContainer) -> Result<(), ClusterError> + Send + 'static,
) -> Result<(), String> {
    let container = Arc::clone(container);
    let done = tokio::task::spawn_blocking(move || call(&container)).await;
    done.map_err(|panic| panic.to_string())?
        .map_err(|error| error.to_string())
}
