//! Token locks on nodes that have denied the `take`, have loaded older data, have missed a `shorten`,
//! or execute a release before the lock's `SET`.

use std::assert_matches;

use redlock_sim::Data;
use tokio::time::sleep;

use super::{FAR_DELAY, HOUR, RESTORE_PAUSE, SECOND, Site, check_all_layouts};
use crate::{ExtendError, Released};

const VALUE: &str = "holder";

/// Stops as many nodes after the first as the layout tolerates.
fn stop_minority(site: &Site) {
    let servers = site.fleet.network.servers();
    servers[1..=servers.len() / 2]
        .iter()
        .for_each(|server| server.crash());
}

/// Gives the nodes beyond a bare quorum the key of a rival's attempt, which is gone after 100 ms.
fn plant_attempt(site: &Site, key: &str) {
    let servers = site.fleet.network.servers();
    for server in &servers[servers.len() / 2 + 1..] {
        server.execute(&["SET", key, "rival", "PX", "100"]);
    }
}

/// On a bare quorum, a lock that outlasts the quarantine would be granted again after one data loss.
#[test]
fn a_take_in_a_collision_is_restored_if_it_outlasts_a_quarantine() {
    check_all_layouts(async |site| {
        for (name, ttl) in [("short", SECOND * 20), ("long", SECOND * 21)] {
            plant_attempt(site, name);
            let lock = site.client.token_lock(name).unwrap();
            let _ = lock.take(VALUE, ttl).await.unwrap();
        }
        // The restored keys must outlast the queries of their lock's holder.
        sleep(SECOND * 19).await;
        let quorum = site.fleet.network.address_count() / 2 + 1;
        assert_eq!(site.nodes_with_key("short").len(), quorum);
        site.find_missing_key("long").into_iter().collect()
    });
}

/// Another client releases the lock before the rival's keys are gone, and the restore then succeeds.
/// Other nodes fail, so that no read can show that the lock has ended.
#[test]
fn a_restore_that_a_release_has_overtaken_leaves_no_key() {
    check_all_layouts(async |site| {
        plant_attempt(site, "job");
        let [lock, elsewhere] = [&site.client, &site.other].map(|it| it.token_lock("job").unwrap());
        let token = lock.take(VALUE, HOUR).await.unwrap().token;
        assert_eq!(elsewhere.release(&token).await, Ok(Released::InTime));
        let servers = site.fleet.network.servers();
        let minority = &servers[..servers.len() / 2];
        minority.iter().for_each(|server| server.crash());
        sleep(SECOND * 2).await;
        Vec::from_iter(lock.take(VALUE, HOUR).await.err().map(|it| it.to_string()))
    });
}

/// The releasing client stops before it has repeated its release, so only the client of the `take` knows
/// of the restored keys.
#[test]
fn the_client_of_a_take_removes_its_overtaken_restore() {
    check_all_layouts(async |site| {
        plant_attempt(site, "job");
        let [lock, elsewhere] = [&site.client, &site.other].map(|it| it.token_lock("job").unwrap());
        let token = lock.take(VALUE, HOUR).await.unwrap().token;
        assert_eq!(elsewhere.release(&token).await, Ok(Released::InTime));
        site.other.shutdown().await;
        sleep(SECOND * 2).await;
        site.find_leftover("job").into_iter().collect()
    });
}

/// Another client shortens the lock before the rival's keys are gone, and the restore then sets the
/// old TTL. The shortened lock lasts for longer than the queries of a `MissedShorten`.
#[test]
fn a_restore_that_a_shorten_has_overtaken_ends_with_its_lock() {
    check_all_layouts(async |site| {
        plant_attempt(site, "job");
        let [lock, elsewhere] = [&site.client, &site.other].map(|it| it.token_lock("job").unwrap());
        let token = lock.take(VALUE, HOUR).await.unwrap().token;
        elsewhere.shorten(&token, SECOND * 70).await.unwrap();
        sleep(SECOND * 75).await;
        site.find_leftover("job").into_iter().collect()
    });
}

/// A node that resumes reads its connections in any order, so each client takes one of the locks.
#[test]
fn a_release_that_a_hung_node_executes_before_the_take_leaves_no_key() {
    check_all_layouts(async |site| {
        let hung = &site.fleet.network.servers()[0];
        hung.set_paused(true);
        let forth = [&site.client, &site.other];
        let back = [&site.other, &site.client];
        for (name, clients) in [("forth", forth), ("back", back)] {
            let [lock, elsewhere] = clients.map(|it| it.token_lock(name).unwrap());
            let token = lock.take(VALUE, HOUR).await.unwrap().token;
            assert_eq!(elsewhere.release(&token).await, Ok(Released::InTime));
        }
        sleep(SECOND).await;
        hung.set_paused(false);
        sleep(SECOND * 2).await;
        let leftovers = ["forth", "back"].map(|name| site.find_leftover(name));
        leftovers.into_iter().flatten().collect()
    });
}

