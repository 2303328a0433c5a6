//! Locks that are owned by any caller that has their token.

use std::assert_matches;
use std::time::Duration;

use redlock_quorum::testing::{Data, Durability, LocalCluster};
use redlock_quorum::{ExtendError, LockError, LockState, Redlock, ReleaseError, Released};

use crate::support::{
    LONG, NODE_TIMEOUT, SLACK, all_replied, all_up, builder, client, contended, eventually,
    give_back, key_set, no_keys, node_down, now, plant, pttl, run, servers, try_lock,
};

const KEY: &str = "import";

/// A workflow releases its lock. Then all nodes crash, and load snapshots from before the release.
/// The bug: a late step of the workflow extended the lock while the next holder had it.
#[tokio::test(flavor = "multi_thread")]
async fn a_released_token_restored_from_snapshots_cannot_extend() {
    let volatile = LocalCluster::builder().durability(Durability::Volatile);
    let cluster = volatile.start().unwrap();
    let redlock = client(&cluster).await;
    let lock = redlock.token_lock(KEY).unwrap();
    let released = lock.take("step 1", LONG).await.unwrap().token;
    let changes = |node| {
        let sequence = ["HGET", "redlock-quorum:node", "sequence"];
        let reply = cluster.command(node, &sequence).unwrap();
        reply.text().unwrap().parse::<u64>().unwrap()
    };
    for node in 0..3 {
        key_set(&cluster, node, KEY).await;
    }
    let saved = [0, 1, 2].map(|node| {
        run(&cluster, node, &["SAVE"]);
        changes(node)
    });
    assert_eq!(lock.release(&released).await, Ok(Released::InTime));
    eventually(SLACK, "clients have written down later states", || {
        (0..3).all(|node| saved[node] < changes(node))
    })
    .await;
    for node in 0..3 {
        cluster.restart(node, Data::Kept).unwrap();
        assert!(!pttl(&cluster, node, KEY).is_zero(), "the key is back");
    }
    let extended = async {
        loop {
            match lock.extend(&released, LONG).await {
                // The nodes are not connected again yet.
                Err(ExtendError::NoQuorum { .. }) => tokio::time::sleep(SLACK / 100).await,
                decided => return decided,
            }
        }
    };
    let extended = tokio::time::timeout(SLACK, extended).await.unwrap();
    assert_matches!(extended, Err(ExtendError::Lost { .. }));
}

#[tokio::test]
async fn another_client_can_extend_shorten_and_release_a_lock_with_its_token() {
    let cluster = servers(3);
    let one = client(&cluster).await;
    let other = client(&cluster).await;
    let taken = one.token_lock(KEY).unwrap().take("step 1", LONG).await;
    let taken = taken.unwrap();
    assert!(taken.token.starts_with("step 1:") && taken.fencing_token.get() > 0);
    one.shutdown().await;

    let lock = other.token_lock(KEY).unwrap();
    let LockState::Held(holder) = lock.holder().await else {
        panic!("nobody holds it")
    };
    assert_eq!(holder.value(), Some("step 1"));
    assert_eq!(holder.token(), Some(&*taken.token));
    // The nodes keep the lock for whole milliseconds.
    assert!(lock.left_of(&holder).unwrap() <= LONG + Duration::from_millis(1));
    contended(try_lock(&other, KEY).await);
    assert!(lock.take("step 1", LONG).await.unwrap_err().is_contended());

    let asked = now();
    lock.extend(&taken.token, LONG * 2).await.unwrap();
    // `extend` returns once a quorum has replied. The bound includes half of the drift.
    let bound = LONG * 2 + NODE_TIMEOUT + LONG / 100;
    eventually(SLACK, "all nodes keep the key for the drift too", || {
        (0..3).all(|node| pttl(&cluster, node, KEY) + asked.elapsed() > bound)
    })
    .await;
    lock.shorten(&taken.token, LONG / 2).await.unwrap();
    eventually(SLACK, "all nodes have heard of it", || {
        (0..3).all(|node| (LONG / 2..LONG).contains(&pttl(&cluster, node, KEY)))
    })
    .await;
    for released in [Released::InTime, Released::AlreadyExpired] {
        assert_eq!(lock.release(&taken.token).await, Ok(released));
    }
    assert_matches!(
        lock.extend(&taken.token, LONG).await,
        Err(ExtendError::Lost { .. })
    );
    assert_eq!(lock.holder().await, LockState::NotHeld);
    give_back(try_lock(&other, KEY).await.unwrap()).await;
}

/// A client for calls that must time out. Any other call of it can fail on a busy machine.
async fn hasty(cluster: &LocalCluster) -> Redlock {
    let builder = builder(cluster).node_timeout(Duration::from_millis(100));
    let redlock = builder.connect().await.unwrap();
    all_up(&redlock).await;
    redlock
}

/// Takes the lock on all nodes, and returns its token.
async fn take_everywhere(redlock: &Redlock) -> String {
    let taken = redlock.token_lock(KEY).unwrap().take("me", LONG).await;
    all_replied(redlock).await;
    taken.unwrap().token
}

/// One node lacks the key, another one is silent. The bug: the lock counted as lost, and stayed taken.
#[tokio::test]
async fn extend_reports_no_quorum_if_a_silent_node_may_still_have_the_deciding_key() {
    let cluster = servers(3);
    let redlock = hasty(&cluster).await;
    let lock = redlock.token_lock(KEY).unwrap();
    let token = take_everywhere(&client(&cluster).await).await;
    run(&cluster, 1, &["DEL", KEY]);
    cluster.pause(2).unwrap();
    let extended = lock.extend(&token, LONG).await;
    assert_matches!(extended, Err(ExtendError::NoQuorum { .. }));
    assert!(lock.release(&token).await.is_err());
}

