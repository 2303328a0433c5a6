//! Reloading of password and TLS files for every connection, without blocking a task.

use std::thread;
use std::time::Duration;

use tokio::sync::{Mutex, oneshot};

use crate::error::{NodeFailure, SettingsError};

/// Reads a file on a short-lived thread, one read at a time. A hung file system therefore blocks
/// only one thread, however many connection attempts need the file.
pub(super) struct FileReloader<T> {
    read: Box<dyn Fn() -> PendingFileRead<T> + Send + Sync>,
    running: Mutex<Option<PendingFileRead<T>>>,
    /// The name of the setting and the path as configured, for error messages.
    name: (&'static str, String),
    limit: Duration,
}

type PendingFileRead<T> = oneshot::Receiver<Result<T, SettingsError>>;

impl<T: Send + 'static> FileReloader<T> {
    pub(super) fn new(
        (setting, path): (&'static str, &str),
        limit: Duration,
        read: impl Fn() -> Result<T, SettingsError> + Clone + Send + Sync + 'static,
    ) -> Self {
        let read = Box::new(move || spawn_read(read.clone()));
        Self {
            read,
            running: Mutex::default(),
            name: (setting, path.to_owned()),
            limit,
        }
    }

    /// Reads the file's current content.
    ///
    /// # Errors
    ///
    /// The file is unreadable or invalid, or the read has timed out.
    pub(super) async fn read(&self) -> Result<T, NodeFailure> {
        tokio::time::timeout(self.limit, self.read_once())
            .await
            .unwrap_or_else(|_| Err(self.file_failure(format!("not read within {:?}", self.limit))))
    }

    async fn read_once(&self) -> Result<T, NodeFailure> {
        let mut running = self.running.lock().await;
        // An earlier caller may have abandoned a read. If that read is still running, wait for it.
        // If it has finished, its result is stale, so read again.
        let reading = match running.take() {
            Some(reading) if reading.is_empty() => reading,
            Some(_) | None => (self.read)(),
        };
        let read = running.insert(reading).await;
        *running = None;
        match read {
            Ok(Ok(value)) => Ok(value),
            Ok(Err(SettingsError::File {
                setting,
                path,
                problem,
            })) => Err(NodeFailure::File {
                setting,
                path,
                problem,
            }),
            Ok(Err(mistake)) => Err(self.file_failure(mistake.to_string())),
            // The read panicked.
            Err(_) => Err(self.file_failure("reading ended early".to_owned())),
        }
    }

    fn file_failure(&self, problem: String) -> NodeFailure {
        let (setting, path) = self.name.clone();
        NodeFailure::File {
            setting,
            path,
            problem,
        }
    }
}

/// Starts a read on a new thread, or reads on the current thread if the operating system refuses a
/// new one. tokio's `spawn_blocking` is not used, because it would panic in that case.
fn spawn_read<T: Send + 'static>(
    read: impl Fn() -> Result<T, SettingsError> + Clone + Send + 'static,
) -> PendingFileRead<T> {
    let (sender, receiver) = oneshot::channel();
    let there = read.clone();
    // A failed send is ignored: the receiver may be gone before the read finishes.
    let started = thread::Builder::new()
        .name("read-file".to_owned())
        .spawn(move || sender.send(there()).is_ok());
    if started.is_ok() {
        return receiver;
    }
    let (sender, receiver) = oneshot::channel();
    let _ = sender.send(read());
    receiver
}

#[cfg(test)]
mod tests;
