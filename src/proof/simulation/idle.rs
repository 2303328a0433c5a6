//! Clients that doze or leave the facts to others, and what happens meanwhile.

use std::time::Duration;

use tokio::time::sleep;

use super::crowd::{Crowd, NODES};
use crate::error::NodeFailure;
use crate::{Guard, LockState, QuarantineCause, Redlock};

const CLIENTS: usize = 8;
/// The quarantine of the new nodes is over by then, and the last observation of a client that dozes is a minute old.
const LONG: Duration = Duration::from_secs(90);
const TTL: Duration = Duration::from_secs(10);
/// Between two observations.
const INTERVAL: Duration = Duration::from_millis(2500);
/// Enough for an observation.
const WAY: Duration = Duration::from_millis(100);

/// Clients that have done nothing for long.
struct Idle {
    crowd: Crowd,
    clients: Vec<Redlock>,
}

impl Idle {
    async fn new() -> Self {
        let crowd = Crowd::new();
        let mut clients = Vec::new();
        for client in 0..CLIENTS {
            clients.push(crowd.connect(client).await);
            sleep(Duration::from_millis(100)).await;
        }
        sleep(LONG).await;
        Self { crowd, clients }
    }

    fn dozing(&self) -> Vec<usize> {
        let all = 0..CLIENTS;
        all.filter(|client| dozes(&self.clients[*client])).collect()
    }

    /// Another client than this one takes the lock, and does not renew it.
    async fn hold_beside(&self, client: usize) -> Guard {
        let holder = &self.clients[(client + 1) % CLIENTS];
        let held = holder.lock("held").ttl(TTL).keep_alive(false);
        held.await.unwrap()
    }

    /// Cuts off all clients but one.
    fn leave_alone(&self, client: usize) {
        for other in (0..CLIENTS).filter(|other| *other != client) {
            (0..NODES).for_each(|node| self.cut(other, node));
        }
    }

    fn cut(&self, client: usize, node: usize) {
        let wire = self.crowd.internet.wire((client, node));
        wire.change(|wire| wire.is_open = [false; 2]);
    }
}

fn dozes(redlock: &Redlock) -> bool {
    redlock.coordinator.nodes.roster.dozes()
}

#[tokio::test(start_paused = true)]
async fn most_idle_clients_doze_and_all_are_healthy() {
    let idle = Idle::new().await;
    let mut dozing = 0;
    let seconds = 300;
    for _ in 0..seconds {
        sleep(Duration::from_secs(1)).await;
        assert!(idle.dozing().len() < CLIENTS, "nobody is awake");
        dozing += idle.dozing().len();
        for redlock in &idle.clients {
            assert!(redlock.has_quorum());
            let nodes = redlock.nodes();
            assert!(nodes.iter().all(|node| node.failure().is_none()));
        }
    }
    assert!(dozing > seconds * (CLIENTS - NODES), "{dozing}");
}

#[tokio::test(start_paused = true)]
async fn the_first_try_of_a_client_that_dozes_succeeds() {
    let idle = Idle::new().await;
    let dozing = idle.dozing();
    let [first, second, third] = [0, 1, 2].map(|i| &idle.clients[dozing[i]]);
    let mutex = first.mutex("a").unwrap();
    let guard = mutex.try_lock().await.unwrap();
    let by_token = second.token_lock("b").unwrap();
    by_token.take("value", TTL).await.unwrap();
    let seen = third.inspect("c").await.unwrap();
    assert_eq!(seen.state(), LockState::NotHeld);
    // Neither a holder nor a waiter dozes again.
    let waiting = second.lock("a").max_wait(LONG * 2).into_future();
    let holding = async {
        sleep(LONG).await;
        assert!(guard.is_valid());
        assert!(!dozes(first) && !dozes(second) && dozes(third));
        guard.release().await.unwrap();
    };
    let (waited, ()) = tokio::join!(biased; waiting, holding);
    drop(waited.unwrap());
}

/// The nodes evict a lock, and may not evict any more when the client wakes up.
#[tokio::test(start_paused = true)]
async fn a_client_that_wakes_up_notices_evictions() {
    let idle = Idle::new().await;
    let client = idle.dozing()[0];
    let held = idle.hold_beside(client).await;
    idle.leave_alone(client);
    for server in idle.crowd.internet.servers() {
        let now = server.wall();
        server.with(|server| server.evict(0, b"held", now));
    }
    let redlock = &idle.clients[client];
    assert!(dozes(redlock));
    let error = redlock.try_lock("held").await.unwrap_err();
    assert!(held.is_valid() && error.quarantine().is_some(), "{error}");
    let failure = redlock.nodes()[0].failure().cloned();
    let Some(NodeFailure::Quarantined { cause, .. }) = failure else {
        panic!("{failure:?}");
    };
    assert_eq!(cause, QuarantineCause::Evicted);
}

