//! Reloading of password and TLS files for every connection, without blocking a task.

use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use futures::FutureExt as _;
use futures::channel::oneshot;
use futures::future::Shared;

use crate::error::{NodeFailure, SettingsError};

/// Reads a file on a short-lived thread, one read at a time. A hung file system therefore blocks
/// only one thread, however many connection attempts need the file.
pub(super) struct FileReloader<T> {
    read: Box<dyn Fn() -> PendingFileRead<T> + Send + Sync>,
    /// The latest read. Callers share it instead of taking turns, because a caller whose runtime is
    /// blocked would otherwise keep the watchdog from logging in.
    latest: Mutex<Option<Shared<PendingFileRead<T>>>>,
    /// The name of the setting and the path as configured, for error messages.
    name: (&'static str, String),
    limit: Duration,
}

type PendingFileRead<T> = oneshot::Receiver<Result<T, SettingsError>>;

impl<T: Clone + Send + 'static> FileReloader<T> {
    pub(super) fn new(
        (setting, path): (&'static str, &str),
        limit: Duration,
        read: impl Fn() -> Result<T, SettingsError> + Clone + Send + Sync + 'static,
    ) -> Self {
        let read = Box::new(move || spawn_read(read.clone()));
        Self {
            read,
            latest: Mutex::default(),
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

    /// Returns the read that is still running, or else a new one: a finished read is stale.
    fn join_or_start_read(&self) -> Shared<PendingFileRead<T>> {
        let mut latest = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        latest.take_if(|read| read.clone().now_or_never().is_some());
        latest.get_or_insert_with(|| (self.read)().shared()).clone()
    }

    async fn read_once(&self) -> Result<T, NodeFailure> {
        match self.join_or_start_read().await {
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
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::sync::{Arc, mpsc};

    use super::*;

    const LIMIT: Duration = Duration::from_millis(20);

    #[tokio::test]
    async fn a_hung_file_read_blocks_one_thread_and_is_reported() {
        let started = Arc::new(AtomicUsize::new(0));
        let (go_on, gone_on) = mpsc::channel::<usize>();
        let gone_on = Arc::new(std::sync::Mutex::new(gone_on));
        let counted = Arc::clone(&started);
        let reread = FileReloader::new(("password_file", "/slow"), LIMIT, move || {
            counted.fetch_add(1, Ordering::SeqCst);
            Ok(gone_on.lock().unwrap().recv().unwrap())
        });
        for _ in 0..5 {
            let failure = reread.read().await.unwrap_err();
            assert_eq!(
                failure.to_string(),
                "password_file: cannot read /slow: not read within 20ms"
            );
        }
        // The thread may start late on a busy machine.
        while started.load(Ordering::SeqCst) == 0 {
            tokio::task::yield_now().await;
        }
        assert_eq!(started.load(Ordering::SeqCst), 1);
        go_on.send(1).unwrap();
        go_on.send(2).unwrap();
        // The first read may have finished by now; its result is then outdated and not used.
        let reread = FileReloader {
            limit: Duration::from_secs(10),
            ..reread
        };
        assert!(reread.read().await.is_ok());
        assert!(started.load(Ordering::SeqCst) <= 2);
    }

    /// A runtime blocks while its connection reads the file. The watchdog's connection reads it too.
    #[tokio::test]
    async fn a_reader_that_is_not_polled_delays_no_other_reader() {
        let (go_on, gone_on) = mpsc::channel::<()>();
        let gone_on = Arc::new(std::sync::Mutex::new(gone_on));
        let limit = Duration::from_secs(10);
        let file = FileReloader::new(("password_file", "/file"), limit, move || {
            Ok(gone_on.lock().unwrap().recv().is_err())
        });
        let mut blocked = std::pin::pin!(file.read());
        assert!(futures::poll!(&mut blocked).is_pending());
        drop(go_on);
        assert_eq!(file.read().await, Ok(true));
    }
}
