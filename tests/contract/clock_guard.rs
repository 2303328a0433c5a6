//! The clock guard: a node votes only if its clock cannot have expired a lock early.

use std::time::Duration;

use redlock_quorum::testing::{Clients, ClockStep, Link, Linked, LocalCluster, Reply};
use redlock_quorum::{Guard, QuarantineCause, Redlock, RedlockBuilder};

use crate::support::{
    SLACK, all_replied, all_up, eventually, is_kvrocks, key_set, now, plant, quarantine, run,
    try_lock, value,
};

const KEY: &str = "job";
/// Longer than what happens while a lock is held.
const TTL: Duration = Duration::from_secs(40);
/// Ends every lease, and is less than the largest distance of clocks for fencing tokens.
const STEP: ClockStep = ClockStep::Forward(Duration::from_secs(50));
const UNEQUAL_STEPS: [(usize, ClockStep); 2] =
    [(0, STEP), (1, ClockStep::Forward(Duration::from_secs(80)))];
const STEPPED: Option<QuarantineCause> = Some(QuarantineCause::Stepped);

fn nodes(nodes: usize) -> LocalCluster {
    let cluster = LocalCluster::builder().nodes(nodes);
    cluster.adjustable_clocks().start().unwrap()
}

fn builder(cluster: &LocalCluster) -> RedlockBuilder {
    crate::support::builder(cluster).ttl(TTL).max_ttl(TTL)
}

async fn client(cluster: &LocalCluster) -> Redlock {
    builder(cluster).connect().await.unwrap()
}

async fn without_guard(builder: RedlockBuilder) -> Redlock {
    builder.dangerous_no_clock_guard().connect().await.unwrap()
}

/// Why the grants of the first three nodes do not count.
fn causes(redlock: &Redlock) -> [Option<QuarantineCause>; 3] {
    [0, 1, 2].map(|node| match quarantine(redlock, node) {
        // Kvrocks shows a restart only by its uptime. A step between the `INFO` and the `TIME` of
        // one observation therefore looks like a restart too, and that cause hides the step.
        Some(QuarantineCause::Restarted) if is_kvrocks() => STEPPED,
        cause => cause,
    })
}

