//! Files that are read again for every connection, without blocking a task.

use std::thread;
use std::time::Duration;

use tokio::sync::{Mutex, oneshot};

use crate::error::{NodeFailure, SettingsError};

/// Reads a file in a thread that ends with the read, one read at a time. A file system that hangs blocks one
/// thread only, however many connection attempts need the file.
pub(super) struct Reread<T> {
    read: Box<dyn Fn() -> FileRead<T> + Send + Sync>,
    running: Mutex<Option<FileRead<T>>>,
    /// For errors: the name of the setting, and the path as given.
    name: (&'static str, String),
    limit: Duration,
}

type FileRead<T> = oneshot::Receiver<Result<T, SettingsError>>;

impl<T: Send + 'static> Reread<T> {
    pub(super) fn new(
        (setting, path): (&'static str, &str),
        limit: Duration,
        read: impl Fn() -> Result<T, SettingsError> + Clone + Send + Sync + 'static,
    ) -> Self {
        let read = Box::new(move || start(read.clone()));
        Self {
            read,
            running: Mutex::default(),
            name: (setting, path.to_owned()),
            limit,
        }
    }

    /// Reads the file now.
    ///
    /// # Errors
    ///
    /// What is wrong with the file, or that the file could not be read within the limit.
    pub(super) async fn read(&self) -> Result<T, NodeFailure> {
        tokio::time::timeout(self.limit, self.read_once())
            .await
            .unwrap_or_else(|_| Err(self.failure(format!("not read within {:?}", self.limit))))
    }

    async fn read_once(&self) -> Result<T, NodeFailure> {
        let mut running = self.running.lock().await;
        // A read that nobody awaited to its end and that has finished is outdated: read again.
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
            Ok(Err(mistake)) => Err(self.failure(mistake.to_string())),
            // The read panicked.
            Err(_) => Err(self.failure("reading ended early".to_owned())),
        }
    }

    fn failure(&self, problem: String) -> NodeFailure {
        let (setting, path) = self.name.clone();
        NodeFailure::File {
            setting,
            path,
            problem,
        }
    }
}

/// Begins to read. Where the operating system allows no further thread, for which tokio would panic, the file
/// is read here.
fn start<T: Send + 'static>(
    read: impl Fn() -> Result<T, SettingsError> + Clone + Send + 'static,
) -> FileRead<T> {
    let (tell, told) = oneshot::channel();
    let there = read.clone();
    // The answer may be outdated before it is there.
    let started = thread::Builder::new()
        .name("read-file".to_owned())
        .spawn(move || tell.send(there()).is_ok());
    if started.is_ok() {
        return told;
    }
    let (tell, told) = oneshot::channel();
    let _ = tell.send(read());
    told
}

#[cfg(test)]
mod tests;
