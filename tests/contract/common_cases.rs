//! Guarantees that hold in every topology and for every kind of lock, as long as a quorum is
//! available.

use std::assert_matches;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use redlock_quorum::{ExtendError, Guard, LockError, Loss, Released, Retry};

use crate::support::{
    FOREIGN, LONG, Random, SLACK, all_replied, calls, contended, deadline, eventually, failures,
    give_back, key_set, lost, no_keys, no_quorum, now, plant, pttl, run, value,
};
use crate::topology::{World, cases};

cases!(
    one_owner_at_a_time: one four one_dead two_paused mutex multi writer slot leader clusters clusters_multi clusters_writer clusters_slot;
    released_on_drop: two_paused multi writer slot leader;
    released_on_panic: ;
    a_dropped_attempt_leaves_no_key: two_paused multi writer slot leader;
    a_dropped_wait_leaves_no_key: two_paused multi writer slot leader clusters clusters_multi clusters_writer clusters_slot;
    a_contended_attempt_leaves_no_key: four two_paused multi writer slot leader;
    an_attempt_without_a_quorum_leaves_no_key: four one_dead multi writer slot;
    keys_of_a_too_late_attempt_do_not_block_the_next_attempt: two_paused multi writer slot leader;
    a_deleted_key_is_restored_and_overwritten_keys_are_reported_as_a_loss: multi writer slot leader;
    extend_does_not_revive_an_expired_lease: one multi writer slot leader;
    extending_after_the_keys_are_gone_reports_a_loss: two_paused multi writer slot leader;
    extending_with_a_shorter_ttl_does_not_shorten_the_lease: multi writer slot leader;
    another_owners_key_is_left_alone: multi writer slot leader;
    a_key_of_another_type_denies_the_lock_and_is_left_alone: multi writer slot leader;
    a_cancelled_wait_ends_at_once: two_paused multi writer slot;
    max_wait_is_respected_and_the_error_has_the_cause: one two_paused;
    fixed_retry_of_five_makes_exactly_five_attempts: multi writer slot;
);

async fn one_owner_at_a_time(world: World) {
    let guard = world.ours("job").lock().await.unwrap();
    assert!(guard.is_valid());
    assert!(guard.remaining() > LONG / 2 && guard.remaining() < LONG);
    assert!(world.holds("job", &guard));

    for client in [&world.redlock, &world.other] {
        let error = contended(world.of(client, "job").try_lock().await);
        assert!(error.to_string().contains("job"), "{error}");
        assert!(error.votes().unwrap().denials().count() > 0, "{error}");
    }
    assert!(guard.is_valid());

    give_back(guard).await;
    // A quorum has confirmed the release, so the lock is free at once.
    let guard = world.theirs("job").try_lock().await.unwrap();
    contended(world.ours("job").try_lock().await);
    give_back(guard).await;
    world.ends_without_keys().await;
}

async fn released_on_drop(world: World) {
    drop(world.ours("job").lock().await.unwrap());
    world.gone("job").await;
    world.ends_without_keys().await;
}

async fn released_on_panic(world: World) {
    let mutex = world.ours("job");
    let task = tokio::spawn(async move {
        let _guard = mutex.lock().await.unwrap();
        panic!("on purpose");
    });
    assert!(task.await.unwrap_err().is_panic());
    world.gone("job").await;
    world.ends_without_keys().await;
}

/// rslock, redis-lock, distributed-lock-redis: a dropped acquire future leaks its keys.
async fn a_dropped_attempt_leaves_no_key(world: World) {
    let mut random = Random::new(1);
    for round in 0..100 {
        let mutex = world.ours(&format!("job-{}", round % 7));
        let mut attempt = pin!(mutex.try_lock());
        for _ in 0..round % 5 {
            let polled = poll_fn(|cx| Poll::Ready(attempt.as_mut().poll(cx).is_ready()));
            if polled.await {
                break;
            }
            // The delay ranges from zero to about a round trip, so that each drop finds the servers
            // in another state.
            for _ in 0..random.below(200) {
                tokio::task::yield_now().await;
            }
        }
    }
    world.ends_without_keys().await;
}

