//! The blocking API for threads without an async runtime, and how the async API behaves on such
//! threads.

use std::assert_matches;
use std::thread;

use futures::executor::block_on;
use redlock_quorum::blocking::Redlock;
use redlock_quorum::{ExtendError, LockError, Released, RunError, SettingsError};
use tokio::runtime::Runtime;

use crate::keep_alive::KEY;
use crate::support::{LONG, builder, client, everywhere, no_keys, servers};

#[test]
fn threads_lock_without_a_runtime() {
    let cluster = servers(3);
    let with_defaults = Redlock::connect(cluster.urls()).unwrap();
    with_defaults.ready(LONG).unwrap();
    let redlock = builder(&cluster)
        .keep_alive(true)
        .connect_blocking()
        .unwrap();
    let mutex = redlock.mutex(KEY).unwrap().max_wait(LONG);
    let guard = mutex.lock().unwrap();
    assert!(guard.is_valid());
    assert_matches!(mutex.try_lock(), Err(LockError::Contended { .. }));
    let refused = mutex.try_run(|_| Ok::<_, ()>(())).unwrap_err();
    assert!(refused.is_contended());
    let token = guard.fencing_token();
    thread::scope(|scope| {
        let waiting = scope.spawn(|| mutex.run(|next| Ok::<_, ()>(next.fencing_token())));
        assert_eq!(guard.release(), Ok(Released::InTime));
        assert!(waiting.join().unwrap().unwrap() > token);
    });
    let error = "the work";
    let released = Ok(Released::InTime);
    let failed = mutex.run(|_| Err::<(), _>(error));
    assert_eq!(failed, Err(RunError::Body { error, released }));
    let lost = mutex.run(|_| {
        everywhere(&cluster, &["DEL", KEY]);
        Ok::<_, ()>(())
    });
    assert!(lost.unwrap_err().is_lost());
    let permit = redlock.semaphore("exports", 2).unwrap().acquire().unwrap();
    assert!(permit.slot() < 2);
    drop((redlock, mutex, permit));
    // A guard that is dropped last is released.
    Runtime::new().unwrap().block_on(no_keys(&cluster));
}

/// The bug: the call panicked.
#[test]
fn async_api_reports_a_missing_tokio_runtime() {
    let cluster = servers(1);
    let error = block_on(redlock_quorum::Redlock::connect(cluster.urls())).unwrap_err();
    assert!(
        error
            .to_string()
            .contains("call this inside `#[tokio::main]`"),
        "{error}"
    );
    let home = Runtime::new().unwrap();
    let mutex = home.block_on(client(&cluster)).mutex(KEY).unwrap();
    let refused = block_on(mutex.lock());
    assert_matches!(
        refused,
        Err(LockError::Invalid(SettingsError::Runtime { .. }))
    );
    let guard = home.block_on(mutex.lock()).unwrap();
    let refused = block_on(guard.extend(LONG));
    assert_matches!(
        refused,
        Err(ExtendError::Invalid(SettingsError::Runtime { .. }))
    );
}
