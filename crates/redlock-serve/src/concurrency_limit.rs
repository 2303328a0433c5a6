//! Few commands run at a time. If thousands began at once, each would take so long that its nodes seem to be
//! silent, although they are not.

use std::pin::pin;
use std::time::Duration;

use tokio::sync::Semaphore;

/// How many commands run at a time, for all connections together.
const COMMANDS_MAX: usize = 64;

/// A command that takes longer waits for its nodes, and not for this machine. Then the next one may begin.
const SLOW_AFTER: Duration = Duration::from_millis(50);

/// Lets the commands of all connections begin in their order.
#[derive(Debug)]
pub(crate) struct Pace(Semaphore);

impl Default for Pace {
    fn default() -> Self {
        Self(Semaphore::new(COMMANDS_MAX))
    }
}

impl Pace {
    pub(crate) async fn run<T>(&self, command: impl Future<Output = T>) -> T {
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
