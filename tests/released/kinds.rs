//! Every kind of lock, with the settings and guard methods that the README's tables name.

#![expect(
    unused_mut,
    reason = "`extend` took `&mut self`; the changelog says so under \"Upgrade\""
)]

use std::error::Error;
use std::time::Duration;

use redlock_quorum::{
    ExtendError, KeyContent, LeaderState, LockError, LockState, Loss, Redlock, Released, Removal,
    Retry, RunError,
};

use crate::{NODES, PATIENCE, connect};

type Result = std::result::Result<(), Box<dyn Error>>;

/// Whether another owner has the lock.
fn is_taken<T>(result: &std::result::Result<T, LockError>) -> bool {
    matches!(result, Err(LockError::Contended { .. }))
}

#[tokio::test]
async fn a_mutex() -> Result {
    let redlock = connect(&NODES).await;
    let report = redlock
        .mutex("report")?
        .ttl(Duration::from_secs(10))
        .min_validity(Duration::from_secs(1));
    let mut guard = report.try_lock().await?;
    assert!(is_taken(&redlock.mutex("report")?.try_lock().await));
    let first_come = redlock.mutex("report")?.max_wait(Duration::from_secs(2));
    let again_and_again = first_come.clone().retry(Retry::exponential(
        Duration::from_millis(1),
        Duration::from_millis(9),
    ));
    let the_classic = redlock
        .mutex("report")?
        .retry(Retry::fixed(5, Duration::from_millis(2)));
    for waiting in [first_come, again_and_again, the_classic] {
        let error = waiting.lock().await.unwrap_err();
        assert!(
            matches!(error.reason(), LockError::Contended { .. }),
            "{error}"
        );
    }

    assert!(guard.is_valid() && guard.remaining() > Duration::ZERO);
    assert_eq!(
        (guard.resource(), guard.resources().collect::<Vec<_>>()),
        ("report", vec!["report"])
    );
    let deadline = guard.deadline();
    guard.extend(Duration::from_secs(20)).await?;
    assert!(guard.deadline() > deadline && !guard.cancellation_token().is_cancelled());
    let refused = guard.extend(Duration::from_secs(21)).await;
    assert!(
        matches!(refused, Err(ExtendError::Invalid(_))),
        "{refused:?}"
    );
    let inspection = redlock.inspect("report").await?;
    assert!(
        matches!(inspection.state(), LockState::Held(holder) if guard.token().starts_with(holder.owner()))
    );
    assert!(
        inspection
            .nodes()
            .any(|node| matches!(node.content(), Some(KeyContent::Lock(_))))
    );
    assert_eq!(guard.release().await?, Released::InTime);

    let bounded = redlock
        .mutex("report")?
        .max_hold(Duration::from_millis(50))
        .lock()
        .await?;
    assert!(matches!(bounded.lost().await, Loss::MaxHold { .. }));
    let removed = redlock.dangerous_break("report").await?;
    assert!(
        removed
            .iter()
            .all(|node| matches!(node.result(), Ok(Removal::Removed | Removal::Absent)))
    );

    let by_hand = redlock.mutex("report")?.keep_alive(false).lock().await?;
    let mut stats = redlock.stats();
    assert_eq!(
        (stats.leases_held, stats.lost.total(), stats.nodes.len()),
        (1, 1, 3)
    );
    // Any one node may have replied too late for each decision.
    let granted = stats.nodes.remove(0).votes.granted + stats.nodes[0].votes.granted;
    assert!(stats.attempts.won >= 3 && granted > 0);
    redlock.shutdown().await;
    assert!(matches!(by_hand.lost().await, Loss::ShutDown { .. }));
    Ok(())
}