async fn a_dropped_wait_leaves_no_key(world: World) {
    let mut random = Random::new(2);
    let mutexes = ["a", "b"].map(|name| world.ours(name).retry(eager()));
    let others = ["a", "b"].map(|name| world.theirs(name).retry(eager()));
    for round in 0..60 {
        let limit = random.duration_up_to(Duration::from_millis(4));
        let mutex = &mutexes[round % 2];
        let other = &others[(round / 2) % 2];
        // Some attempts succeed and are dropped with their guards, some wait for the other client.
        let _ = tokio::time::timeout(limit, async {
            tokio::join!(mutex.lock(), other.lock(), mutex.lock())
        })
        .await;
    }
    drop((mutexes, others));
    world.ends_without_keys().await;
}

/// node-redlock, redis-lock, aioredlock, redlock-py: a failed attempt leaves the keys that it has set.
async fn a_contended_attempt_leaves_no_key(world: World) {
    let planted = world.plant_against_a_quorum("job");
    if planted.len() >= world.quorum() {
        contended(world.ours("job").try_lock().await);
    } else {
        // The keys show no holder, so a try would go on until its time limit.
        let once = Retry::fixed(1, Duration::from_millis(1));
        contended(world.ours("job").retry(once).lock().await);
    }
    let expected: Vec<_> = world
        .living()
        .map(|node| planted.contains(&node).then(|| FOREIGN.to_owned()))
        .collect();
    eventually(SLACK, "only the other owner's keys are left", || {
        world.values("job") == expected
    })
    .await;
    world.ends_with_keys(&["job"]).await;
}

/// badboy's redlock, redlock-py: an error with one node down leaves the keys on the others.
async fn an_attempt_without_a_quorum_leaves_no_key(world: World) {
    // The killed nodes leave one node too few for a quorum.
    for node in world.living().skip(world.quorum() - 1) {
        world.cluster.kill(node).unwrap();
    }
    for _ in 0..3 {
        let error = no_quorum(world.ours("job").try_lock().await);
        assert!(!failures(&error).is_empty(), "{error}");
    }
    no_keys(&world.cluster).await;
    world.ends_without_keys().await;
}

/// node-redlock: an attempt takes the keys of the previous attempt for another owner's, although nobody
/// contends. The bug: the release took a detour, and the next `SET` overtook it. The attempt was denied by
/// the keys of its predecessor, and reported another owner.
async fn keys_of_a_too_late_attempt_do_not_block_the_next_attempt(world: World) {
    let floor = Duration::from_secs(5);
    let redlock = world.builder().clock_drift_floor(floor);
    let mutex = world.of(&redlock.connect().await.unwrap(), "job");
    // Drift leaves 54.4 s of a minute. The attempt demands all of that except a microsecond, and so always
    // fails.
    let valid = LONG - LONG / 100 - floor;
    let late = mutex.clone().min_validity(valid - Duration::from_micros(1));
    for round in 0..50 {
        let error = late.try_lock().await.unwrap_err();
        assert_matches!(error, LockError::TooLate { .. }, "round {round}: {error}");
        let next = mutex.try_lock().await;
        assert!(next.is_ok(), "round {round}: {next:?}");
    }
    world.ends_without_keys().await;
}

/// A node that has lost the key gets it again. Then another owner takes it on a quorum of nodes.
async fn a_deleted_key_is_restored_and_overwritten_keys_are_reported_as_a_loss(world: World) {
    let redlock = world.builder().keep_alive(true).connect().await.unwrap();
    // Longer than a pause of the machine between two renewals.
    let ttl = Duration::from_secs(6);
    let guard = world.of(&redlock, "job").ttl(ttl).lock().await.unwrap();
    all_replied(&redlock).await;
    let key = world.key("job");
    run(&world.cluster, 0, &["DEL", &key]);
    eventually(SLACK, "it is back", || {
        value(&world.cluster, 0, &key).as_deref() == Some(guard.token())
    })
    .await;
    assert!(guard.is_valid());
    world.plant_everywhere("job");
    let loss = lost(&guard).await;
    assert_matches!(loss, Loss::Denied { .. });
    drop((guard, redlock));
    world.ends_with_keys(&["job"]).await;
}

