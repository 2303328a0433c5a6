use std::net::Ipv4Addr;

use redlock_quorum::testing::InProcessCluster;

use super::*;
use crate::{Options, ServerState};

/// The lock `job` for a client of a new server.
async fn job(cluster: &InProcessCluster) -> LockHandle {
    let client = Client {
        server: ServerState::new(cluster.connect().await, Options::default()),
        connection_id: 1,
        host: Ipv4Addr::LOCALHOST.into(),
    };
    client.lock_handle(b"job").unwrap()
}

async fn is_done(lock: &LockHandle, command: &str) -> bool {
    let request = command.split(' ').map(Vec::from).collect();
    [Ok(Reply::ok()), Ok(Reply::Int(1))].contains(&lock.run_command(&request).await)
}

/// The bug: the host's entry stayed after the release. Names that were used once pushed out the
/// lock of a late holder, whose `DEL` then ended the lock of another host.
#[tokio::test(start_paused = true)]
async fn a_release_clears_the_last_lock_records_of_connection_and_host() {
    let cluster = InProcessCluster::new();
    let lock = job(&cluster).await;
    assert!(is_done(&lock, "SET job me NX EX 5").await);
    assert!(lock.host_last_lock().is_some());
    assert!(is_done(&lock, "DEL job").await);
    assert_eq!(
        [lock.connection_last_lock(), lock.host_last_lock()],
        [None, None]
    );
}

/// The bug: only a release ended an outage. A server whose clients let their locks expire reported
/// at shutdown that too few nodes answer, waited for them, and named the locks of an outage long
/// ago.
#[tokio::test(start_paused = true)]
async fn a_successful_acquire_clears_old_unconfirmed_locks() {
    let cluster = InProcessCluster::new();
    let lock = job(&cluster).await;
    let long_ago = now().checked_sub(Duration::from_secs(5)).unwrap();
    lock.backend().unconfirmed.add("asked", long_ago);
    assert!(is_done(&lock, "SET job me NX EX 5").await);
    assert!(lock.backend().unconfirmed.names().is_empty());
}
