//! One tick. Replicas of one cluster share a clock, so a test shifts the lateness that a replica
//! accepts to stand for a clock that is behind.

use std::assert_matches;
use std::cell::Cell;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use redlock_quorum::TickOutcome::{AlreadyClaimed, Ran};
use redlock_quorum::testing::InProcessCluster;
use redlock_quorum::{LockError, Loss, PeriodicJob, Redlock, TickError, TickOutcome};
use tokio::time::{sleep, timeout};

use crate::{JOB, SECOND, millis};

type TickResult = Result<TickOutcome<()>, TickError<!>>;

pub(crate) async fn replica(cluster: &InProcessCluster) -> PeriodicJob {
    cluster.connect().await.periodic_job(JOB).unwrap()
}

/// Runs a job that takes no time.
pub(crate) async fn run(job: &PeriodicJob, tick: SystemTime) -> TickResult {
    job.run_once(tick, async |_, _| Ok(())).await
}

/// Work that counts its runs, and panics if they overlap.
#[derive(Default)]
struct Work {
    duration: Duration,
    started: Cell<u32>,
    finished: Cell<u32>,
}

impl Work {
    fn lasting(duration: Duration) -> Self {
        Self {
            duration,
            ..Self::default()
        }
    }

    async fn run(&self, job: &PeriodicJob, tick: SystemTime) -> TickResult {
        job.run_once(tick, async |_, _| {
            assert_eq!(self.started, self.finished);
            self.started.set(self.started.get() + 1);
            sleep(self.duration).await;
            self.finished.set(self.finished.get() + 1);
            Ok(())
        })
        .await
    }
}

#[tokio::test(start_paused = true)]
async fn the_job_gets_its_tick_and_the_guard_of_the_fixed_name() {
    let cluster = InProcessCluster::new();
    let settings = Redlock::builder().key_prefix("shop:");
    let redlock = cluster.connect_with(settings).await.unwrap();
    let job = redlock.periodic_job(JOB).unwrap().owner("web-1");
    let scheduled = cluster.now() - SECOND;
    let outcome = job.run_once(scheduled, async |tick, guard| {
        assert!(guard.fence() > 0);
        anyhow::Ok((tick, guard.resource().to_owned()))
    });
    assert_eq!(outcome.await.unwrap(), Ran((scheduled, JOB.to_owned())));
    assert_eq!(redlock.holder(JOB).await.unwrap(), None);
    let claim = format!("{JOB}:{}", millis(scheduled));
    let holder = redlock.holder(claim).await.unwrap().unwrap();
    assert!(holder.to_string().contains("web-1"), "{holder}");
    assert_eq!(run(&job, scheduled).await, Ok(AlreadyClaimed));
}

/// Runs a tick on `first`, and then on a replica that has the lateness `other`, and is as late and
/// as far behind as it may be, with a skew of 5 s.
async fn repeats(first: (u32, u32), other: u32) -> bool {
    let cluster = InProcessCluster::new();
    let (lateness, skew) = first;
    let first = replica(&cluster).await.max_lateness(SECOND * lateness);
    let first = first.tolerated_skew(SECOND * skew);
    let behind = replica(&cluster).await.max_lateness(SECOND * (other + 5));
    let tick = cluster.now();
    assert_eq!(run(&first, tick).await, Ok(Ran(())));
    sleep(SECOND * (other + 4)).await;
    run(&behind, tick).await.unwrap() == Ran(())
}

#[tokio::test(start_paused = true)]
async fn raising_the_lateness_repeats_no_tick_in_two_deploys_but_does_in_one() {
    // The lateness and the tolerated skew, in seconds.
    let old = (1, 5);
    let between = (1, 14);
    let new = (10, 5);
    for (one, other) in [(old, old), (old, between), (between, new)] {
        assert!(!repeats(one, other.0).await, "{one:?} {other:?}");
        assert!(!repeats(other, one.0).await, "{other:?} {one:?}");
    }
    assert!(repeats(old, new.0).await);
}

