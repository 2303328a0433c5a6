//! Scenarios for a client that waits for many locks while there is no quorum. Its attempts must not
//! grow with the number of its waiters, and yet no waiter may miss the end of the outage.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};
use redlock_sim::{Data, Persistence};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::types::Resource;
use crate::verification::simulation::rig::fleet::Fleet;
use crate::verification::simulation::rig::locks::{self, LockKind};
use crate::verification::simulation::rig::network::SimServer;
use crate::verification::simulation::rig::open_load::{Call, SECOND, Service};
use crate::{LockError, Redlock, Retry};

const MILLISECOND: Duration = Duration::from_millis(1);
const CROWD: usize = 1000;
/// How soon after the return of the quorum a waiter must have its lock.
const SERVED_WITHIN: Duration = Duration::from_millis(500);

fn redlock(service: &Service) -> &Redlock {
    &service.clients[0].redlock
}

/// Starts a client, and kills its nodes. No quarantine will delay their return.
async fn start_outage() -> Arc<Service> {
    let service = Service::start_with(1, Fleet::builder().dangerous_no_restart_guard()).await;
    let servers = service.fleet.network.servers();
    servers.iter().for_each(|server| server.crash());
    service
}

/// Restarts the nodes after `lasts`. Returns the time at which the client has a quorum again.
async fn end_outage(service: &Service, lasts: Duration) -> Duration {
    sleep(lasts).await;
    let servers = service.fleet.network.servers();
    servers.iter().for_each(|server| server.restart(Data::Kept));
    while !redlock(service).has_quorum() {
        sleep(MILLISECOND).await;
    }
    service.now()
}

/// Starts `count` calls, each of which acquires and drops a lock of its own.
fn start_waiters(service: &Service, call: Call, count: usize) -> JoinSet<Result<(), LockError>> {
    let names = (0..count).map(|number| format!("lock:{number}"));
    let calls = names.map(|name| acquire_and_drop(redlock(service).clone(), call, name));
    calls.collect()
}

async fn acquire_and_drop(redlock: Redlock, call: Call, name: String) -> Result<(), LockError> {
    // `locks::acquire` gives all locks of this kind the same names.
    if call.kind == LockKind::Multi {
        let multi = redlock.multi([format!("{name}:second"), name]).unwrap();
        return multi.max_wait(call.options.max_wait).lock().await.map(drop);
    }
    let acquiring = locks::acquire(&redlock, call.kind, &name, call.options);
    acquiring.await.map(drop)
}

/// Returns the attempts per second of `count` waiters. The period spans the longest sleep.
async fn steady_attempt_rate(kind: LockKind, count: usize) -> u64 {
    const PERIOD: Duration = Duration::from_secs(15);
    let service = start_outage().await;
    let _waiters = start_waiters(&service, Call::new(kind), count);
    sleep(SECOND * 5).await;
    let before = redlock(&service).stats().attempts.no_quorum;
    sleep(PERIOD).await;
    (redlock(&service).stats().attempts.no_quorum - before) / PERIOD.as_secs()
}

#[tokio::test(start_paused = true)]
async fn ten_times_the_waiters_make_at_most_twice_the_attempts() {
    for kind in LockKind::ALL {
        let of_few = steady_attempt_rate(kind, CROWD / 10).await;
        let of_many = steady_attempt_rate(kind, CROWD).await;
        println!("{kind:?}: {of_few} and {of_many} attempts per second");
        assert!((1..=2 * of_few).contains(&of_many), "{kind:?}");
    }
}

/// The crowd times out, and leaves a candidate that has counted on its retries. Of the two other
/// callers, one is not polled, and one pauses for longer than the outage lasts.
#[tokio::test(start_paused = true)]
async fn a_candidate_that_outlasts_a_crowd_leads_soon_after_the_outage() {
    let service = start_outage().await;
    let mut unpolled = redlock(&service).lock("kept");
    timeout(SECOND, &mut unpolled).await.unwrap_err();
    let call = Call::new(LockKind::Mutex).with_max_wait(SECOND * 2);
    let _crowd = start_waiters(&service, call, CROWD);
    sleep(SECOND / 2).await;
    let rarely = Retry::exponential(SECOND * 30, SECOND * 30);
    tokio::spawn(redlock(&service).lock("report").retry(rarely));
    let election = redlock(&service).election("leader").unwrap();
    let ending = end_outage(&service, MILLISECOND * 2500);
    let (leadership, ended) = join(election.campaign(), ending).await;
    let _leadership = leadership.unwrap();
    assert!(service.now() - ended <= SERVED_WITHIN);
}

