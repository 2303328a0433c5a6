//! Simulation of locks that are not renewed: locks that are managed by their token alone, and locks
//! whose holder called `Guard::leave`, so that the keys stay until they expire.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::RESOURCES;
use super::workload::Session;

/// The share of runs with unrenewed locks.
pub(super) const UNRENEWED_SHARE: f64 = 0.15;
/// The longest pause between two unrenewed locks of one process.
const PAUSE_MAX_MS: u64 = 3000;
/// How long a key may outlive its promised duration, because of clock drift and reply latency.
const EXPIRY_MARGIN: Duration = Duration::from_secs(5);

/// Acquires unrenewed locks until the fault phase ends, and then waits until all have expired.
pub(super) async fn run_workload(session: &Session<'_>, seed: u64) {
    let process = session.process;
    let number = (process.client << 16 | process.number) as u64;
    let mut random = StdRng::seed_from_u64(seed ^ number);
    while session.is_in_fault_phase() {
        let pause = Duration::from_millis(random.random_range(0..PAUSE_MAX_MS));
        tokio::time::sleep(pause).await;
        let name = RESOURCES[random.random_range(0..RESOURCES.len())];
        let longest = session.max_ttl * 9 / 10;
        let lasts = random.random_range(session.world.lease_lengths.shortest_ttl..=longest);
        let lasts = Duration::from_millis(lasts);
        if random.random_bool(0.5) {
            acquire_token_lock(session, name, lasts, &mut random).await;
        } else {
            acquire_and_leave(session, name, lasts).await;
        }
    }
    let time = session.world.network.time();
    let over = session.world.oracle.last_unrenewed_expiry() + EXPIRY_MARGIN;
    tokio::time::sleep_until(time.to_instant(over)).await;
}

async fn acquire_token_lock(
    session: &Session<'_>,
    name: &str,
    lasts: Duration,
    random: &mut StdRng,
) {
    let oracle = &session.world.oracle;
    let lock = session.redlock.token_lock(name).unwrap();
    let taken = match lock.take(&session.process.owner_label(), lasts).await {
        Ok(taking) => taking.token,
        Err(error) => return oracle.log(&format!("no {name} by token: {error}")),
    };
    oracle.track_unrenewed_lock(name, &taken, lasts);
    if random.random_bool(0.4) {
        tokio::time::sleep(lasts.mul_f64(random.random_range(0.0..1.0))).await;
        oracle.untrack_unrenewed_lock(&taken);
        let released = lock.release(&taken).await;
        oracle.log(&format!("{taken} is released: {released:?}"));
    }
}

async fn acquire_and_leave(session: &Session<'_>, name: &str, lasts: Duration) {
    let oracle = &session.world.oracle;
    let time = session.world.network.time();
    let guard = match session.redlock.mutex(name).unwrap().try_lock().await {
        Ok(guard) => guard,
        Err(error) => return oracle.log(&format!("no {name} to leave: {error}")),
    };
    let acquired = time.now();
    let token = guard.token().to_owned();
    oracle.tolerate_leftover_key(token.clone());
    match guard.leave(lasts).await {
        Ok(()) => {
            oracle.track_unrenewed_lock(
                name,
                &token,
                (acquired + lasts).saturating_sub(time.now()),
            );
        }
        Err(error) => oracle.log(&format!("{token} is not left: {error}")),
    }
}
