//! Stalled waiters, which stand between a live waiter and a free lock although all nodes are
//! healthy: queue entries of dead clients, and lock futures that are kept but not polled.

use std::pin::{Pin, pin};
use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::StdRng;
use tokio::time::{sleep, timeout};

use super::network::{SimServer, SimulatedNetwork};
use crate::verification::simulation::oracles::liveness::{FREE_TIME_MAX, POLL_LATENCY_MAX};

/// For each kind of stalled waiter (`Obstacle`), the share of runs that add it after the calm
/// phase.
const OBSTACLE_SHARE: f64 = 0.2;
/// How many dead entries a crash-looping waiter leaves in a wait queue per round. The number is
/// drawn from this list. Some values exceed 100, the most that one script call removes.
const DEAD_ENTRIES: [usize; 4] = [1, 10, 150, 400];
/// The number of rounds in which a crash loop leaves entries, and the maximum pause before each
/// round, in milliseconds.
const CRASH_ROUNDS: usize = 3;
const CRASH_PAUSE: u64 = 40;
/// The maximum number of lock futures that are not polled.
const UNPOLLED_MAX: u32 = 3;
/// The maximum time for which a future is polled before polling stops.
const POLL_TIME_MAX_MS: u64 = 60;
/// The longest delay that one stalled head (a first local waiter that is no longer polled) causes.
/// It is the sum of the head's longest sleep, a node timeout until the stall is detected, and
/// another node timeout in which the nodes wait for a notified client.
const STALLED_HEAD_DELAY_MAX: Duration = Duration::from_millis(1500);

#[derive(Clone, Copy, Debug)]
pub(crate) enum Obstacle {
    /// A waiter is killed and restarted repeatedly.
    CrashLoop,
    /// A process keeps this many lock futures without polling them.
    Unpolled(u32),
}

impl Obstacle {
    pub(crate) fn draw(random: &mut StdRng) -> Option<Self> {
        let unpolled = Self::Unpolled(random.random_range(1..=UNPOLLED_MAX));
        let obstacle = [Self::CrashLoop, unpolled][random.random_range(0..2)];
        random.random_bool(OBSTACLE_SHARE * 2.0).then_some(obstacle)
    }

    /// Returns how long a lock may stay free while it has a live waiter. Each unpolled future adds
    /// `ttl`, because it may stop in the middle of an attempt and keep its keys until they expire.
    pub(crate) fn free_time_limit(self, ttl: Duration) -> Duration {
        match self {
            Self::CrashLoop => POLL_LATENCY_MAX,
            Self::Unpolled(futures) => FREE_TIME_MAX + (STALLED_HEAD_DELAY_MAX + ttl) * futures,
        }
    }
}

/// Appends entries to all queues, like those that a waiter in a crash loop leaves. No client is
/// subscribed to their channels. Returns the number of entries added.
pub(crate) async fn simulate_crash_loop(network: &SimulatedNetwork, random: &mut StdRng) -> u64 {
    let mut left = 0;
    for _ in 0..CRASH_ROUNDS {
        sleep(Duration::from_millis(random.random_range(0..CRASH_PAUSE))).await;
        let entries = DEAD_ENTRIES[random.random_range(0..DEAD_ENTRIES.len())];
        for server in network.servers() {
            let mut queues = server.keys();
            queues.retain(|key| key.starts_with("redlock-quorum:queue:"));
            for queue in queues {
                append_dead_queue_entries(server, &queue, left..left + entries);
                left += entries;
            }
        }
    }
    left as u64
}

pub(crate) fn append_dead_queue_entries(
    server: &SimServer,
    queue: &str,
    clients: std::ops::Range<usize>,
) {
    let now = server.wall_time();
    let mut words = vec!["ZADD".to_owned(), queue.to_owned()];
    for client in clients {
        words.push(now.0.to_string());
        words.push(format!("redlock-quorum:wake:{client:032x}:crashed"));
    }
    let mut request = format!("*{}\r\n", words.len());
    for word in words {
        request += &format!("${}\r\n{word}\r\n", word.len());
    }
    server.with(|server| {
        if let Some(connection) = server.connect(now) {
            server.receive(connection, request.as_bytes(), now);
            server.disconnect(connection);
        }
    });
}

/// Polls a future for a short random time. Returns its output if it completes in that time.
pub(crate) async fn poll_briefly<T>(
    future: Pin<&mut impl Future<Output = T>>,
    random: &mut StdRng,
) -> Option<T> {
    let polled = Duration::from_millis(random.random_range(0..POLL_TIME_MAX_MS));
    timeout(polled, future).await.ok()
}

/// Awaits a future, but stops polling it for the time `gap` soon after it has started.
pub(crate) async fn await_with_polling_gap<T>(
    future: impl Future<Output = T>,
    gap: Duration,
    random: &mut StdRng,
) -> T {
    let mut future = pin!(future);
    if let Some(output) = poll_briefly(future.as_mut(), random).await {
        return output;
    }
    sleep(gap).await;
    future.await
}