/// A release finds its key on a bare quorum. Before it is repeated on the other nodes, all nodes get
/// the key of the next holder, which has the same value.
#[test]
fn a_repeated_release_removes_no_key_of_a_later_holder() {
    check_all_layouts(async |site| {
        let servers = site.fleet.network.servers();
        let [first, second] = ["first", "second"].map(|it| site.client.token_lock(it).unwrap());
        let first = first.take(VALUE, HOUR).await.unwrap().token;
        let second = second.take(VALUE, HOUR).await.unwrap().token;
        let mut faults = Vec::new();
        for (name, released, later) in [("ours", &*first, &*second), ("foreign", VALUE, VALUE)] {
            for server in &servers[..=servers.len() / 2] {
                server.execute(&["SET", name, released]);
            }
            let lock = site.client.token_lock(name).unwrap();
            assert_eq!(lock.release(released).await, Ok(Released::InTime));
            sleep(FAR_DELAY * 2).await;
            for server in servers {
                server.execute(&["SET", name, later]);
            }
            sleep(SECOND * 2).await;
            faults.extend(site.find_missing_key(name));
        }
        faults
    });
}

/// The last node lacks the keys of many locks. If that node is distant, their repeats overlap. It
/// either keeps replying, or hangs once it has replied to the releases themselves.
#[test]
fn shutdown_does_not_await_repeated_releases() {
    for hangs in [false, true] {
        check_all_layouts(async |site| {
            let servers = site.fleet.network.servers();
            let lock = site.client.token_lock("job").unwrap();
            servers[servers.len() - 1].execute(&["SET", "job", "rival"]);
            for _ in 0..50 {
                let token = lock.take(VALUE, SECOND).await.unwrap().token;
                assert_eq!(lock.release(&token).await, Ok(Released::InTime));
                sleep(FAR_DELAY).await;
            }
            if hangs {
                sleep(FAR_DELAY * 2).await;
                servers[servers.len() - 1].set_paused(true);
                sleep(SECOND / 4).await;
            }
            let began = site.fleet.time.now();
            site.client.shutdown().await;
            assert!(site.fleet.time.now() - began < FAR_DELAY * 5, "{hangs}");
            Vec::new()
        });
    }
}

/// The first node loads a snapshot with a released lock. The bug: that node never counted for an
/// extension by value again, not even for later locks.
#[test]
fn a_rolled_back_node_counts_by_value_only_for_later_locks() {
    check_all_layouts(async |site| {
        let servers = site.fleet.network.servers();
        let [old, new] = ["old", "new"].map(|name| site.client.token_lock(name).unwrap());
        let _ = old.take(VALUE, HOUR).await.unwrap();
        sleep(FAR_DELAY).await;
        let backup = servers[0].with(|server| server.snapshot());
        sleep(RESTORE_PAUSE).await;
        servers[0].crash();
        servers[0].restart(Data::Saved(backup));
        sleep(SECOND * 5).await;
        site.wait_until_all_nodes_vote().await;
        let _ = new.take(VALUE, SECOND * 10).await.unwrap();
        sleep(SECOND).await;
        stop_minority(site);
        assert_eq!(new.extend_of_value(VALUE, HOUR).await, Ok(()));
        let extended = old.extend_of_value(VALUE, HOUR).await;
        assert_matches!(extended, Err(ExtendError::NoQuorum { .. }));
        Vec::new()
    });
}

/// Most nodes load a snapshot with a lock, whose holder keeps trying to extend it. The bug: each
/// refused extension prolonged the keys, so that no client ever got the lock again.
#[test]
fn a_refused_extension_by_value_prolongs_no_key_on_a_rolled_back_node() {
    check_all_layouts(async |site| {
        let servers = site.fleet.network.servers();
        let lock = site.client.token_lock("job").unwrap();
        let _ = lock.take(VALUE, SECOND * 30).await.unwrap();
        sleep(FAR_DELAY * 2).await;
        let most = &servers[..=servers.len() / 2];
        let backups: Vec<_> = most.iter().map(|it| it.with(|it| it.snapshot())).collect();
        sleep(RESTORE_PAUSE).await;
        for (server, backup) in most.iter().zip(backups) {
            server.crash();
            server.restart(Data::Saved(backup));
        }
        sleep(SECOND * 5).await;
        let extended = lock.extend_of_value(VALUE, HOUR).await;
        assert_matches!(extended, Err(ExtendError::Lost { .. }));
        sleep(SECOND * 20).await;
        site.wait_until_all_nodes_vote().await;
        Vec::from_iter(
            lock.take("successor", HOUR)
                .await
                .err()
                .map(|it| it.to_string()),
        )
    });
}

