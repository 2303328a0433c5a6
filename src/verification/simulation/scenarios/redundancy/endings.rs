//! Races between a restore and the end of its lock. Each lock lacks its key on the last node, which
//! is the slowest to reply.

use std::assert_matches;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::sleep;

use super::{FAR_DELAY, HOUR, SECOND, Site, check_all_layouts};
use crate::{ExtendError, Guard, Released};

/// The times from the call that causes a restore to the call that ends the lock, in milliseconds.
/// They lie before and after each denial and retry.
const DELAYS: [u64; 8] = [0, 4, 12, 30, 60, 90, 150, 280];
const VALUE: &str = "holder";

/// The call after which the last node gets a restore.
#[derive(Clone, Copy, Debug)]
enum Cause {
    Acquisition,
    GuardExtension,
    Leave,
    TokenExtension,
    ValueExtension,
}

#[derive(Clone, Copy, Debug)]
enum Ending {
    Release,
    ReleaseOfValue,
    Shorten,
    Break,
}

const RACES: [(Cause, Ending); 12] = [
    (Cause::Acquisition, Ending::Release),
    (Cause::Acquisition, Ending::Break),
    (Cause::GuardExtension, Ending::Release),
    (Cause::GuardExtension, Ending::Break),
    (Cause::Leave, Ending::Break),
    (Cause::TokenExtension, Ending::Release),
    (Cause::TokenExtension, Ending::ReleaseOfValue),
    (Cause::TokenExtension, Ending::Shorten),
    (Cause::TokenExtension, Ending::Break),
    (Cause::ValueExtension, Ending::Release),
    (Cause::ValueExtension, Ending::ReleaseOfValue),
    (Cause::ValueExtension, Ending::Shorten),
];

#[test]
fn no_key_outlasts_the_end_of_its_lock_by_the_same_client() {
    check_all_layouts(async |site| {
        let mut faults = Vec::new();
        for (cause, ending) in RACES {
            let races = DELAYS.map(|delay| race(site, cause, ending, delay));
            faults.extend(join_all(races).await.into_iter().flatten());
        }
        faults
    });
}

async fn race(site: &Site, cause: Cause, ending: Ending, delay: u64) -> Option<String> {
    let name = format!("{cause:?}, and {ending:?} after {delay} ms");
    let (token, mut guard) = cause_restore(site, cause, &name).await;
    sleep(Duration::from_millis(delay)).await;
    let lock = site.client.token_lock(&name).unwrap();
    match ending {
        Ending::Release if guard.is_some() => guard = None,
        Ending::Release => assert_eq!(lock.release(&token).await, Ok(Released::InTime)),
        Ending::ReleaseOfValue => {
            assert_eq!(lock.release_of_value(VALUE).await, Ok(Released::InTime));
        }
        Ending::Shorten => lock.shorten(&token, SECOND / 10).await.unwrap(),
        Ending::Break => drop(site.client.dangerous_break(&name).await.unwrap()),
    }
    sleep(SECOND * 2).await;
    let leftover = site.find_leftover(&name);
    if let Some(guard) = guard {
        let extended = guard.extend(HOUR).await;
        assert_matches!(extended, Err(ExtendError::Lost { .. }), "{name}");
    }
    leftover
}

/// Makes the call that causes a restore. Returns the token, and the guard if the lock has one.
async fn cause_restore(site: &Site, cause: Cause, name: &str) -> (String, Option<Guard>) {
    let mutex = site.client.mutex(name).unwrap().ttl(HOUR).keep_alive(false);
    let lock = site.client.token_lock(name).unwrap();
    let guard = match cause {
        Cause::Acquisition => {
            let rival = site.other.mutex(name).unwrap();
            let (won, lost) = tokio::join!(biased; mutex.try_lock(), rival.try_lock());
            assert!(lost.is_err(), "{name}");
            won.unwrap()
        }
        Cause::GuardExtension => {
            let guard = mutex.try_lock().await.unwrap();
            lose_last_key(site, name).await;
            guard.extend(HOUR).await.unwrap();
            guard
        }
        Cause::Leave => {
            let guard = mutex.try_lock().await.unwrap();
            lose_last_key(site, name).await;
            guard.leave(HOUR).await.unwrap();
            return (String::new(), None);
        }
        Cause::TokenExtension => {
            let token = take_without_last_key(site, name).await;
            lock.extend(&token, HOUR).await.unwrap();
            return (token, None);
        }
        Cause::ValueExtension => {
            let token = take_without_last_key(site, name).await;
            lock.extend_of_value(VALUE, HOUR).await.unwrap();
            return (token, None);
        }
    };
    (guard.token().to_owned(), Some(guard))
}

