//! Tests of errors that `?` converts to a service's own type: the whole chain is kept, and the
//! cause can be found.

#![cfg(feature = "testing")]
#![allow(clippy::unwrap_used, reason = "a test says what went wrong by failing")]

use std::assert_matches;
use std::error::Error;
use std::time::Duration;

use futures::future::join_all;
use redlock_quorum::testing::{InProcessCluster, contended, no_quorum};
use redlock_quorum::{Guard, LockError, Loss, NodeFailure, Redlock, RunError, SettingsError};

const WAIT: Duration = Duration::from_secs(5);
/// Long enough to be renewed in time even if the machine pauses for a while. A renewal, after a
/// third of it, finds a lock that is gone.
const TTL: Duration = Duration::from_secs(6);

/// A database error, which is the source of a body's error.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[error("no such table")]
struct NoTable;

/// The error of a service that lists what can go wrong.
#[derive(Debug, thiserror::Error)]
enum Listed {
    #[error("the lock")]
    Lock(#[from] LockError),
    #[error("the lease")]
    Lease(#[from] Loss),
    #[error("the name of the lock")]
    Name(#[from] SettingsError),
    #[error("marking the invoice as paid")]
    Paid(#[from] NoTable),
}

type Boxed = Box<dyn Error + Send + Sync>;

/// The text of an error and of its causes.
fn chain(error: &(dyn Error + 'static)) -> String {
    error.source().map_or(error.to_string(), |cause| {
        format!("{error}: {}", chain(cause))
    })
}

/// The first error of a kind in a chain.
fn find<'a, T: Error + 'static>(error: &'a (dyn Error + 'static)) -> Option<&'a T> {
    error.downcast_ref().or_else(|| find(error.source()?))
}

/// A client, and a cluster on which another one holds `taken`.
async fn service() -> (InProcessCluster, Redlock) {
    let cluster = InProcessCluster::new();
    let redlock = cluster.connect().await;
    cluster.take("taken");
    (cluster, redlock)
}

/// Calls each operation whose error is the service's own, and checks the error.
macro_rules! reach_a_service {
    ($($name:ident: $error:ty, $as_error:expr, $paid:expr;)*) => {$(
        #[tokio::test(start_paused = true)]
        async fn $name() {
            async fn lock(redlock: &Redlock, name: &str) -> Result<(), $error> {
                Ok(drop(redlock.mutex(name)?.max_wait(WAIT).lock().await?))
            }
            async fn run(redlock: &Redlock, name: &str) -> Result<(), $error> {
                redlock.mutex(name)?.max_wait(WAIT).run_flat(async |_| Err($paid)).await
            }
            async fn try_run(redlock: &Redlock, name: &str) -> Result<(), $error> {
                redlock.mutex(name)?.try_run_flat(async |_| Err($paid)).await
            }
            let as_error: fn(&$error) -> &(dyn Error + 'static) = $as_error;
            let (cluster, redlock) = service().await;
            for refused in
                [lock(&redlock, "taken").await, run(&redlock, "taken").await, try_run(&redlock, "taken").await]
            {
                let refused = refused.unwrap_err();
                assert!(find::<LockError>(as_error(&refused)).unwrap().is_contended(), "{refused:?}");
            }
            for paid in [run(&redlock, "free").await, try_run(&redlock, "free").await] {
                let paid = paid.unwrap_err();
                assert_eq!(chain(as_error(&paid)), "marking the invoice as paid: no such table");
                assert!(find::<NoTable>(as_error(&paid)).is_some());
            }
            let name = lock(&redlock, "").await.unwrap_err();
            assert!(find::<SettingsError>(as_error(&name)).is_some());
            cluster.cut_off();
            let outage = try_run(&redlock, "free").await.unwrap_err();
            assert!(find::<LockError>(as_error(&outage)).unwrap().is_retryable());
        }
    )*};
}
reach_a_service! {
    errors_keep_their_cause_when_converted_to_anyhow:
        anyhow::Error, |error| &**error, anyhow::Error::from(NoTable).context("marking the invoice as paid");
    errors_keep_their_cause_when_converted_to_eyre:
        eyre::Report, |error| &**error, eyre::Report::from(NoTable).wrap_err("marking the invoice as paid");
    errors_keep_their_cause_when_converted_to_a_boxed_error:
        Boxed, |error| &**error, Boxed::from(Listed::from(NoTable));
    errors_keep_their_cause_when_converted_to_a_custom_enum:
        Listed, |error| error, Listed::from(NoTable);
}

#[tokio::test(start_paused = true)]
async fn find_converts_each_error_of_the_library_in_a_chain() {
    fn assert_found(error: impl Error + Clone + Into<LockError> + Send + Sync + 'static) {
        let expected = Some(error.clone().into());
        assert_eq!(LockError::find(&error), expected);
        let boxed = Boxed::from(error.clone());
        assert_eq!(LockError::find(boxed.as_ref()), expected);
        let report = eyre::Report::from(error.clone()).wrap_err("invoice 42");
        assert_eq!(LockError::find(report.as_ref()), expected);
        let nested = anyhow::Error::from(error).context("invoice 42");
        assert_eq!(
            LockError::find(nested.context("batch 7").as_ref()),
            expected
        );
    }
    let (cluster, redlock) = service().await;
    assert_found(redlock.lock("taken").max_wait(WAIT).await.unwrap_err());
    assert_found(redlock.mutex("").unwrap_err());
    let lost = redlock.lock("lost").await.unwrap();
    let unreleased = redlock.lock("unreleased").await.unwrap();
    cluster.cut_off();
    assert_found(unreleased.release().await.unwrap_err());
    assert_found(lost.lost().await);
    assert_found(lost.extend(TTL).await.unwrap_err());
    assert_found(redlock.ready(WAIT).await.unwrap_err());
    assert_eq!(LockError::find(&Listed::from(NoTable)), None);
}

/// The bug: the log said "marking the invoice as paid", and "no such table" was lost.
#[tokio::test(start_paused = true)]
async fn run_reports_the_full_error_chain_of_its_body() {
    let (_cluster, redlock) = service().await;
    let run = async |name: &str| -> anyhow::Result<()> {
        let invoice = redlock.mutex(name)?.max_wait(WAIT);
        Ok(invoice
            .run(async |_| Err(anyhow::Error::from(NoTable).context("marking the invoice as paid")))
            .await?)
    };
    let paid = run("free").await.unwrap_err();
    assert_eq!(
        format!("{paid:#}"),
        "marking the invoice as paid: no such table"
    );
    let refused = run("taken").await.unwrap_err();
    assert!(
        refused
            .downcast_ref::<RunError<anyhow::Error>>()
            .unwrap()
            .is_contended(),
        "{refused:?}"
    );

    let invoice = redlock.mutex("free").unwrap();
    let paid: RunError<_> = invoice
        .run(async |_| {
            Err::<(), _>(eyre::Report::from(NoTable).wrap_err("marking the invoice as paid"))
        })
        .await
        .unwrap_err();
    assert_eq!(
        paid.to_string(),
        "marking the invoice as paid: no such table"
    );
}

#[tokio::test(start_paused = true)]
async fn ready_error_converts_to_lock_error() {
    async fn start(redlock: &Redlock) -> Result<(), LockError> {
        redlock.ready(WAIT).await?;
        Ok(())
    }
    let (cluster, redlock) = service().await;
    cluster.cut_off();
    let error = start(&redlock).await.unwrap_err();
    let LockError::NotReady(not_ready) = &error else {
        panic!("{error:?}")
    };
    assert_eq!(chain(&error), not_ready.to_string());
    assert_eq!(error.votes(), Some(not_ready.votes()));
    assert!(error.is_retryable() && !error.is_contended());
}

#[tokio::test(start_paused = true)]
async fn run_error_converts_to_lock_error() {
    async fn run(
        redlock: &Redlock,
        name: &str,
        body: impl AsyncFnOnce(&Guard) -> Result<(), LockError>,
    ) -> Result<(), LockError> {
        redlock.mutex(name)?.try_run(body).await?;
        Ok(())
    }
    let (cluster, redlock) = service().await;
    let refused = run(&redlock, "taken", async |_| Ok(())).await;
    assert!(refused.unwrap_err().is_contended());
    let failed = run(&redlock, "free", async |_| Err(LockError::ReadOnlyClient)).await;
    assert_eq!(failed, Err(LockError::ReadOnlyClient));
    let lost = run(&redlock, "other", async |_| {
        cluster.take("other");
        std::future::pending().await
    });
    let lost = lost.await;
    assert_matches!(lost, Err(LockError::Lost(_)));
}

/// The bug: a worker tried once by `max_wait(ZERO).run(..)`, got `Timeout` where it matched
/// `Contended`, and threw messages away.
#[tokio::test(start_paused = true)]
async fn try_run_reports_contention_for_mutex_multi_rwlock_and_semaphore() {
    let (_cluster, redlock) = service().await;
    let index = redlock.rwlock("taken").unwrap();
    let exports = redlock.semaphore("exports", 1).unwrap();
    let permit = exports.try_acquire().await.unwrap();
    let refused: [Result<(), RunError<Boxed>>; 5] = [
        redlock
            .mutex("taken")
            .unwrap()
            .try_run(async |_| Ok(()))
            .await,
        redlock
            .multi(["free", "taken"])
            .unwrap()
            .try_run(async |_| Ok(()))
            .await,
        index.try_run_reading(async |_| Ok(())).await,
        index.try_run_writing(async |_| Ok(())).await,
        exports.try_run(async |_| Ok(())).await,
    ];
    for refused in refused {
        let refused = refused.unwrap_err();
        assert_matches!(refused, RunError::NotAcquired(LockError::Contended { .. }));
        assert!(refused.is_contended() && refused.is_retryable());
    }
    permit.release().await.unwrap();
    assert_eq!(
        exports
            .try_run_flat(async |permit| Ok::<_, Boxed>(permit.slot()))
            .await
            .unwrap(),
        0
    );
    let free = redlock.rwlock("free").unwrap();
    assert!(
        free.try_run_reading_flat(async |guard| Ok::<_, Boxed>(guard.is_valid()))
            .await
            .unwrap()
    );
    assert!(
        free.try_run_writing_flat(async |guard| Ok::<_, Boxed>(guard.is_valid()))
            .await
            .unwrap()
    );
}

#[test]
fn lock_and_run_errors_report_contention_retryability_and_retry_delay() {
    let waited = |last: LockError| LockError::Timeout {
        max_wait: WAIT,
        last: last.into(),
    };
    let seconds = |seconds| Some(Duration::from_secs(seconds));
    for (error, is_contended, retry_after) in [
        (contended("a"), true, seconds(1)),
        (waited(contended("a")), true, seconds(1)),
        (waited(no_quorum("a")), false, seconds(5)),
        (LockError::ShutDown, false, seconds(5)),
        (LockError::ReadOnlyClient, false, None),
        (SettingsError::NoNodes.into(), false, None),
    ] {
        let answers = (
            error.is_contended(),
            error.is_retryable(),
            error.retry_after(),
        );
        assert_eq!(
            answers,
            (is_contended, retry_after.is_some(), retry_after),
            "{error}"
        );
        let of_run = RunError::<Boxed>::from(error);
        assert_eq!(
            (
                of_run.is_contended(),
                of_run.is_retryable(),
                of_run.retry_after()
            ),
            answers
        );
    }
}

/// The bug: blocking work under `run_flat` wrote on after the loss, because nothing interrupts a thread.
#[tokio::test]
async fn lease_check_fails_after_a_loss_or_a_release() {
    let (cluster, redlock) = service().await;
    let guard = redlock
        .mutex("free")
        .unwrap()
        .ttl(TTL)
        .lock()
        .await
        .unwrap();
    let lease = guard.lease();
    assert_eq!((guard.check(), lease.check()), (Ok(()), Ok(())));
    cluster.take("free");
    let pages = tokio::task::spawn_blocking({
        let lease = lease.clone();
        move || -> Result<(), Loss> {
            loop {
                lease.check()?;
                std::thread::sleep(Duration::from_millis(1));
            }
        }
    });
    let loss = pages.await.unwrap().unwrap_err();
    assert_matches!(loss, Loss::Denied { .. } | Loss::Expired { .. });
    assert_eq!(
        (guard.check(), lease.check()),
        (Err(loss.clone()), Err(loss))
    );

    let guard = redlock.mutex("other").unwrap().lock().await.unwrap();
    let lease = guard.lease();
    guard.release().await.unwrap();
    assert_eq!(
        lease.check(),
        Err(Loss::Released {
            resource: "other".to_owned()
        })
    );
}

#[tokio::test(start_paused = true)]
async fn exceeding_max_wait_is_a_timeout_under_both_contention_and_outage() {
    let (cluster, redlock) = service().await;
    let taken = redlock.mutex("taken").unwrap().max_wait(WAIT);
    assert!(taken.lock().await.unwrap_err().is_timeout());
    assert!(!taken.try_lock().await.unwrap_err().is_timeout());
    let ran = taken.run(async |_| Ok::<_, NoTable>(())).await;
    assert!(ran.unwrap_err().is_timeout());
    cluster.cut_off();
    let outage = redlock.lock("free").max_wait(WAIT).await.unwrap_err();
    assert!(outage.is_timeout() && !outage.is_contended());
}

/// After a timeout, the client limits its attempts, and slow nodes cannot serve the burst in time.
#[tokio::test(start_paused = true)]
async fn a_try_that_is_held_back_until_its_time_ends_reports_not_sent() {
    let cluster = InProcessCluster::new();
    let redlock = cluster.connect().await;
    drop(redlock.try_lock("quick").await.unwrap()); // shows that the nodes are near
    cluster.delay(Duration::from_millis(260));
    redlock.try_lock("timed out").await.unwrap_err();
    cluster.delay(Duration::from_millis(150));
    let tries = (0..200).map(|number| redlock.try_lock(format!("free:{number}")));
    let results = join_all(tries).await;
    let errors: Vec<_> = results.into_iter().filter_map(Result::err).collect();
    assert!(!errors.is_empty());
    for error in errors {
        let failure = error.votes().unwrap().failures().next();
        assert_matches!(failure, Some((_, NodeFailure::NotSent)));
        assert!(error.is_retryable() && !error.is_contended(), "{error}");
    }
}