/// The nodes are full at first, and then refuse the crowd for lack of a permission. So only the
/// candidate's own attempt can get a quorum.
#[tokio::test(start_paused = true)]
async fn a_candidate_beside_a_refused_crowd_leads_soon_after_the_outage() {
    let service = Service::start(1).await;
    for server in service.fleet.network.servers() {
        server.with(|server| server.set_full(true));
    }
    let _crowd = start_waiters(&service, Call::new(LockKind::Multi), CROWD);
    sleep(SECOND).await;
    let election = redlock(&service).election("leader").unwrap();
    let ending = async {
        sleep(SECOND * 2).await;
        for server in service.fleet.network.servers() {
            server.with(|server| {
                server.set_full(false);
                for user in server.settings_mut().users.values_mut() {
                    user.denied.insert("exists".to_owned());
                }
            });
        }
        service.now()
    };
    let (leadership, ended) = join(election.campaign(), ending).await;
    let _leadership = leadership.unwrap();
    assert!(service.now() - ended <= SERVED_WITHIN);
    assert_eq!(redlock(&service).stats().attempts.won, 1);
}

#[tokio::test(start_paused = true)]
async fn a_crowd_and_short_calls_behind_it_are_served_soon_after_the_outage() {
    let service = start_outage().await;
    let crowd = start_waiters(&service, Call::new(LockKind::Mutex), CROWD);
    let ended = end_outage(&service, SECOND * 6).await;
    let short = Call::new(LockKind::Mutex).with_max_wait(MILLISECOND * 300);
    let followers = start_waiters(&service, short, 100);
    let results = join_all([crowd, followers].map(JoinSet::join_all)).await;
    results.into_iter().flatten().for_each(Result::unwrap);
    assert!(service.now() - ended <= SERVED_WITHIN);
}

/// The attempts of a crowd time out, and the nodes stay so slow that the limiter holds callers back.
#[tokio::test(start_paused = true)]
async fn calls_whose_attempts_have_timed_out_go_before_later_calls() {
    let service = Service::start(1).await;
    let call = Call::new(LockKind::Mutex);
    Arc::clone(&service).call(call).await;
    service.add_distance(MILLISECOND * 150);
    let arriving_later = async {
        service.pause_nodes(MILLISECOND * 150).await;
        sleep(MILLISECOND * 450).await;
        service.burst(call, CROWD).await
    };
    let (mut later, earlier) = join(arriving_later, service.burst(call, CROWD)).await;
    assert!(redlock(&service).stats().attempts.no_quorum >= CROWD as u64);
    let mut all = earlier.iter().chain(&later);
    assert!(all.all(|call| call.error.is_none()));
    later.sort_by_key(|call| call.returned);
    let median = later[CROWD / 2].returned;
    let overtaken = earlier.iter().filter(|call| call.returned > median).count();
    assert!(overtaken <= CROWD / 20, "{overtaken}");
}

/// How many locks a standby waits for. Their polls alone would use up a limit of one attempt.
const HELD: usize = 300;

/// Starts a client on durable nodes. Each is farther away than the one before, so that their replies
/// arrive one by one. Another owner holds the locks of the first [`HELD`] waiters of `kind`.
async fn start_standby(nodes: usize, kind: LockKind) -> Arc<Service> {
    let fleet = Fleet::with_nodes(nodes, 0);
    for (node, server) in fleet.network.servers().iter().enumerate() {
        server.with(|server| server.settings_mut().persistence = Persistence::Always);
        let route = fleet.network.route((0, node));
        route.modify(|route| route.extra_reply_delay = MILLISECOND * 6 * node as u32);
    }
    let service = Service::start_on(fleet, 1, Fleet::builder_for(nodes)).await;
    for number in 0..HELD {
        let plain = Resource::named(&format!("lock:{number}"));
        let mut keys = vec![plain.key().to_owned()];
        if kind == LockKind::Permit {
            let semaphore = plain.to_semaphore(0..kind.holders_max());
            keys = semaphore.slot_keys().collect();
        }
        for server in service.fleet.network.servers() {
            keys.iter()
                .for_each(|key| server.execute(&["SET", key, "other"]));
        }
    }
    service
}

#[derive(Clone, Copy, Debug)]
enum Outage {
    Killed,
    Hung,
    Full,
}

impl Outage {
    fn set(self, server: &SimServer, is_on: bool) {
        match self {
            Self::Killed if is_on => server.crash(),
            Self::Killed => server.restart(Data::Kept),
            Self::Hung => server.set_paused(is_on),
            Self::Full => server.with(|server| server.set_full(is_on)),
        }
    }
}

/// Returns whether a standby's call for a free lock succeeds soon after an outage. The last `dead`
/// nodes do not return.
async fn is_served_after(
    outage: Outage,
    (nodes, dead): (usize, usize),
    [held, free]: [LockKind; 2],
) -> bool {
    let service = start_standby(nodes, held).await;
    let (alive, dead) = service.fleet.network.servers().split_at(nodes - dead);
    dead.iter().for_each(|server| server.crash());
    alive.iter().for_each(|server| outage.set(server, true));
    let _standby = start_waiters(&service, Call::new(held), HELD);
    sleep(SECOND * 2).await;
    let call = acquire_and_drop(redlock(&service).clone(), Call::new(free), "free".into());
    let call = tokio::spawn(call);
    sleep(SECOND / 2).await;
    alive.iter().for_each(|server| outage.set(server, false));
    while !redlock(&service).has_quorum() {
        sleep(MILLISECOND).await;
    }
    let served = timeout(SERVED_WITHIN, call).await;
    redlock(&service).shutdown().await;
    matches!(served, Ok(Ok(Ok(()))))
}

