//! The acquiring calls in the tables of `docs/migrating.md`, against a lock that another client holds.

use std::time::Duration;

use futures::future::try_join_all;
use redlock_quorum::testing::InProcessCluster;
use redlock_quorum::{Error, Guard, OptionalExt as _, Retry, TickOutcome};
use tokio::time::sleep;

const PAGE: &str = include_str!("../../../docs/migrating.md");

/// Awaits a call, which must be the only one that the table offers in the row that begins with `$old`.
macro_rules! row {
    ($old:literal, $($code:tt)+) => {{
        assert_offers($old, stringify!($($code)+));
        $($code)+.await
    }};
}

#[track_caller]
fn assert_offers(old: &str, code: &str) {
    let mut rows = PAGE.lines().filter_map(|line| line.strip_prefix("| "));
    let row = rows.find(|row| row.starts_with(old)).unwrap();
    let calls = row.split('`').filter(|part| part.contains("redlock."));
    let calls: Vec<_> = calls.map(|call| call.replace(' ', "")).collect();
    assert_eq!(calls, [code.replace([' ', '\n'], "")]);
}

#[tokio::test(start_paused = true)]
async fn no_translated_call_proceeds_while_the_lock_is_held() -> Result<(), Error> {
    let cluster = InProcessCluster::new();
    let redlock = cluster.connect().await;
    let name = "lock:report";
    let _held = cluster.connect().await.lock(name).await?;
    let delay = Duration::from_millis(200);
    let ttl = Duration::from_secs(10);
    let value = "mine";
    let work = async |_: &Guard| Ok::<_, Error>(());
    let errors = [
        row!("the same in a loop", redlock.lock(name)).err(),
        row!(
            "a value that is stored",
            redlock.token_lock(name)?.take(value, ttl)
        )
        .err(),
        row!(
            "`manager.lock(",
            redlock.lock(name).retry(Retry::fixed(3, delay))
        )
        .err(),
        row!("`manager.acquire(", redlock.lock(name)).err(),
        row!("`manager.using(", redlock.mutex(name)?.run_flat(work)).err(),
    ];
    for error in errors {
        assert!(error.as_ref().is_some_and(Error::is_contended), "{error:?}");
    }
    assert_offers(
        "`SET name",
        "let Some(guard) = redlock.try_lock(name).await.optional()? else { … }",
    );
    assert!(redlock.try_lock(name).await.optional()?.is_none());
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_translated_job_runs_on_one_replica() -> anyhow::Result<()> {
    let cluster = InProcessCluster::new();
    let name = "lock:report";
    let tick = cluster.now();
    for is_first in [true, false] {
        let redlock = cluster.connect().await;
        let job = async |_, _: &Guard| anyhow::Ok(());
        let outcome = row!(
            "a key that is left",
            redlock.periodic_job(name)?.run_once(tick, job)
        );
        assert_eq!(matches!(outcome.unwrap(), TickOutcome::Ran(())), is_first);
    }
    Ok(())
}

/// One by one, the waiters would need at least 200 round trips.
#[tokio::test(start_paused = true)]
async fn waiters_for_a_result_continue_together_after_its_holder() -> Result<(), Error> {
    const ROUND_TRIP: Duration = Duration::from_millis(2);
    const WORK: Duration = Duration::from_secs(1);
    let cluster = InProcessCluster::new();
    let redlock = cluster.connect().await;
    let name = "lock:fill";
    let held = cluster.connect().await.lock(name).await?;
    cluster.delay(ROUND_TRIP);
    let began = cluster.now();
    assert_offers(
        "a loop that polls",
        "redlock.lock_shared(name).await?.finish().await?",
    );
    let waiters = (0..200).map(async |_| {
        redlock.lock_shared(name).await?.finish().await?;
        Ok(cluster.now())
    });
    let holder = async {
        sleep(WORK).await;
        held.finish().await
    };
    let (ends, ()) = tokio::try_join!(try_join_all(waiters), holder)?;
    let expected = began + WORK..began + WORK + 20 * ROUND_TRIP;
    assert!(ends.iter().all(|end| expected.contains(end)), "{ends:?}");
    Ok(())
}
