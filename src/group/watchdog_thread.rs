//! The watchdog thread: one thread for the whole process, with a tokio runtime of its own. It
//! starts with its first task, and ends after a minute without tasks.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::runtime::{Builder, Handle};
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::types::mute_thread;
use crate::types::sync::{Mutex, spawn_thread};

/// How long the thread outlives its last task. It is kept for reuse, because starting a thread
/// costs as much as acquiring and releasing a lock.
const IDLE_TIMEOUT: Duration = Duration::from_mins(1);

static INBOX: LazyLock<Mutex<Inbox>> = LazyLock::new(Mutex::default);

#[derive(Default)]
struct Inbox {
    /// The tasks that the thread has not spawned yet.
    tasks: Vec<BoxFuture<'static, ()>>,
    /// The id of the process in which the thread runs; `None` if the thread is not running. The id
    /// reveals a fork: the child does not inherit the thread, and must not renew its parent's
    /// locks.
    pid: Option<u32>,
    /// New for each thread. After a fork, the old one points into the stack of a thread that is gone.
    wake: Arc<Notify>,
    /// Whether the latest start of the thread has failed.
    has_start_failed: bool,
}

/// Runs a task on the watchdog thread, and starts the thread if necessary. If the thread cannot
/// start, for lack of threads or file descriptors, the task is dropped.
pub(super) fn spawn(task: BoxFuture<'static, ()>) {
    let mut inbox = INBOX.lock();
    let process = Some(std::process::id());
    if inbox.pid != process {
        // Any tasks were inherited through a fork.
        inbox.tasks.clear();
        inbox.wake = Arc::default();
        if let Err(error) = spawn_thread(run_thread) {
            if inbox.handle_failed_start() {
                tracing::warn!(%error, "no thread that renews locks while synchronous work blocks their runtime");
            }
            return;
        }
        inbox.pid = process;
    }
    inbox.tasks.push(task);
    inbox.wake.notify_one();
}

impl Inbox {
    /// Drops the tasks. Returns whether to log the failure, which is the first since the last start.
    fn handle_failed_start(&mut self) -> bool {
        self.pid = None;
        self.tasks.clear();
        !std::mem::replace(&mut self.has_start_failed, true)
    }
}

fn run_thread() {
    match Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => {
            INBOX.lock().has_start_failed = false;
            mute_thread();
            runtime.block_on(spawn_tasks_until_idle());
        }
        Err(error) => {
            if INBOX.lock().handle_failed_start() {
                tracing::warn!(%error, "locks are not renewed while synchronous work blocks their runtime");
            }
        }
    }
}

/// Spawns the tasks of the inbox, until the thread has been idle for long enough.
async fn spawn_tasks_until_idle() {
    let metrics = Handle::current().metrics();
    let wake = Arc::clone(&INBOX.lock().wake);
    loop {
        let tasks = std::mem::take(&mut INBOX.lock().tasks);
        for task in tasks {
            tokio::spawn(task);
        }
        if timeout(IDLE_TIMEOUT, wake.notified()).await.is_err() && metrics.num_alive_tasks() == 0 {
            let mut inbox = INBOX.lock();
            if inbox.tasks.is_empty() {
                inbox.pid = None;
                return;
            }
        }
    }
}
