//! The load generators.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::join_all;
use redlock_bench::sides::Locker;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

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

/// Starts `rate` cycles per second for the time `lasts`, with the `lockers` in turn. Each cycle
/// locks `name`, or else a name of its own. Returns the requests that have ended in that time.
pub(crate) async fn offer(
    lockers: &[Locker],
    name: Option<&str>,
    rate: f64,
    lasts: Duration,
) -> Vec<Request> {
    let start = Instant::now();
    let arrivals = (0_u32..).map(|number| Duration::from_secs_f64(f64::from(number) / rate));
    let arrivals = arrivals.take_while(|began| *began < lasts);
    let mut cycles = JoinSet::new();
    for (began, locker) in arrivals.zip(lockers.iter().cycle()) {
        sleep_until(start + began).await;
        let locker = locker.clone();
        let name = name.map_or_else(unique_name, str::to_owned);
        cycles.spawn(async move {
            let is_served = locker.cycle(&name).await.is_ok();
            Request {
                began,
                ended: start.elapsed(),
                is_served,
            }
        });
    }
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
