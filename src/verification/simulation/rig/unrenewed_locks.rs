//! Simulation of locks that are not renewed: locks that are managed by their token alone, and locks
//! whose holder called `Guard::leave`, so that the keys stay until they expire.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::workload::Session;
use crate::types::LockValue;
use crate::verification::simulation::RESOURCES;

/// The share of runs with unrenewed locks.
pub(crate) const UNRENEWED_SHARE: f64 = 0.15;
/// The longest pause between two unrenewed locks of one process.
const PAUSE_MAX_MS: u64 = 1500;
/// The maximum number of calls that follow the acquisition of a token lock.
const CALLS_MAX: usize = 6;
/// The share of those calls that come around the lock's expiry. The others follow each other closely,
/// so that they meet the restores of earlier calls.
const LATE_CALL_SHARE: f64 = 0.25;
/// How long a key may outlive its promised duration, because of clock drift and reply latency.
const EXPIRY_MARGIN: Duration = Duration::from_secs(5);

/// Acquires unrenewed locks until the fault phase ends, and then waits until all have expired.
pub(crate) async fn run_workload(session: &Session<'_>, seed: u64) {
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
        match (
            random.random_range(0..5),
            session.world.oracle.latest_token_lock(),
        ) {
            (0 | 1, _) => acquire_and_leave(session, name, lasts).await,
            // The lock is usually another client's.
            (2, Some((name, token))) => call(session, &name, &token, lasts, &mut random).await,
            _ => acquire_token_lock(session, name, lasts, &mut random).await,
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
    // The value is unique, so that the oracle knows which lock a call by value means.
    let value = format!(
        "{}:{}",
        session.process.owner_label(),
        random.random::<u32>()
    );
    let taken = match lock.take(&value, lasts).await {
        Ok(taking) => taking.token,
        Err(error) => return oracle.log(&format!("no {name} by token: {error}")),
    };
    oracle.track_unrenewed_lock(name, &taken, lasts);
    for _ in 0..random.random_range(0..=CALLS_MAX) {
        let is_late = random.random_bool(LATE_CALL_SHARE);
        let pause = random.random_range(if is_late { 0.7..1.5 } else { 0.0..0.1 });
        tokio::time::sleep(lasts.mul_f64(pause)).await;
        call(session, name, &taken, lasts, random).await;
        if is_late && !session.is_in_fault_phase() {
            break;
        }
    }
}

/// Extends, shortens or releases a token lock, by its token or by its value.
async fn call(
    session: &Session<'_>,
    name: &str,
    token: &str,
    lasts: Duration,
    random: &mut StdRng,
) {
    let oracle = &session.world.oracle;
    let lock = session.redlock.token_lock(name).unwrap();
    let stored = LockValue::new(token.as_bytes());
    let value = stored.custom_value().unwrap();
    let (action, result) = match random.random_range(0..7) {
        0 | 1 => ("extended", lock.extend(token, lasts).await),
        2 | 3 => (
            "extended by value",
            lock.extend_of_value(value, lasts).await,
        ),
        4 => {
            oracle.end_unrenewed_lock(token, lasts / 10);
            ("shortened", lock.shorten(token, lasts / 10).await)
        }
        draw => {
            oracle.end_unrenewed_lock(token, Duration::ZERO);
            let released = match draw {
                5 => lock.release(token).await,
                _ => lock.release_of_value(value).await,
            };
            return oracle.log(&format!("{token} is released: {released:?}"));
        }
    };
    oracle.log(&format!("{token} is {action}: {result:?}"));
    oracle.with_outcome(|outcome| outcome.add_to_counter(format!("token locks {action}"), 1));
    if result.is_ok() {
        oracle.allow_restores(token, nodes_beyond_quorum(session));
        oracle.track_unrenewed_lock(name, token, lasts);
    }
}

fn nodes_beyond_quorum(session: &Session<'_>) -> usize {
    session.redlock.nodes().len() - session.redlock.quorum()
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
            oracle.allow_restores(&token, nodes_beyond_quorum(session));
            oracle.track_unrenewed_lock(
                name,
                &token,
                (acquired + lasts).saturating_sub(time.now()),
            );
        }
        Err(error) => oracle.log(&format!("{token} is not left: {error}")),
    }
}