/// Like [`gets_the_lock`], but waits for the rollback of other clients' recent attempts.
async fn soon_gets_the_lock(redlock: &Redlock) -> bool {
    for _ in 0..1000 {
        if gets_the_lock(redlock).await {
            return true;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    false
}

async fn gets_the_lock(redlock: &Redlock) -> bool {
    let Ok(guard) = try_lock(redlock, KEY).await else {
        return false;
    };
    // Otherwise the next client may come before the release.
    let _ = guard.release().await;
    true
}

/// The best-known objection to Redlock: the clocks of two of three nodes are stepped, one after the
/// other.
#[tokio::test(flavor = "multi_thread")]
async fn a_running_client_is_refused_a_held_lock_after_two_of_three_clocks_jump() {
    let cluster = nodes(3);
    let running = client(&cluster).await;
    let reckless = without_guard(builder(&cluster)).await;
    let guard = hold_on_three_nodes(&cluster).await;
    for (node, step) in UNEQUAL_STEPS {
        cluster.step_clock(node, step).unwrap();
        assert!(
            !gets_the_lock(&running).await,
            "the reading that comes with the grant shows the step"
        );
    }
    until_both_steps_are_detected(&running).await;
    assert!(
        soon_gets_the_lock(&reckless).await && guard.is_valid(),
        "without the guard there are two holders"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_client_detects_two_clock_jumps_if_its_first_quorum_has_a_correct_clock() {
    for late_node in [0, 1] {
        let (_linked, _guard, newcomer) = connect_after_unequal_steps(late_node).await;
        until_both_steps_are_detected(&newcomer).await;
        assert!(!gets_the_lock(&newcomer).await);
    }
}

/// A gap that `docs/safety.md` lists. The first two nodes look as if they had been idle for 50 s,
/// so the client records a new offset between their clocks. The third clock then seems to have been
/// set back.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_client_gets_a_held_lock_if_all_clocks_of_its_first_quorum_have_jumped() {
    let (_linked, guard, newcomer) = connect_after_unequal_steps(2).await;
    all_up(&newcomer).await;
    assert!(soon_gets_the_lock(&newcomer).await && guard.is_valid());
}

/// The holder has no clock guard, so that its lease stays valid whatever the nodes' clocks do.
async fn hold_on_three_nodes(cluster: &LocalCluster) -> Guard {
    let holder = without_guard(builder(cluster)).await;
    let guard = holder.lock(KEY).await.unwrap();
    eventually(SLACK, "every node has the key", || {
        (0..3).all(|node| value(cluster, node, KEY).is_some())
    })
    .await;
    guard
}

/// Steps two of three clocks while the lock is held, and then connects a client. It reaches
/// `late_node` only after it has observed the other two nodes.
async fn connect_after_unequal_steps(late_node: usize) -> (Linked<LocalCluster>, Guard, Redlock) {
    let linked = Linked::new(nodes(3), 1).unwrap();
    let cluster = linked.nodes();
    let _recorder = client(cluster).await;
    eventually(SLACK, "each node has offsets to both peers", || {
        (0..3).all(|node| recorded_offsets(cluster, node) == 2)
    })
    .await;
    let guard = hold_on_three_nodes(cluster).await;
    for (node, step) in UNEQUAL_STEPS {
        cluster.step_clock(node, step).unwrap();
    }
    linked.set_link(Clients::All, late_node, Link::Reset);
    let newcomer = builder(cluster).nodes(linked.urls(0));
    let newcomer = newcomer.connect().await.unwrap();
    linked.set_link(Clients::All, late_node, Link::Open);
    (linked, guard, newcomer)
}

fn recorded_offsets(cluster: &LocalCluster, node: usize) -> usize {
    let Ok(Reply::Array(fields)) = cluster.command(node, &["HKEYS", "redlock-quorum:node"]) else {
        return 0;
    };
    let names = fields.iter().filter_map(Reply::text);
    names.filter(|name| name.starts_with("clock:")).count()
}

async fn until_both_steps_are_detected(redlock: &Redlock) {
    eventually(SLACK, "both steps are detected", || {
        causes(redlock) == [STEPPED, STEPPED, None]
    })
    .await;
}

/// All nodes run on one host, or share a time source that was corrected. The bug: a second client
/// mistook the jump for a pause of its own clock, and acquired the lock at once, unnoticed by the
/// holder.
#[tokio::test(flavor = "multi_thread")]
async fn a_jump_of_all_clocks_invalidates_the_lease_before_another_client_acquires() {
    for down in [None, Some(2)] {
        let cluster = &nodes(3);
        let first = client(cluster).await;
        let second = client(cluster).await;
        down.into_iter()
            .for_each(|node| cluster.kill(node).unwrap());
        let guard = first.lock(KEY).await.unwrap();
        all_replied(&first).await;
        assert!(!gets_the_lock(&second).await);
        std::thread::scope(|scope| {
            for node in (0..3).filter(|node| Some(*node) != down) {
                scope.spawn(move || cluster.step_clock(node, STEP).unwrap());
            }
        });
        assert!(soon_gets_the_lock(&second).await);
        assert!(
            !guard.is_valid(),
            "its client has read the clocks, too; without node {down:?}"
        );
    }
}

/// A gap that `docs/safety.md` lists. A running client takes equal jumps of a quorum of clocks for
/// a stop of its own clock, and waits only until connected holders have noticed them. A holder that
/// is cut off notices nothing, and neither does the owner of a token lock, as with `redlock serve`.
#[tokio::test(flavor = "multi_thread")]
async fn a_running_client_gets_a_held_lock_after_equal_jumps_if_the_holder_reads_no_clock() {
    let linked = Linked::new(nodes(3), 1).unwrap();
    let cluster = linked.nodes();
    let running = client(cluster).await;
    let holder = builder(cluster).nodes(linked.urls(0));
    let holder = holder.connect().await.unwrap();
    all_up(&running).await;
    let began = now();
    let guard = holder.lock(KEY).await.unwrap();
    let token_lock = running.token_lock("import").unwrap();
    token_lock.take("first", TTL).await.unwrap();
    for node in 0..3 {
        key_set(cluster, node, KEY).await;
        key_set(cluster, node, "import").await;
    }
    (0..3).for_each(|node| linked.set_link(Clients::All, node, Link::Cut));
    std::thread::scope(|scope| {
        for node in 0..3 {
            scope.spawn(move || cluster.step_clock(node, STEP).unwrap());
        }
    });
    assert!(soon_gets_the_lock(&running).await && guard.is_valid());
    token_lock.take("second", TTL).await.unwrap();
    assert!(began.elapsed() < TTL, "the first token lock has expired");
}

/// The example that is usually held against Redlock: the first client has three of five nodes and
/// is cut off. The clock of one of them jumps forward, and another client reaches that one and the
/// other two. The test runs with a long-running client, and with a new one.
#[tokio::test(flavor = "multi_thread")]
async fn a_clock_jump_during_a_holders_partition_allows_no_second_holder() {
    let linked = Linked::new(nodes(5), 2).unwrap();
    let cluster = linked.nodes();
    let client = |links: usize| builder(cluster).nodes(linked.urls(links)).connect();
    let first = client(0).await.unwrap();
    let second = client(1).await.unwrap();
    for node in [3, 4] {
        plant(cluster, node, KEY);
    }
    let guard = first.lock(KEY).await.unwrap();
    all_replied(&first).await;
    (0..5).for_each(|node| linked.set_link(Clients::One(0), node, Link::Cut));
    for node in [3, 4] {
        run(cluster, node, &["DEL", KEY]);
    }
    (0..2).for_each(|node| linked.set_link(Clients::One(1), node, Link::Cut));
    cluster.step_clock(2, STEP).unwrap();
    let newcomer = client(1).await.unwrap();
    for _ in 0..50 {
        assert!(!gets_the_lock(&second).await && !gets_the_lock(&newcomer).await);
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(causes(&newcomer)[2], STEPPED);
    let reckless = without_guard(builder(cluster).nodes(linked.urls(1))).await;
    assert!(
        soon_gets_the_lock(&reckless).await && guard.is_valid(),
        "without the guard there are two holders"
    );
}

/// The bug: clients that came afterwards, as `redlock run` in a crontab, got no lock for twenty seconds and
/// more.
#[tokio::test(flavor = "multi_thread")]
async fn setting_a_node_clock_back_causes_no_quarantine() {
    let cluster = nodes(3);
    let redlock = client(&cluster).await;
    assert!(gets_the_lock(&redlock).await);
    for back in [400, 50_000] {
        cluster
            .step_clock(0, ClockStep::Backward(Duration::from_millis(back)))
            .unwrap();
        for redlock in [&redlock, &client(&cluster).await] {
            assert_eq!(causes(redlock), [None; 3]);
            assert!(gets_the_lock(redlock).await);
        }
    }
}

/// One client allows a drift of 9 %, as the settings advise where chrony may slew at its fastest,
/// and the other 1 %. Two clocks are slewed by 8 %, so that keys of 10 s are gone after 9.3 s. The
/// bug: the first client was granted the lock then, up to 0.1 s before the lease of the second one
/// was over.
#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_allows_more_drift_waits_for_the_leases_of_one_that_allows_less() {
    let cluster = &nodes(3);
    let ttl = Duration::from_secs(10);
    let client = |factor| {
        let builder = builder(cluster).ttl(ttl);
        builder.clock_drift_factor(factor).connect()
    };
    let strict = client(0.01).await.unwrap();
    let lax = client(0.09).await.unwrap();
    let began = now();
    // On the first two nodes only.
    plant(cluster, 2, KEY);
    let guard = strict.lock(KEY).await.unwrap();
    all_replied(&strict).await;
    std::thread::scope(|scope| {
        for node in [0, 1] {
            scope.spawn(move || cluster.set_clock_rate(node, 80_000).unwrap());
        }
    });
    // A client restores a denied key for a second at most.
    tokio::time::sleep(Duration::from_secs(1)).await;
    all_replied(&strict).await;
    run(cluster, 2, &["DEL", KEY]);
    assert!(soon_gets_the_lock(&lax).await);
    assert!(!guard.is_valid(), "{:?} are left", guard.remaining());
    // The wait lasts a TTL, less the holder's drift and the time that the node clocks have gained.
    assert!(began.elapsed() > ttl.mul_f64(0.95), "{:?}", began.elapsed());
}
