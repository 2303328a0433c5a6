//! Simulation of locks that are not renewed: locks that are managed by their token alone, and locks
//! whose guard has left the keys to expire.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::RESOURCES;
use super::workload::Session;

/// The share of runs with unrenewed locks.
pub(super) const SHARE: f64 = 0.15;
/// The longest pause between two unrenewed locks of one process.
const PAUSE: u64 = 3000;
/// How long a key may outlive its promised duration, because of clock drift and reply latency.
const KEY_LASTS_ON: Duration = Duration::from_secs(5);

/// Acquires unrenewed locks until the fault phase ends, and then waits until all have expired.
pub(super) async fn work(session: &Session<'_>, seed: u64) {
    let process = session.process;
    let number = (process.client << 16 | process.number) as u64;
    let mut random = StdRng::seed_from_u64(seed ^ number);
    while session.goes_on() {
        let pause = Duration::from_millis(random.random_range(0..PAUSE));
        tokio::time::sleep(pause).await;
        let name = RESOURCES[random.random_range(0..RESOURCES.len())];
        let longest = session.max_ttl * 9 / 10;
        let lasts = random.random_range(session.world.scale.shortest_ttl..=longest);
        let lasts = Duration::from_millis(lasts);
        if random.random_bool(0.5) {
            take(session, name, lasts, &mut random).await;
        } else {
            leave(session, name, lasts).await;
        }
    }
    let time = session.world.internet.time();
    let over = session.world.oracle.left_until() + KEY_LASTS_ON;
    tokio::time::sleep_until(time.at(over)).await;
}

async fn take(session: &Session<'_>, name: &str, lasts: Duration, random: &mut StdRng) {
    let oracle = &session.world.oracle;
    let lock = session.redlock.token_lock(name).unwrap();
    let taken = match lock.take(&session.process.owner(), lasts).await {
        Ok(taking) => taking.token,
        Err(error) => return oracle.note(&format!("no {name} by token: {error}")),
    };
    oracle.handle_left(name, &taken, lasts);
    if random.random_bool(0.4) {
        tokio::time::sleep(lasts.mul_f64(random.random_range(0.0..1.0))).await;
        oracle.handle_left_over(&taken);
        let released = lock.release(&taken).await;
        oracle.note(&format!("{taken} is released: {released:?}"));
    }
}

async fn leave(session: &Session<'_>, name: &str, lasts: Duration) {
    let oracle = &session.world.oracle;
    let time = session.world.internet.time();
    let guard = match session.redlock.mutex(name).unwrap().try_lock().await {
        Ok(guard) => guard,
        Err(error) => return oracle.note(&format!("no {name} to leave: {error}")),
    };
    let acquired = time.now();
    let token = guard.token().to_owned();
    oracle.excuse(token.clone());
    match guard.leave(lasts).await {
        Ok(()) => oracle.handle_left(name, &token, (acquired + lasts).saturating_sub(time.now())),
        Err(error) => oracle.note(&format!("{token} is not left: {error}")),
    }
}
