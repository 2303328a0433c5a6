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
mod tests {
    use std::cell::Cell;

    use futures::future::join_all;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn concurrency_is_limited_but_slow_commands_stop_counting_toward_the_limit() {
        for (takes, most) in [
            (SLOW_AFTER / 2, COMMANDS_MAX),
            (SLOW_AFTER * 9, 9 * COMMANDS_MAX),
        ] {
            let pace = ConcurrencyLimiter::default();
            let running = Cell::new(0);
            let seen = Cell::new(0);
            let command = async || {
                running.set(running.get() + 1);
                seen.set(running.get().max(seen.get()));
                tokio::time::sleep(takes).await;
                running.set(running.get() - 1);
            };
            join_all((0..20 * COMMANDS_MAX).map(|_| pace.run_with_permit(command()))).await;
            assert_eq!(seen.get(), most, "{takes:?}");
        }
    }
}
