//! The catch-up after the return of a node: renewed guards get their keys back as soon as the client
//! has reconnected. The node that returns is the last one, which is the slowest to reply.

use std::time::Duration;

use futures::future::{join, join_all};
use redlock_sim::Data;
use tokio::time::{sleep, timeout};

use super::{HOUR, Layout, OUTAGE, SECOND, Site, check_all_layouts};
use crate::protocol::renewal_period;
use crate::types::Ttl;
use crate::{Guard, WriteGuard};

const MILLISECOND: Duration = Duration::from_millis(1);
const TTL: Duration = Duration::from_secs(10);

/// Acquires renewed guards, whose renewals are spread over a renewal period.
async fn hold(site: &Site, count: u32, ttl: Duration) -> Vec<Guard> {
    let guards = (0..count).map(async |number| {
        sleep(ttl.min(TTL) / 3 * number / count).await;
        let lock = site.client.lock(format!("guard {number} of {ttl:?}"));
        lock.ttl(ttl).await.unwrap()
    });
    join_all(guards).await
}

/// Keeps the last node down during `outage`, and returns when the holders' client has reconnected.
async fn restart_last_node<T>(site: &Site, data: Data, outage: impl Future<Output = T>) -> T {
    let node = site.fleet.network.address_count() - 1;
    let server = &site.fleet.network.servers()[node];
    server.crash();
    sleep(SECOND / 10).await;
    let output = outage.await;
    server.restart(data);
    site.wait_until_connected(node).await;
    output
}

fn find_missing_keys(site: &Site, guards: &[Guard]) -> Vec<String> {
    let names = guards.iter().map(Guard::resource);
    names.filter_map(|it| site.find_missing_key(it)).collect()
}

/// The number of renewals that the first node has granted.
fn renewals(site: &Site) -> u64 {
    site.client.stats().nodes[0].renewals.granted
}

/// The next node stops two seconds after the previous one has started. A stopped node refuses
/// connections, or its host drops all packets.
#[test]
fn renewed_guards_survive_a_rolling_restart_with_short_pauses() {
    for is_reachable in [true, false] {
        check_all_layouts(async |site| {
            let guards = hold(site, 8, TTL).await;
            for node in 0..3 {
                let server = &site.fleet.network.servers()[node];
                let route = site.fleet.network.route((0, node));
                server.crash();
                sleep(SECOND / 10).await;
                route.modify(|route| route.is_open = [is_reachable; 2]);
                sleep(OUTAGE).await;
                route.modify(|route| route.is_open = [true; 2]);
                server.restart(Data::Kept);
                sleep(SECOND * 2).await;
            }
            let losses = guards.iter().filter_map(|guard| guard.check().err());
            losses.map(|loss| loss.to_string()).collect()
        });
    }
}

/// For some guards, a regular cycle begins before the distant node has denied the extra renewal.
#[test]
fn expired_keys_are_restored_at_once_in_every_phase_of_the_renewal_period() {
    check_all_layouts(async |site| {
        let ttl = SECOND * 3;
        let guards = hold(site, 50, ttl).await;
        restart_last_node(site, Data::Kept, sleep(ttl)).await;
        sleep(site.restore_time()).await;
        find_missing_keys(site, &guards)
    });
}

#[test]
fn long_keys_are_restored_on_an_emptied_node_within_a_second() {
    check_all_layouts(async |site| {
        let guards = hold(site, 8, HOUR).await;
        restart_last_node(site, Data::Wiped, sleep(SECOND)).await;
        sleep(SECOND).await;
        find_missing_keys(site, &guards)
    });
}

/// One attempt follows another, so that one is in flight when the client reconnects.
#[test]
fn locks_that_are_acquired_while_a_node_returns_get_its_key() {
    check_all_layouts(async |site| {
        let mut guards = Vec::new();
        let acquiring = async {
            sleep(SECOND / 10).await;
            while site.client.nodes().iter().any(|it| !it.is_connected()) {
                let name = format!("guard {}", guards.len());
                guards.push(site.client.lock(name).await.unwrap());
            }
        };
        join(restart_last_node(site, Data::Kept, async {}), acquiring).await;
        sleep(SECOND).await;
        assert!(!guards.is_empty());
        find_missing_keys(site, &guards)
    });
}