#[tokio::test]
async fn several_resources() -> Result {
    let redlock = connect(&NODES).await;
    let accounts = redlock
        .multi(["account:3", "account:9"])?
        .max_wait(PATIENCE);
    let both = accounts.lock().await?;
    assert_eq!(both.resources().len(), 2);
    match redlock
        .multi(vec![String::from("account:9"), String::from("account:11")])?
        .try_lock()
        .await
    {
        Err(LockError::Contended { taken, .. }) => {
            assert_eq!(
                taken
                    .iter()
                    .map(|taken| taken.resource.as_str())
                    .collect::<Vec<_>>(),
                ["account:9"]
            );
        }
        other => panic!("{other:?}"),
    }
    assert!(is_taken(&redlock.mutex("account:3")?.try_lock().await));
    both.release().await?;
    let moved = accounts
        .run(async |lease| Ok::<_, LockError>(lease.fencing_token()))
        .await?;
    assert!(moved.get() > 0);
    Ok(())
}

#[tokio::test]
async fn readers_and_a_writer() -> Result {
    let redlock = connect(&NODES).await;
    let index = redlock.rwlock("index")?;
    let (one, other) = (index.read().await?, index.try_read().await?);
    assert!(is_taken(&index.try_write().await));
    assert!(matches!(
        redlock.inspect("index").await?.state(),
        LockState::HeldByReaders(_)
    ));
    one.release().await?;
    other.release().await?;

    let writer = index.write().await?;
    assert!(writer.is_valid() && is_taken(&index.try_read().await));
    let reader = writer.downgrade().await;
    assert!(is_taken(&index.try_write().await));
    reader.release().await?;

    assert_eq!(index.run_reading(async |_| Ok::<_, LockError>(1)).await?, 1);
    let failed: std::result::Result<(), _> = index.run_writing(async |_| Err("full")).await;
    assert!(matches!(failed, Err(RunError::Body { error: "full", .. })));
    Ok(())
}

#[tokio::test]
async fn a_semaphore() -> Result {
    let redlock = connect(&NODES).await;
    let exports = redlock.semaphore("exports", 2)?;
    let (one, other) = (exports.acquire().await?, exports.acquire().await?);
    assert_eq!(one.slot() + other.slot(), 1);
    assert!(is_taken(&exports.try_acquire().await));
    // A client of that time got `LockError::OtherPermits` here.
    redlock
        .semaphore("exports", 3)?
        .try_acquire()
        .await?
        .release()
        .await?;
    let slots = redlock.inspect_semaphore("exports", 2).await?;
    assert!(
        slots
            .iter()
            .all(|slot| matches!(slot.state(), LockState::Held(_)))
    );
    one.release().await?;
    let slot = exports
        .run(async |permit| Ok::<_, LockError>(permit.slot()))
        .await?;
    assert_ne!(slot, other.slot());
    Ok(())
}

#[tokio::test]
async fn an_election() -> Result {
    let redlock = connect(&NODES).await;
    let election = redlock.election("scheduler")?.value("10.0.0.7:80");
    let mut watch = redlock.election("scheduler")?.watch();
    assert_eq!(watch.changed().await, None);
    assert!(matches!(election.leader().await, LeaderState::Vacant));
    let leadership = election.campaign().await?;
    assert!(is_taken(
        &redlock.election("scheduler")?.try_campaign().await
    ));
    let leader = watch.changed().await.unwrap();
    assert_eq!(
        (leader.value(), leader.term()),
        ("10.0.0.7:80", leadership.term())
    );
    assert!(leader.since() > std::time::UNIX_EPOCH);
    leadership.release().await?;
    let term = election
        .max_wait(PATIENCE)
        .lead(async |leadership| leadership.term())
        .await?;
    assert!(term > leader.term());
    Ok(())
}

#[tokio::test]
async fn the_nodes() -> Result {
    let redlock: Redlock = connect(&NODES).await;
    for survey in redlock.survey().await {
        let facts = survey.status().facts().unwrap();
        assert_eq!((facts.role(), survey.failure()), ("master", None));
        assert!(
            survey.round_trip(0.5) <= survey.round_trip(0.99)
                && survey.connected_clients() >= Some(1)
        );
    }
    assert_eq!((redlock.quorum(), redlock.nodes().len()), (2, 3));
    Ok(())
}