async fn is_lost(guard: &Guard) {
    let extended = guard.extend(LONG).await;
    assert_matches!(extended, Err(ExtendError::Lost { .. }));
    assert!(!guard.is_valid() && guard.remaining().is_zero());
}

/// RedLock.net, aioredlock, redsync with `WithSetNXOnExtend`: an extension revives an expired lock.
async fn extend_does_not_revive_an_expired_lease(world: World) {
    let ttl = Duration::from_millis(500);
    let guard = world.ours("job").ttl(ttl).lock().await.unwrap();
    assert!(guard.remaining() < ttl);
    world.gone("job").await;
    is_lost(&guard).await;
    assert!(world.values("job").iter().all(Option::is_none));

    let next = world.theirs("job").lock().await.unwrap();
    is_lost(&guard).await;
    assert!(next.is_valid());
    assert_eq!(guard.release().await, Ok(Released::AlreadyExpired));
    assert!(world.holds("job", &next));
    give_back(next).await;
    world.ends_without_keys().await;
}

async fn extending_after_the_keys_are_gone_reports_a_loss(world: World) {
    let deleted = world.ours("deleted").lock().await.unwrap();
    let stolen = world.ours("stolen").lock().await.unwrap();
    for node in world.living() {
        key_set(&world.cluster, node, world.key("deleted")).await;
        run(&world.cluster, node, &["DEL", &world.key("deleted")]);
        plant(&world.cluster, node, &world.key("stolen"));
    }
    for guard in [&deleted, &stolen] {
        is_lost(guard).await;
    }
    assert!(world.values("deleted").iter().all(Option::is_none));
    drop((deleted, stolen));
    world.redlock.shutdown().await;
    world.is_left_alone("stolen");
    world.ends_with_keys(&["stolen"]).await;
}

async fn extending_with_a_shorter_ttl_does_not_shorten_the_lease(world: World) {
    let guard = world.ours("job").lock().await.unwrap();
    let promised = deadline(&guard);
    // Not on all living nodes, because the client does not insist on more than a quorum.
    let living_beyond = |time| {
        let nodes = world
            .living()
            .filter(|node| pttl(&world.cluster, *node, &world.key("job")) > time);
        nodes.count() >= world.quorum()
    };
    guard.extend(Duration::from_secs(1)).await.unwrap();
    assert!(guard.remaining() > LONG / 2);
    // A tolerance, because each call translates the deadline between two clocks.
    assert!(deadline(&guard) + Duration::from_millis(1) > promised);
    assert!(living_beyond(LONG / 2));

    let longer = LONG * 2;
    guard.extend(longer).await.unwrap();
    assert!(guard.remaining() > LONG && guard.remaining() < longer);
    assert!(living_beyond(LONG));
    give_back(guard).await;
    world.ends_without_keys().await;
}

async fn another_owners_key_is_left_alone(world: World) {
    let released = world.ours("released").lock().await.unwrap();
    let dropped = world.ours("dropped").lock().await.unwrap();
    for key in ["released", "dropped", "denied"] {
        world.plant_everywhere(key);
    }
    assert_eq!(released.release().await, Ok(Released::AlreadyExpired));
    drop(dropped);
    contended(world.ours("denied").try_lock().await);
    // Every living node has answered, so all releases have taken effect.
    world.redlock.shutdown().await;
    for key in ["released", "dropped", "denied"] {
        world.is_left_alone(key);
    }
    world
        .ends_with_keys(&["released", "dropped", "denied"])
        .await;
}

