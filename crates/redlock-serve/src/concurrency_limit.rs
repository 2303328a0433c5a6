//! A server-wide limit on concurrent commands. If thousands of commands started at once, each would
//! take so long that healthy nodes would appear unresponsive.

use std::pin::pin;
use std::time::Duration;

use tokio::sync::Semaphore;

/// The maximum number of concurrent commands, over all connections.
const COMMANDS_MAX: usize = 64;

/// Time after which a running command gives up its permit. A command this slow is waiting for its
/// nodes, not for this machine, so the next command may start.
const SLOW_AFTER: Duration = Duration::from_millis(50);

/// Limits the number of concurrent commands, and admits waiting commands in FIFO order.
#[derive(Debug)]
pub(crate) struct ConcurrencyLimiter(Semaphore);

impl Default for ConcurrencyLimiter {
    fn default() -> Self {
        Self(Semaphore::new(COMMANDS_MAX))
    }
}

impl ConcurrencyLimiter {
    pub(crate) async fn run_with_permit<T>(&self, command: impl Future<Output = T>) -> T {
        let permit = self.0.acquire().await;
        let mut command = pin!(command);
        if let Ok(answer) = tokio::time::timeout(SLOW_AFTER, &mut command).await {
            return answer;
        }
        drop(permit);
        command.await
    }
}

#[cfg(test)]
mod tests;