/// Unless all of an odd number of nodes return, denials decide the standby's attempts before a quorum
/// has replied.
#[tokio::test(start_paused = true)]
async fn a_free_lock_beside_waiters_for_held_ones_is_acquired_soon_after_the_outage() {
    let mut kinds = LockKind::ALL.into_iter().cycle();
    let mut late = Vec::new();
    for outage in [Outage::Killed, Outage::Hung, Outage::Full] {
        for nodes in [(3, 0), (3, 1), (4, 0), (5, 1), (5, 2)] {
            let pair = [kinds.next().unwrap(), kinds.nth(3).unwrap()];
            if !is_served_after(outage, nodes, pair).await {
                late.push((outage, nodes, pair));
            }
        }
    }
    assert!(late.is_empty(), "{late:?}");
}

/// The nearest node denies, the next is full, and the third is down.
#[tokio::test(start_paused = true)]
async fn denials_of_a_minority_wake_no_crowd() {
    const PERIOD: u32 = 2;
    let service = start_standby(3, LockKind::Mutex).await;
    let (redlock, servers) = (redlock(&service), service.fleet.network.servers());
    Outage::Full.set(&servers[1], true);
    servers[2].crash();
    let free = (0..HELD).map(|number| redlock.lock(format!("free:{number}")));
    let _crowd = JoinSet::from_iter(free);
    sleep(SECOND).await;
    let before = redlock.stats().attempts.no_quorum;
    for number in 0..PERIOD * 20 {
        tokio::spawn(redlock.lock(format!("lock:{number}")));
        sleep(SECOND / 20).await;
    }
    let rate = (redlock.stats().attempts.no_quorum - before) / u64::from(PERIOD);
    assert!(rate <= 300, "{rate} attempts per second");
}

#[tokio::test(start_paused = true)]
async fn the_error_of_holder_names_a_key_that_leaves_the_holder_unknown() {
    let service = Service::start(1).await;
    let servers = service.fleet.network.servers();
    servers[0].execute(&["SET", "job", "other"]);
    servers[2].crash();
    let unknown = redlock(&service).holder("job").await.unwrap_err();
    assert_eq!(unknown.votes().unwrap().denials().count(), 1, "{unknown}");
    assert!(unknown.to_string().contains("enough nodes have answered"));
}

/// Makes one call for `lock:{number}` that does not queue, as the clients of `redlock serve` do.
/// Returns whether the nodes have decided it.
async fn call_without_queue(redlock: &Redlock, kind: LockKind, number: usize) -> bool {
    let name = format!("lock:{number}");
    let result = if kind == LockKind::Permit {
        let mut call = Call::new(kind).with_max_wait(SECOND);
        call.options.retry = Retry::fixed(1, MILLISECOND);
        acquire_and_drop(redlock.clone(), call, name).await
    } else {
        let lock = redlock.token_lock(name).unwrap();
        lock.take("value", SECOND).await.map(drop)
    };
    result.err().is_none_or(|error| error.is_contended())
}

/// One node is down, and the others hang for a moment. All rounds after that are denied, so only
/// they can raise the limit.
#[tokio::test(start_paused = true)]
async fn callers_that_poll_held_locks_without_a_queue_recover_from_a_hang() {
    for kind in [LockKind::Mutex, LockKind::Permit] {
        let service = start_standby(3, kind).await;
        service.add_distance(MILLISECOND * 10);
        service.fleet.network.servers()[2].crash();
        let pollers = (0..HELD).map(|number| {
            let redlock = redlock(&service).clone();
            async move {
                loop {
                    call_without_queue(&redlock, kind, number).await;
                    sleep(SECOND).await;
                }
            }
        });
        let _pollers = JoinSet::from_iter(pollers);
        service.pause_nodes(SECOND * 2).await;
        sleep(SECOND * 2).await;
        let calls = (0..HELD).map(|number| call_without_queue(redlock(&service), kind, number));
        let undecided = join_all(calls).await.into_iter().filter(|done| !done);
        assert_eq!(undecided.count(), 0, "{kind:?}");
    }
}

/// The nearest node denies, the next is full, and the third is down. No quorum answers, so the limit
/// lasts. The full node can still tell the holder.
#[tokio::test(start_paused = true)]
async fn a_failure_that_follows_the_deciding_denial_does_not_change_the_error() {
    let service = start_standby(3, LockKind::Mutex).await;
    let (redlock, servers) = (redlock(&service), service.fleet.network.servers());
    Outage::Full.set(&servers[1], true);
    servers[2].crash();
    let timing_out = call_without_queue(redlock, LockKind::Mutex, 0);
    join(service.pause_nodes(SECOND / 2), timing_out).await;
    for number in 0..5 {
        assert!(call_without_queue(redlock, LockKind::Mutex, number).await);
    }
}