/// The first node misses the `shorten`. The lock is then extended by another client, and must keep
/// that node.
#[test]
fn a_missed_shorten_removes_no_key_of_a_lock_that_was_extended_since() {
    check_all_layouts(async |site| {
        let first = &site.fleet.network.servers()[0];
        let lock = site.client.token_lock("job").unwrap();
        let token = lock.take(VALUE, HOUR).await.unwrap().token;
        sleep(FAR_DELAY).await;
        first.crash();
        lock.shorten(&token, SECOND).await.unwrap();
        let elsewhere = site.other.token_lock("job").unwrap();
        elsewhere.extend(&token, HOUR).await.unwrap();
        sleep(SECOND * 3).await;
        first.restart(Data::Kept);
        sleep(RESTORE_PAUSE).await;
        stop_minority(site);
        assert_eq!(elsewhere.release(&token).await, Ok(Released::InTime));
        Vec::new()
    });
}

/// The lock has a bare quorum. One of its nodes misses the `shorten`, which therefore fails, while
/// the nodes without the key are in quarantine. The holder is unknown until that has ended.
#[test]
fn a_failed_shorten_is_completed_once_the_lock_is_known_to_be_free() {
    check_all_layouts(async |site| {
        let servers = site.fleet.network.servers();
        let lock = site.client.token_lock("job").unwrap();
        let token = lock.take(VALUE, HOUR).await.unwrap().token;
        sleep(FAR_DELAY * 2).await;
        for server in &servers[servers.len() / 2 + 1..] {
            server.crash();
            server.restart(Data::Wiped);
        }
        sleep(SECOND * 3).await;
        servers[0].crash();
        let shortened = lock.shorten(&token, SECOND).await;
        assert_matches!(shortened, Err(ExtendError::NoQuorum { .. }));
        sleep(SECOND * 3).await;
        servers[0].restart(Data::Kept);
        sleep(SECOND * 10).await;
        assert_eq!(site.nodes_with_key("job"), [0]);
        sleep(SECOND * 30).await;
        site.find_leftover("job").into_iter().collect()
    });
}

/// The first node falls behind until its observations are too old for its grants to count. The bug:
/// each `shorten` that it confirmed counted as missed, and the queries kept the node behind.
#[test]
fn a_shorten_that_a_slow_node_confirms_late_is_not_missed() {
    check_all_layouts(async |site| {
        let lock = site.client.token_lock("job").unwrap();
        let token = lock.take(VALUE, HOUR).await.unwrap().token;
        let tasks = &site.client.coordinator.missed_shortens;
        let unused = tasks.available_permits();
        // The round trip grows to 15 s, in steps so small that the node is never silent.
        for _ in 0..150 {
            site.fleet.network.route((0, 0)).modify(|route| {
                route.delay_min += SECOND / 20;
                route.delay_max += SECOND / 20;
            });
            lock.shorten(&token, HOUR / 2).await.unwrap();
            sleep(SECOND / 4).await;
        }
        assert_eq!(tasks.available_permits(), unused);
        Vec::new()
    });
}

#[test]
fn shutdown_does_not_await_a_missed_shorten_and_ends_its_task() {
    check_all_layouts(async |site| {
        let lock = site.client.token_lock("job").unwrap();
        let token = lock.take(VALUE, HOUR).await.unwrap().token;
        let tasks = &site.client.coordinator.missed_shortens;
        let unused = tasks.available_permits();
        lock.shorten(&token, HOUR / 2).await.unwrap();
        sleep(SECOND).await;
        assert_eq!(
            tasks.available_permits(),
            unused,
            "all nodes have confirmed"
        );
        site.fleet.network.servers()[0].crash();
        lock.shorten(&token, HOUR / 4).await.unwrap();
        assert_eq!(tasks.available_permits(), unused - 1);
        let began = site.fleet.time.now();
        site.client.shutdown().await;
        assert!(site.fleet.time.now() - began < SECOND);
        sleep(FAR_DELAY).await;
        assert_eq!(tasks.available_permits(), unused);
        Vec::new()
    });
}

#[test]
fn a_name_that_leftover_keys_block_is_refused_with_the_remedy() {
    check_all_layouts(async |site| {
        let servers = site.fleet.network.servers();
        let lock = site.client.token_lock("job").unwrap();
        // Two locks keep their keys on a minority each.
        let half = servers.len() / 2;
        for lost in [half..servers.len(), 2 * half..servers.len()] {
            let _ = lock.take(VALUE, HOUR).await.unwrap();
            sleep(FAR_DELAY * 2).await;
            servers[lost]
                .iter()
                .for_each(|it| it.delete_keys(&["job".to_owned()]));
        }
        let error = lock.take(VALUE, HOUR).await.unwrap_err().to_string();
        Vec::from_iter((!error.contains("`redlock break`")).then_some(error))
    });
}
