use std::sync::Arc;

use crate::clock::SystemEnv;
use crate::error::SettingsError;
use crate::testing::InProcessCluster;
use crate::{LockError, Redlock};

/// The bug: in a process that was forked after `connect`, `lock` hung forever, because none of the
/// client's tasks is there.
#[tokio::test(start_paused = true)]
async fn lock_and_inspect_fail_on_a_client_inherited_through_a_fork() {
    let nodes = ["redis://a", "redis://b", "redis://c"];
    let mut settings = Redlock::builder().nodes(nodes).settings().unwrap();
    settings.pid = std::process::id() + 1;
    let redlock = settings
        .connect_via(Arc::new(SystemEnv), &InProcessCluster::new())
        .await;
    let mutex = redlock.mutex("job").unwrap();
    for refused in [mutex.lock().await, mutex.try_lock().await] {
        let refused = refused.unwrap_err();
        assert!(
            matches!(refused, LockError::Invalid(SettingsError::Runtime { .. })),
            "{refused}"
        );
    }
    assert!(matches!(
        redlock.inspect("job").await,
        Err(SettingsError::Runtime { .. })
    ));
}

#[tokio::test(start_paused = true)]
async fn run_stores_its_body_once() {
    const BODY_BYTES: usize = 8192;
    let redlock = InProcessCluster::new().connect().await;
    let mutex = redlock.mutex("job").unwrap();
    let running = mutex.run_flat(async |_| {
        let buffer = [0_u8; BODY_BYTES];
        tokio::task::yield_now().await;
        anyhow::Ok(buffer.len())
    });
    let size = size_of_val(&running);
    assert!((BODY_BYTES..2 * BODY_BYTES).contains(&size), "{size}");
}