async fn a_key_of_another_type_denies_the_lock_and_is_left_alone(world: World) {
    let replaced = world.ours("replaced").lock().await.unwrap();
    // In one step: the lock's own command may still be on its way to a node that was not needed.
    let replace = "redis.call('DEL', KEYS[1]) return redis.call('RPUSH', KEYS[1], 'x', 'y')";
    for node in world.living() {
        for list in ["replaced", "list"] {
            let replace = ["EVAL", replace, "1", &world.key(list)];
            run(&world.cluster, node, &replace);
        }
    }
    no_quorum(world.ours("list").try_lock().await);
    is_lost(&replaced).await;
    assert_eq!(replaced.release().await, Ok(Released::AlreadyExpired));
    world.redlock.shutdown().await;
    for node in world.living() {
        for list in ["replaced", "list"] {
            let items = ["LLEN", &world.key(list)];
            let items = world.cluster.command(node, &items).unwrap();
            assert_eq!(items.int(), Some(2), "{list}");
        }
    }
    world.ends_with_keys(&["replaced", "list"]).await;
}

/// The command that each attempt sends once, for its fencing token.
const ATTEMPT: &str = "zadd";

/// node-redlock cannot cancel a waiting acquire.
async fn a_cancelled_wait_ends_at_once(world: World) {
    let guard = world.theirs("job").lock().await.unwrap();
    let mutex = world.ours("job").max_wait(LONG);
    let attempts = |node| calls(&world.cluster, node, ATTEMPT);
    let node = world.living().start;
    // The holder's own command may have missed the decision.
    eventually(SLACK, "the holder has asked", || attempts(node) >= 1).await;
    let before = attempts(node);
    let waiter = tokio::spawn(async move { mutex.lock().await });
    // The waiter has been denied once, and waits.
    eventually(SLACK, "the waiter tries", || attempts(node) > before).await;
    let cancelled = now();
    waiter.abort();
    assert!(waiter.await.unwrap_err().is_cancelled());
    assert!(cancelled.elapsed() < SLACK);
    assert!(guard.is_valid());
    eventually(SLACK, "only the holder's keys are left", || {
        let values = world.values("job");
        values.iter().flatten().all(|value| value == guard.token())
    })
    .await;
    give_back(guard).await;
    world.ends_without_keys().await;
}

/// redlock, rslock, pottery: a wait never ends. distributed-lock-redis: a wait ends at once.
async fn max_wait_is_respected_and_the_error_has_the_cause(world: World) {
    let guard = world.theirs("job").lock().await.unwrap();
    // Longer than a pause of the machine, because an attempt that is cut short says nothing of the
    // other owner.
    let max_wait = Duration::from_secs(2);
    let mutex = world.ours("job").max_wait(max_wait);
    let started = now();
    let error = mutex.lock().await.unwrap_err();
    let waited = started.elapsed();
    assert!(
        waited >= max_wait && waited < max_wait + SLACK,
        "{waited:?}"
    );
    assert_matches!(&error, LockError::Timeout { max_wait: said, .. } if *said == max_wait);
    assert_matches!(error.reason(), LockError::Contended { .. }, "{error}");
    assert!(error.votes().unwrap().denials().count() > 0, "{error}");
    give_back(guard).await;
    world.ends_without_keys().await;
}

/// rslock, node-redlock and redlock-universal make one attempt more than configured.
async fn fixed_retry_of_five_makes_exactly_five_attempts(world: World) {
    world.plant_everywhere("job");
    let pause = Duration::from_millis(30);
    let attempts = || {
        let nodes = world.living();
        let attempts = nodes.map(|node| calls(&world.cluster, node, ATTEMPT));
        attempts.collect::<Vec<_>>()
    };
    let before = attempts();
    let started = now();
    let mutex = world.ours("job").retry(Retry::fixed(5, pause));
    contended(mutex.lock().await);
    assert!(started.elapsed() >= 4 * pause, "four pauses");
    world.redlock.shutdown().await;
    let made = attempts().into_iter().zip(before);
    let made: Vec<u64> = made.map(|(after, before)| after - before).collect();
    assert!(made.iter().all(|made| *made <= 5), "{made:?}");
    // A decided attempt withdraws the commands that are still in the process.
    let deciding = world.living().len() + 1 - world.quorum();
    assert!(made.iter().sum::<u64>() >= 5 * deciding as u64, "{made:?}");
    world.ends_with_keys(&["job"]).await;
}

fn eager() -> Retry {
    Retry::exponential(Duration::from_millis(1), Duration::from_millis(4))
}