#[test]
fn a_flapping_node_that_keeps_its_keys_causes_no_extra_renewal() {
    check_all_layouts(async |site| {
        let _guard = hold(site, 1, HOUR).await;
        let began = site.fleet.time.now();
        sleep(SECOND).await;
        for _ in 0..3 {
            restart_last_node(site, Data::Kept, sleep(SECOND * 7)).await;
        }
        let period = renewal_period(Ttl::from_duration(HOUR));
        let regular = (site.fleet.time.now() - began).div_duration_f64(period) as u64 + 1;
        let sent = renewals(site);
        Vec::from_iter((sent > regular).then(|| format!("{sent} renewals instead of {regular}")))
    });
}

/// All extra renewals together would occupy the first node for more than a second.
#[tokio::test(start_paused = true)]
async fn extra_renewals_do_not_pile_up_on_slow_nodes() {
    let site = &Site::start(Layout::Near(3), 0).await;
    let locks = (0..100).map(async |number| {
        site.client
            .lock(format!("{number}"))
            .ttl(HOUR)
            .await
            .unwrap()
    });
    let _guards = restart_last_node(site, Data::Kept, join_all(locks)).await;
    let server = &site.fleet.network.servers()[0];
    server.set_command_cost(MILLISECOND * 5);
    let end = site.fleet.time.now() + MILLISECOND * 2500;
    while site.fleet.time.now() < end {
        let turn = timeout(SECOND / 2, server.run_slow_command(Duration::ZERO));
        assert!(turn.await.is_ok(), "another application has to wait");
        sleep(MILLISECOND * 20).await;
    }
    assert!(renewals(site) > 0);
}

#[tokio::test(start_paused = true)]
async fn one_late_reply_of_another_node_does_not_end_the_catch_up() {
    let site = &Site::start(Layout::Near(3), 0).await;
    let guards = hold(site, 20, TTL).await;
    restart_last_node(site, Data::Kept, sleep(TTL)).await;
    let server = &site.fleet.network.servers()[0];
    server.run_slow_command(MILLISECOND * 300).await;
    sleep(site.restore_time()).await;
    assert_eq!(find_missing_keys(site, &guards), [""; 0]);
}

#[derive(Clone, Copy, Debug)]
enum Call {
    Release,
    Leave,
    Downgrade,
    Break,
}

#[test]
fn an_extra_renewal_undoes_no_call_of_the_same_client() {
    /// The times from the reconnect to the call, in milliseconds. They lie before and after the
    /// quorum, the denial and the restore.
    const DELAYS: [u32; 8] = [0, 2, 6, 12, 20, 60, 90, 180];
    check_all_layouts(async |site| {
        let calls = [Call::Release, Call::Leave, Call::Downgrade, Call::Break];
        let races = calls.map(|call| DELAYS.map(|delay| (call, delay)));
        let acquiring = races.into_iter().flatten().map(async |(call, delay)| {
            let name = format!("{call:?} after {delay} ms");
            let guard = site.client.rwlock(name).unwrap().write().await.unwrap();
            (guard, call, delay)
        });
        let races = restart_last_node(site, Data::Kept, join_all(acquiring)).await;
        let races = races.into_iter().map(async |(guard, call, delay)| {
            sleep(MILLISECOND * delay).await;
            find_undone_call(site, guard, call).await
        });
        join_all(races).await.into_iter().flatten().collect()
    });
}

async fn find_undone_call(site: &Site, guard: WriteGuard, call: Call) -> Option<String> {
    let name = guard.resource().to_owned();
    match call {
        Call::Release => drop(guard),
        Call::Leave => {
            guard.leave(SECOND * 2).await.unwrap();
            sleep(SECOND * 2).await;
        }
        Call::Downgrade => {
            let _reader = guard.downgrade().await;
            sleep(site.restore_time()).await;
            let servers = site.fleet.network.servers();
            let is_shared = servers.iter().all(|server| server.has_readers(&name));
            return (!is_shared).then(|| format!("{name}: a node lacks the reader"));
        }
        Call::Break => drop(site.client.dangerous_break(&name).await.unwrap()),
    }
    sleep(site.restore_time()).await;
    site.find_leftover(&name)
}

/// Only the first node and the returned node reply to the extra renewal.
#[test]
fn a_returned_node_gets_no_key_without_a_quorum() {
    check_all_layouts(async |site| {
        let outage = async {
            let guard = site.client.lock("job").await.unwrap();
            sleep(site.restore_time()).await;
            let servers = site.fleet.network.servers();
            for server in &servers[1..servers.len() - 1] {
                server.set_paused(true);
            }
            guard
        };
        let guard = restart_last_node(site, Data::Kept, outage).await;
        sleep(SECOND).await;
        assert!(guard.is_valid() && renewals(site) > 0);
        let is_restored = site.find_missing_key("job").is_none();
        Vec::from_iter(is_restored.then(|| "the key was restored".to_owned()))
    });
}