/// The lock is on nodes 0 and 1. The clock of node 0 steps by less than clocks may drift in the time for which the client has
/// dozed, and the key there ends before the lease. The client wakes up and asks nodes 0 and 2. It must neither replace the
/// distances that show the step, nor take node 0 for alike to node 1 by a reading from before it dozed.
#[tokio::test(start_paused = true)]
async fn a_client_that_wakes_up_notices_a_small_step_of_a_clock() {
    for is_cut in [false, true] {
        let idle = Idle::new().await;
        let servers = idle.crowd.internet.servers();
        let client = idle.dozing()[0];
        let held = idle.hold_beside(client).await;
        sleep(TTL - Duration::from_secs(2)).await;
        servers[2].delete(&["held".to_owned()]);
        idle.leave_alone(client);
        servers[0].step_clock(Duration::from_millis(600));
        sleep(held.remaining() - Duration::from_millis(400)).await;
        if is_cut {
            idle.cut(client, 1);
        }
        let redlock = &idle.clients[client];
        assert!(dozes(redlock) && servers[0].holders("held").is_empty());
        let second = redlock.mutex("held").unwrap().try_lock().await;
        assert!(second.is_err() || !held.is_valid(), "two holders: {is_cut}");
    }
}

/// All other clients are replaced by one that changes the nodes. The change must wait for the client that dozes.
#[tokio::test(start_paused = true)]
async fn a_list_stays_in_use_when_the_awake_client_has_gone() {
    let idle = Idle::new().await;
    let client = idle.dozing()[0];
    idle.leave_alone(client);
    let changing = Crowd::builder().next_nodes(["redis://n0"]);
    let changing = idle.crowd.connect_with(CLIENTS, changing).await;
    sleep(LONG).await;
    let redlock = &idle.clients[client];
    assert!(!dozes(redlock));
    let nodes = redlock.nodes();
    let ours = nodes[0].lists().iter().find(|list| list.is_ours);
    assert!(ours.unwrap().begun > LONG * 2, "{ours:?}");
    drop(redlock.lock("a").await.unwrap());
    drop(changing);
}

#[tokio::test(start_paused = true)]
async fn a_list_keeps_its_age_while_one_client_after_the_other_dies() {
    let idle = Idle::new().await;
    let last = idle.dozing()[0];
    for client in (0..CLIENTS).filter(|client| *client != last) {
        (0..NODES).for_each(|node| idle.cut(client, node));
        sleep(TTL * 3).await;
    }
    assert!(!dozes(&idle.clients[last]));
    let nodes = idle.clients[last].nodes();
    let begun = nodes[0].lists()[0].begun;
    assert!(begun + TTL > idle.crowd.time.now(), "{begun:?}");
}

/// Clients that hold a lock each, and mostly leave it to one of them to ask a node for its facts.
async fn holders() -> (Idle, Vec<Guard>) {
    let idle = Idle::new().await;
    let mut guards = Vec::new();
    for (number, redlock) in idle.clients.iter().enumerate() {
        guards.push(redlock.lock(number.to_string()).await.unwrap());
        sleep(INTERVAL / 7).await;
    }
    sleep(TTL).await;
    (idle, guards)
}

/// The bug: clients that allow evictions kept the record fresh, so that the others did not ask for two minutes.
#[tokio::test(start_paused = true)]
async fn all_holders_refuse_a_node_that_begins_to_evict() {
    let (idle, _guards) = holders().await;
    let mut lenient = Vec::new();
    for client in CLIENTS..4 * CLIENTS {
        let builder = Crowd::builder().dangerous_allow_eviction();
        lenient.push(idle.crowd.connect_with(client, builder).await);
        sleep(WAY).await;
    }
    idle.crowd.internet.servers()[0].with(|server| {
        server.settings_mut().max_memory = 1 << 30;
        server.settings_mut().max_memory_policy = "allkeys-lru".into();
    });
    sleep(INTERVAL * 3 / 2 + WAY).await;
    for redlock in &idle.clients {
        let failure = redlock.nodes()[0].failure().cloned();
        assert!(
            matches!(failure, Some(NodeFailure::MayEvict { .. })),
            "{failure:?}"
        );
    }
}

/// All other clients go, and the one that asked last among them.
#[tokio::test(start_paused = true)]
async fn a_holder_that_is_left_alone_asks_for_the_facts_itself() {
    for client in 0..CLIENTS {
        let (idle, _guards) = holders().await;
        idle.leave_alone(client);
        let server = &idle.crowd.internet.servers()[0];
        let now = server.wall();
        server.with(|server| server.evict(0, b"0", now));
        sleep(INTERVAL * 3 / 2 + WAY).await;
        let failure = idle.clients[client].nodes()[0].failure().cloned();
        let Some(NodeFailure::Quarantined { cause, .. }) = failure else {
            panic!("client {client}: {failure:?}");
        };
        assert_eq!(cause, QuarantineCause::Evicted);
    }
}