async fn take_without_last_key(site: &Site, name: &str) -> String {
    let lock = site.client.token_lock(name).unwrap();
    let token = lock.take(VALUE, SECOND * 10).await.unwrap().token;
    lose_last_key(site, name).await;
    token
}

async fn lose_last_key(site: &Site, name: &str) {
    sleep(FAR_DELAY * 3).await;
    let last = site.fleet.network.servers().last().unwrap();
    last.delete_keys(&[name.to_owned()]);
}

/// `break` reads each key before it deletes it. An extension in between finds a quorum, while the
/// node without the key gets no deletion.
#[test]
fn an_extension_during_a_break_restores_no_key() {
    check_all_layouts(async |site| {
        let lock = site.client.token_lock("job").unwrap();
        let token = take_without_last_key(site, "job").await;
        let seen = site.client.inspect("job").await.unwrap();
        let breaking = site.client.dangerous_break_seen(&seen);
        let (broken, extended) = tokio::join!(biased; breaking, lock.extend(&token, HOUR));
        assert!(broken.is_ok() && extended.is_ok());
        sleep(SECOND * 2).await;
        site.find_leftover("job").into_iter().collect()
    });
}

#[test]
fn calls_on_other_locks_and_tokens_cancel_no_restore() {
    check_all_layouts(async |site| {
        let mut faults = Vec::new();
        for cause in [Cause::Acquisition, Cause::Leave, Cause::TokenExtension] {
            let name = format!("{cause:?}");
            site.client.dangerous_break(&name).await.unwrap();
            sleep(Duration::from_millis(1)).await;
            let _held = cause_restore(site, cause, &name).await;
            let lock = site.client.token_lock(&name).unwrap();
            let wrong = format!("{VALUE}:{}", "0".repeat(32));
            let _ = tokio::join!(
                biased;
                lock.release(&wrong),
                lock.shorten(&wrong, SECOND / 10),
                lock.release_of_value("another"),
                site.client.dangerous_break("another"),
            );
            sleep(SECOND).await;
            faults.extend(site.find_missing_key(&name));
        }
        faults
    });
}

#[test]
fn two_readers_that_leave_are_both_restored() {
    check_all_layouts(async |site| {
        let first = site.client.lock_shared("job").await.unwrap();
        let second = site.client.lock_shared("job").await.unwrap();
        lose_last_key(site, "job").await;
        let left = tokio::join!(biased; first.leave(HOUR), second.leave(HOUR));
        assert_eq!(left, (Ok(()), Ok(())));
        site.client.shutdown().await;
        let last = site.fleet.network.servers().last().unwrap();
        let readers = last.holder_tokens("job").len();
        Vec::from_iter((readers != 2).then(|| format!("{readers} readers after the shutdown")))
    });
}

/// Each extension begins before the last node has denied the previous one.
#[test]
fn extensions_without_a_pause_restore_the_key() {
    check_all_layouts(async |site| {
        let mutex = site.client.mutex("guard").unwrap().keep_alive(false);
        let guard = mutex.try_lock().await.unwrap();
        lose_last_key(site, "guard").await;
        let lock = site.client.token_lock("token").unwrap();
        let token = take_without_last_key(site, "token").await;
        let until = site.fleet.time.now() + site.restore_time();
        while site.fleet.time.now() < until {
            let extended = tokio::join!(biased; guard.extend(HOUR), lock.extend(&token, HOUR));
            assert_eq!(extended, (Ok(()), Ok(())));
        }
        let missing = ["guard", "token"].map(|name| site.find_missing_key(name));
        missing.into_iter().flatten().collect()
    });
}

/// The lock is gone on all nodes but the first, which confirms each call.
#[test]
fn a_lock_without_a_quorum_is_lost_and_not_restored() {
    check_all_layouts(async |site| {
        let mutex = |name| site.client.mutex(name).unwrap().keep_alive(false);
        let extended = mutex("extended").try_lock().await.unwrap();
        let left = mutex("left").try_lock().await.unwrap();
        let lock = site.client.token_lock("token").unwrap();
        let token = take_without_last_key(site, "token").await;
        let names = ["extended", "left", "token"].map(str::to_owned);
        for server in &site.fleet.network.servers()[1..] {
            server.delete_keys(&names);
        }
        let results = [
            extended.extend(HOUR).await,
            left.leave(HOUR).await,
            lock.extend(&token, HOUR).await,
            lock.extend_of_value(VALUE, HOUR).await,
        ];
        for result in results {
            assert_matches!(result, Err(ExtendError::Lost { .. }));
        }
        sleep(SECOND).await;
        site.fleet.network.servers()[0].delete_keys(&names);
        names
            .iter()
            .filter_map(|name| site.find_leftover(name))
            .collect()
    });
}
