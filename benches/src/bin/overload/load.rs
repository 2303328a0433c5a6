//! The load generators.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::join_all;
use redlock_bench::sides::Locker;
use redlock_bench::spawn_at_rate;
use tokio::time::Instant;

/// A request that has ended. Its times count from the start of the load.
pub(crate) struct Request {
    pub(crate) began: Duration,
    pub(crate) ended: Duration,
    /// Whether the lock was acquired and released.
    pub(crate) is_served: bool,
}

pub(crate) fn unique_name() -> String {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    format!("bench:{:09}", NEXT.fetch_add(1, Ordering::Relaxed))
}

/// Starts `rate` cycles per second for the time `lasts`, each with a name of its own. Returns the
/// requests that have ended in that time.
pub(crate) async fn offer(locker: &Locker, rate: f64, lasts: Duration) -> Vec<Request> {
    let start = Instant::now();
    let cycles = spawn_at_rate(rate, lasts, |_, began| {
        let locker = locker.clone();
        async move {
            let is_served = locker.cycle(&unique_name()).await.is_ok();
            Request {
                began,
                ended: start.elapsed(),
                is_served,
            }
        }
    });
    let mut cycles = cycles.await;
    let ended = std::iter::from_fn(|| cycles.try_join_next());
    ended.filter_map(Result::ok).collect()
}

/// Returns the rate at which requests were served within these seconds.
pub(crate) fn per_second(requests: &[Request], seconds: Range<u32>) -> f64 {
    let is_counted = |request: &&Request| {
        request.is_served && seconds.contains(&(request.ended.as_secs() as u32))
    };
    requests.iter().filter(is_counted).count() as f64 / seconds.len() as f64
}

/// Returns the cycles per second of `tasks` tasks that run one cycle after another.
pub(crate) async fn closed_loop_rate(locker: &Locker, tasks: usize, lasts: Duration) -> f64 {
    let start = Instant::now();
    let served = join_all((0..tasks).map(async |_| {
        let mut served = 0_u32;
        while start.elapsed() < lasts {
            served += u32::from(locker.cycle(&unique_name()).await.is_ok());
        }
        served
    }));
    let served: u32 = served.await.into_iter().sum();
    f64::from(served) / start.elapsed().as_secs_f64()
}
