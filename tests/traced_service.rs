//! A service with many traced functions above its lock. The compiler lays out every `async fn` that
//! a crate awaits, including ours, and each level counts towards that crate's recursion limit.
//!
//! This is a program of its own, because the compiler does not count a future that it has laid out
//! for another test.

use redlock_quorum::testing::InProcessCluster;
use redlock_quorum::{Error, Redlock};
use tracing::{Instrument as _, info_span};

#[tokio::test(start_paused = true)]
async fn a_spawned_task_with_six_traced_functions_compiles() {
    let redlock = InProcessCluster::new().connect().await;
    let task = tokio::spawn(async move { first(&redlock).await });
    assert_eq!(task.await.unwrap(), Ok(true));
}

/// Defines functions that nest their futures as `#[tracing::instrument]` does.
macro_rules! traced {
    ($($name:ident($redlock:ident) => $call:expr;)+) => {$(
        async fn $name($redlock: &Redlock) -> Result<bool, Error> {
            let body = async move { $call.await };
            body.instrument(info_span!(stringify!($name))).await
        }
    )+};
}

traced! {
    first(redlock) => second(redlock);
    second(redlock) => third(redlock);
    third(redlock) => fourth(redlock);
    fourth(redlock) => fifth(redlock);
    fifth(redlock) => sixth(redlock);
    sixth(redlock) => redlock.mutex("job")?.run_flat(async |guard| Ok(guard.is_valid()));
}
