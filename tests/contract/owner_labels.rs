//! Locks with an owner label of their own.

use std::assert_matches;
use std::time::Duration;

use redlock_quorum::testing::InProcessCluster;
use redlock_quorum::{LeaderState, LockError, Redlock};

const USER: &str = "Käufer: 1";

async fn owner_of(redlock: &Redlock, name: &str) -> String {
    let holder = redlock.holder(name).await.unwrap().unwrap();
    holder.owner().to_owned()
}

#[tokio::test(start_paused = true)]
async fn every_kind_of_lock_shows_its_own_label() {
    let cluster = InProcessCluster::new();
    let builder = Redlock::builder().owner("client");
    let redlock = cluster.connect_with(builder).await.unwrap();
    let _guards = [
        redlock.lock("one").owner(USER).await.unwrap(),
        redlock.try_lock("try").owner(USER).await.unwrap(),
        redlock.lock_all(["a", "b"]).owner(USER).await.unwrap(),
        redlock.lock_shared("read").owner(USER).await.unwrap(),
        redlock.permit("slots", 1).owner(USER).await.unwrap(),
        redlock.lock("plain").await.unwrap(),
    ];
    for name in ["one", "try", "a", "b", "read"] {
        assert_eq!(owner_of(&redlock, name).await, USER, "{name}");
    }
    let slots = redlock.inspect_semaphore("slots", 1).await.unwrap();
    assert!(format!("{:?}", slots[0].state()).contains(USER));
    assert_eq!(owner_of(&redlock, "plain").await, "client");

    let election = redlock.election("leader").unwrap().owner(USER);
    let _leadership = election.campaign().await.unwrap();
    let state = election.leader().await;
    assert_matches!(state, LeaderState::Leads(it) if it.value() == USER);
}

#[tokio::test(start_paused = true)]
async fn errors_name_the_label_and_recognize_the_clients_own_lock() {
    let cluster = InProcessCluster::new();
    let holder = cluster.connect().await;
    let other = cluster.connect().await;
    let _guard = holder.lock("doc").owner(USER).await.unwrap();
    for (redlock, is_own) in [(&holder, true), (&other, false)] {
        let error = redlock.lock("doc").owner(USER).await.unwrap_err();
        let LockError::Contended { taken, .. } = error.reason() else {
            panic!("{error}");
        };
        assert_eq!(taken[0].owner, USER);
        assert_eq!(taken[0].is_this_client, is_own);
        assert!(error.to_string().contains(USER), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn leave_keeps_the_label() {
    let redlock = InProcessCluster::new().connect().await;
    let guard = redlock.lock("report").owner(USER).await.unwrap();
    guard.leave(Duration::from_secs(60)).await.unwrap();
    assert_eq!(owner_of(&redlock, "report").await, USER);
}

#[tokio::test(start_paused = true)]
async fn empty_multiline_overlong_or_reserved_owner_labels_are_rejected() {
    let redlock = InProcessCluster::new().connect().await;
    for label in ["", "a\nb", &"x".repeat(129), "leader:1:2:a", "ended:1:0:a"] {
        let refused = redlock.lock("doc").owner(label).await;
        let Err(LockError::Invalid(error)) = refused else {
            panic!("{label:?}: {refused:?}");
        };
        assert_eq!(error.setting(), "owner");
    }
}
