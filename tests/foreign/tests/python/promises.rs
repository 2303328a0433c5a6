//! One foreign implementation and ours, step by step. The foreign one blocks its thread, while ours
//! has to observe its nodes.

use redlock_quorum::testing::support::eventually;
use redlock_quorum::testing::{LocalCluster, Reply};
use redlock_quorum::{LockError, NodeStatus, NodeVote, Redlock};

use crate::client::{CRATES, Foreign, LIBRARIES};
use crate::{LONG, NODES, RESOURCE, SLACK, environment, ours, values};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_implementation_respects_the_others_lock() {
    for implementation in implementations() {
        let (cluster, mut theirs, redlock) = scene(implementation).await;
        theirs.lock(LONG).expect(implementation);
        held_by_all(&cluster).await;
        // The foreign key counts as another owner's, not as a failure of the node.
        match redlock.mutex(RESOURCE).unwrap().try_lock().await {
            Err(LockError::Contended { votes, .. }) => {
                let is_denied =
                    |vote: &NodeVote| matches!(vote, NodeVote::Denied | NodeVote::NotAwaited);
                assert!(votes.iter().all(|(_, vote)| is_denied(vote)), "{votes}");
            }
            other => panic!("{implementation} holds it: {other:?}"),
        }
        theirs.unlock();

        let guard = redlock.mutex(RESOURCE).unwrap().lock().await.unwrap();
        let second = theirs.lock(LONG);
        assert_eq!(second, None, "we hold it, and so does {implementation}");
        assert!(guard.is_valid());
        guard.release().await.unwrap();
        let after_us = theirs.lock(LONG);
        assert!(after_us.is_some(), "{implementation} is denied a free lock");
    }
}

/// Each client releases a lock that it no longer holds, because its keys are gone and the other client has
/// acquired the lock.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn neither_implementation_removes_the_others_key() {
    for implementation in implementations() {
        let (cluster, mut theirs, redlock) = scene(implementation).await;
        let guard = redlock.mutex(RESOURCE).unwrap().lock().await.unwrap();
        assert_eq!(held_by_all(&cluster).await.text(), Some(guard.token()));
        forget(&cluster);
        theirs.lock(LONG).expect(implementation);
        let value = held_by_all(&cluster).await;
        assert_ne!(value.text(), Some(guard.token()));
        // Either result is correct, because by our clock the lease is still valid.
        drop(guard.release().await);
        assert_eq!(held_by_all(&cluster).await, value);

        forget(&cluster);
        let guard = redlock.mutex(RESOURCE).unwrap().lock().await.unwrap();
        held_by_all(&cluster).await;
        theirs.unlock();
        assert_eq!(held_by_all(&cluster).await.text(), Some(guard.token()));
        guard.release().await.unwrap();
    }
}

/// The implementations that can run here.
fn implementations() -> Vec<&'static str> {
    let mut implementations = CRATES.to_vec();
    if environment::python().is_some() {
        implementations.extend(LIBRARIES);
    }
    implementations
}

async fn scene(implementation: &'static str) -> (LocalCluster, Foreign, Redlock) {
    let cluster = LocalCluster::start(NODES).unwrap();
    let theirs = Foreign::start(implementation, &cluster.urls());
    // Without renewals, because a renewal would find that the keys are gone, and set them again or end the
    // lease.
    let redlock = ours(&cluster).keep_alive(false).connect().await.unwrap();
    // `connect` needs only a quorum, but these tests inspect every node.
    let is_up = || redlock.nodes().iter().all(NodeStatus::is_connected);
    eventually(SLACK, "every node is connected", is_up).await;
    (cluster, theirs, redlock)
}

/// The value that all nodes have. The first nodes of a quorum decide; the others follow.
async fn held_by_all(cluster: &LocalCluster) -> Reply {
    let is_everywhere = || {
        let values = values(cluster);
        values[0] != Reply::Nil && values.iter().all(|value| *value == values[0])
    };
    eventually(SLACK, "all nodes have one value", is_everywhere).await;
    values(cluster).remove(0)
}

fn forget(cluster: &LocalCluster) {
    for node in 0..NODES {
        cluster.command(node, &["DEL", RESOURCE]).unwrap();
    }
}