/// The bug: the first denial ended the round, because the third node could not answer, and nobody waited for the
/// second one.
#[tokio::test]
async fn extend_reports_a_loss_if_a_majority_lacks_the_key_while_a_node_is_down() {
    let cluster = servers(3);
    let redlock = client(&cluster).await;
    let lock = redlock.token_lock(KEY).unwrap();
    let token = take_everywhere(&redlock).await;
    cluster.kill(2).unwrap();
    node_down(&redlock, 2).await;
    for node in 0..2 {
        run(&cluster, node, &["DEL", KEY]);
    }
    let extended = lock.extend(&token, LONG).await;
    assert_matches!(extended, Err(ExtendError::Lost { .. }));
    assert_eq!(lock.release(&token).await, Ok(Released::AlreadyExpired));
}

/// The keys of attempts that have died, each on fewer nodes than a quorum. The bug of most libraries:
/// "taken", though nobody has the lock.
#[tokio::test]
async fn take_retries_and_reports_no_quorum_when_minority_keys_split_the_vote() {
    let cluster = servers(3);
    let redlock = hasty(&cluster).await;
    let lock = redlock.token_lock(KEY).unwrap();
    plant(&cluster, 0, KEY);
    run(&cluster, 1, &["SET", KEY, "another"]);
    let error = lock.take("me", LONG).await.unwrap_err();
    assert_matches!(error, LockError::NoQuorum { .. });
    redlock.shutdown().await;

    let redlock = client(&cluster).await;
    let lock = redlock.token_lock(KEY).unwrap();
    let taking = lock.take("me", LONG);
    let removing = async {
        eventually(SLACK, "an attempt has failed", || {
            redlock.stats().attempts.contended > 0
        })
        .await;
        run(&cluster, 1, &["DEL", KEY]);
    };
    assert!(tokio::join!(taking, removing).0.is_ok(), "it tries again");
}

#[tokio::test]
async fn the_holder_is_unknown_and_release_fails_if_a_majority_does_not_reply() {
    let cluster = servers(5);
    let hasty = hasty(&cluster).await;
    let redlock = client(&cluster).await;
    let lock = redlock.token_lock(KEY).unwrap();
    let token = take_everywhere(&redlock).await;
    for node in [0, 1] {
        cluster.kill(node).unwrap();
    }
    assert_matches!(lock.holder().await, LockState::Held(_));
    cluster.pause(2).unwrap();
    let lock = hasty.token_lock(KEY).unwrap();
    assert_eq!(lock.holder().await, LockState::Unknown);
    assert!(
        lock.release(&token).await.is_err(),
        "two of five have answered"
    );
    cluster.resume(2).unwrap();
    eventually(SLACK, "the release goes on", || {
        cluster.command(2, &["EXISTS", KEY]).unwrap().int() == Some(0)
    })
    .await;
}

/// Many programs have the same value each time. One client gives up after its command has been
/// sent, another one takes the lock, and then the first one's roll-back comes. If the key held only
/// that value, the second client would lose its lock.
#[tokio::test]
async fn a_late_rollback_does_not_remove_another_clients_lock_with_the_same_value() {
    let cluster = servers(3);
    let hasty = hasty(&cluster).await;
    let other = client(&cluster).await;
    for node in [0, 1] {
        cluster.pause(node).unwrap();
    }
    let given_up = hasty.token_lock(KEY).unwrap().take("1", LONG).await;
    assert!(given_up.is_err());
    let lock = other.token_lock(KEY).unwrap();
    let resuming = async {
        for node in [0, 1] {
            cluster.resume(node).unwrap();
        }
    };
    let taking = async {
        loop {
            // The other's keys are there until its roll-back comes.
            match lock.take("1", LONG).await {
                Err(LockError::Contended { .. }) => {
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
                taken => return taken.unwrap(),
            }
        }
    };
    let taken = tokio::join!(taking, resuming).0;
    // Returns when all roll-backs are answered.
    hasty.shutdown().await;
    let LockState::Held(holder) = lock.holder().await else {
        panic!("it was removed")
    };
    assert_eq!(holder.token(), Some(&*taken.token));
}

/// Two of three nodes are down while another process releases a lock by its value. The bug: their failures ended the round
/// before the third node had named the token, so that nothing was repeated, and the lock stayed taken.
#[tokio::test]
async fn a_release_by_value_is_retried_on_nodes_that_were_down() {
    let cluster = servers(3);
    let redlock = client(&cluster).await;
    let lock = redlock.token_lock(KEY).unwrap();
    take_everywhere(&redlock).await;
    for node in [1, 2] {
        cluster.kill(node).unwrap();
        node_down(&redlock, node).await;
    }
    let released = lock.release_of_value("me").await;
    assert_matches!(released, Err(ReleaseError::Unconfirmed { .. }));
    // No node can name the token any more.
    let again = lock.release_of_value("me").await;
    assert_matches!(again, Err(ReleaseError::UnknownToken { .. }));
    for node in [1, 2] {
        cluster.restart(node, Data::Kept).unwrap();
        assert!(!pttl(&cluster, node, KEY).is_zero(), "the key is back");
    }
    no_keys(&cluster).await;
}