/// After the wait that `max_lateness` prescribes, no replica of the second deploy accepts a tick
/// from before the first, whose short claim has expired.
#[tokio::test(start_paused = true)]
async fn the_new_lateness_plus_the_skew_is_just_enough_time_between_the_deploys() {
    let old = Duration::from_secs(30);
    let new = Duration::from_mins(5);
    let skew = Duration::from_secs(150);
    let wait = new + skew;
    for (waited, is_repeated) in [(wait, false), (wait - SECOND * 5, true)] {
        let cluster = InProcessCluster::new();
        let before = replica(&cluster).await.max_lateness(old);
        let tick = cluster.now();
        assert_eq!(run(&before.tolerated_skew(skew), tick).await, Ok(Ran(())));
        sleep(waited).await;
        let behind = replica(&cluster).await.max_lateness(new + skew);
        assert_eq!(run(&behind, tick).await == Ok(Ran(())), is_repeated);
    }
}

#[tokio::test(start_paused = true)]
async fn a_claim_lasts_180_s_after_its_tick_whatever_max_hold_is() {
    for early in [0, 600] {
        let cluster = InProcessCluster::new();
        let redlock = cluster.connect().await;
        let job = redlock.periodic_job(JOB).unwrap().max_hold(SECOND);
        let tick = cluster.now() + SECOND * early;
        assert_eq!(run(&job, tick).await, Ok(Ran(())));
        let claim = format!("{JOB}:{}", millis(tick));
        redlock.shutdown().await;
        drop((job, redlock));
        for (pause, is_claimed) in [(early + 179, true), (2, false)] {
            sleep(SECOND * pause).await;
            let holder = cluster.connect().await.holder(&claim).await.unwrap();
            assert_eq!(holder.is_some(), is_claimed);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_tick_that_is_too_old_before_or_after_the_attempt_is_skipped() {
    let cluster = InProcessCluster::new();
    let patient = Redlock::builder().node_timeout(SECOND * 3);
    let redlock = cluster.connect_with(patient).await.unwrap();
    let job = redlock.periodic_job(JOB).unwrap();
    cluster.delay(SECOND / 2);
    let almost = cluster.now() - SECOND * 30 + SECOND / 4;
    for tick in [almost, almost - SECOND, UNIX_EPOCH - SECOND] {
        let result = run(&job, tick).await;
        assert_matches!(result, Err(TickError::TooLate { .. }));
    }
}

#[tokio::test(start_paused = true)]
async fn an_outage_delays_the_run_and_never_counts_as_a_claim() {
    for outage in [20, 40] {
        let cluster = InProcessCluster::new();
        let job = replica(&cluster).await;
        cluster.cut_off();
        let (result, ()) = tokio::join!(run(&job, cluster.now()), async {
            sleep(SECOND * outage).await;
            cluster.reconnect();
        });
        match result {
            Ok(Ran(())) => assert_eq!(outage, 20),
            Err(TickError::NotClaimed(LockError::NoQuorum { .. })) => assert_eq!(outage, 40),
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_run_is_not_repeated_and_the_next_tick_runs() {
    let cluster = InProcessCluster::new();
    let crashing = cluster.connect().await;
    let job = crashing.periodic_job(JOB).unwrap();
    let tick = cluster.now();
    let work = Work::lasting(SECOND * 60);
    let mut interrupted = Box::pin(work.run(&job, tick));
    timeout(SECOND, &mut interrupted).await.unwrap_err();
    assert_eq!(work.started.get(), 1);
    // As in a crash, the lock is neither renewed nor released.
    crashing.drain(Duration::ZERO).await;
    sleep(SECOND * 11).await;

    let survivor = replica(&cluster).await;
    assert_eq!(run(&survivor, tick).await, Ok(AlreadyClaimed));
    assert_eq!(run(&survivor, tick + SECOND).await, Ok(Ran(())));
}

#[tokio::test(start_paused = true)]
async fn a_long_run_delays_the_next_tick_and_after_max_wait_skips_it() {
    for (duration, runs) in [(SECOND * 20, 2), (SECOND * 40, 1)] {
        let cluster = InProcessCluster::new();
        let first = replica(&cluster).await;
        let second = replica(&cluster).await;
        let work = Work::lasting(duration);
        let (earlier, later) = tokio::join!(work.run(&first, cluster.now()), async {
            sleep(SECOND).await;
            work.run(&second, cluster.now()).await
        });
        assert_eq!(earlier, Ok(Ran(())));
        let is_skipped = matches!(later, Err(TickError::NotStarted(error)) if error.is_contended());
        assert_eq!(is_skipped, runs == 1);
        assert_eq!(work.finished.get(), runs);
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_lock_cancels_the_run() {
    let cluster = InProcessCluster::new();
    let job = replica(&cluster).await;
    let work = Work::lasting(SECOND * 60);
    let (result, ()) = tokio::join!(work.run(&job, cluster.now()), async {
        sleep(SECOND).await;
        cluster.remove(JOB);
    });
    assert_matches!(result, Err(TickError::Lost(Loss::Denied { .. })));
    assert_eq!((work.started.get(), work.finished.get()), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn an_error_or_a_panic_is_returned_and_keeps_the_claim() {
    let cluster = InProcessCluster::new();
    let job = replica(&cluster).await.max_wait(SECOND);
    let tick = cluster.now();
    let failed = job.run_once(tick, async |_, _| Err::<(), _>("no table"));
    assert_eq!(failed.await, Err(TickError::Failed("no table")));
    let row = 7;
    let panicked = job.run_once(tick + SECOND, async |_, _| panic!("row {row}"));
    let panicked: TickResult = panicked.await;
    assert_eq!(panicked, Err(TickError::Panicked("row 7".to_owned())));
    for (later, outcome) in [(0, AlreadyClaimed), (1, AlreadyClaimed), (2, Ran(()))] {
        assert_eq!(run(&job, tick + SECOND * later).await, Ok(outcome));
    }
}

#[tokio::test(start_paused = true)]
async fn bad_options_get_an_error_before_any_tick_is_claimed() {
    let cluster = InProcessCluster::new();
    let redlock = cluster.connect().await;
    assert!(redlock.periodic_job("n".repeat(498)).is_ok());
    assert!(redlock.periodic_job("n".repeat(499)).is_err());
    let job = || redlock.periodic_job(JOB).unwrap();
    let schedule_error = |job: PeriodicJob, interval| {
        let schedule = job.run_every(interval, async |_, _| anyhow::Ok(()));
        schedule.err().unwrap()
    };
    let error = schedule_error(job(), Duration::ZERO);
    assert_eq!(error.to_string(), "interval: 0ns; must be at least 1ms");
    let error = schedule_error(job().offset(SECOND), SECOND).to_string();
    assert_eq!(error, "offset: 1s; must be less than the interval, 1s");
    let tick = cluster.now();
    for (bad, name) in [
        (job().max_lateness(Duration::ZERO), "max_lateness"),
        (job().tolerated_skew(Duration::MAX), "tolerated_skew"),
        (job().max_hold(Duration::ZERO), "max_hold"),
        (job().ttl(SECOND * 60), "ttl"),
    ] {
        let error = schedule_error(bad.clone(), SECOND);
        assert_matches!(error, LockError::Invalid(_));
        assert!(error.to_string().contains(name), "{error}");
        assert_eq!(run(&bad, tick).await, Err(TickError::NotClaimed(error)));
    }
    let distant = run(&job(), tick + SECOND * 400 * 86_400).await;
    let message = distant.unwrap_err().to_string();
    assert!(message.ends_with("less than a year ahead"), "{message}");
    assert_eq!(run(&job(), tick).await, Ok(Ran(())));
}
