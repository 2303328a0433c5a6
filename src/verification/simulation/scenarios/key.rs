//! The comparison of `docs/keys.md` with the keys that locks write. Users build ACL rules from that page.

use std::collections::BTreeSet;
use std::time::{Duration, UNIX_EPOCH};

use futures::future::join_all;
use tokio::time::sleep;

use crate::types::Env as _;
use crate::verification::simulation::rig::open_load::{SECOND, Service};
use crate::{Lock, Redlock};

const MILLISECOND: Duration = Duration::from_millis(1);
/// The keys that no lock writes: those of the tool and of the handshake with other kinds of servers.
const NOT_OF_LOCKS: [&str; 4] = ["probe", "several", "test:", "none"];

type Call = fn(&Redlock) -> Lock;

#[tokio::test(start_paused = true)]
async fn the_manual_lists_exactly_the_keys_that_locks_write() {
    let service = Service::start(2).await;
    let mut written = BTreeSet::new();
    let watch = async {
        loop {
            let servers = service.fleet.network.servers().iter();
            written.extend(servers.flat_map(|it| it.keys()).map(|it| pattern_of(&it)));
            sleep(MILLISECOND).await;
        }
    };
    tokio::select! {
        biased;
        () = watch => {}
        () = use_all_lock_types(&service) => {}
    }

    let page = include_str!("../../../../docs/keys.md");
    let (_, table) = page.split_once("| Key |").unwrap();
    let rows = table.lines().take_while(|row| !row.is_empty());
    let cells = rows.filter_map(|row| row.split('|').nth(1));
    let keys = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2));
    let listed = keys.filter(|key| !NOT_OF_LOCKS.iter().any(|other| key.contains(other)));
    assert_eq!(written, listed.map(str::to_owned).collect());
}

/// Replaces the variable parts of a key as the page does. The locks are named `KEY`.
fn pattern_of(key: &str) -> String {
    let parts = key.split(':').map(|part| match part.parse::<u64>() {
        Ok(..256) => "N",
        Ok(_) => "MILLISECONDS",
        Err(_) => part.trim_suffix("2"),
    });
    parts.collect::<Vec<_>>().join(":")
}

async fn use_all_lock_types(service: &Service) {
    let [one, other] = [0, 1].map(|client| &service.clients[client].redlock);
    // Only a semaphore with several permits counts its waiters.
    let _first_permit = one.permit("KEY", 2).await.unwrap();
    // The holder, and the calls that meet it.
    let contests: [(Call, Call); 5] = [
        (|it| it.lock("KEY"), |it| it.lock("KEY")),
        (|it| it.lock("KEY"), |it| it.lock_shared("KEY")),
        (|it| it.lock_shared("KEY"), |it| it.lock("KEY")),
        (|it| it.lock("KEY2"), |it| it.lock_all(["KEY", "KEY2"])),
        (|it| it.permit("KEY", 2), |it| it.permit("KEY", 2)),
    ];
    for (hold, call) in contests {
        let tries = async || {
            for _ in 0..3 {
                drop(call(other).max_wait(Duration::ZERO).await);
            }
        };
        let held = hold(one).await.unwrap();
        tries().await;
        // A client reports its further waiters with its first poll.
        join_all((0..3).map(|_| call(other).max_wait(SECOND * 3 / 2))).await;
        // Each of these callers has an intent of its own, so that writers form a crowd.
        let retry = crate::Retry::fixed(3, SECOND / 10);
        join_all((0..40).map(|_| call(other).retry(retry))).await;
        held.finish().await.unwrap();
        tries().await;
    }
    // A reader checks a lock that only its queue node shows as held.
    for server in service.fleet.network.servers() {
        let writer = one.lock("KEY").await.unwrap();
        other.try_lock_shared("KEY").await.unwrap_err();
        writer.finish().await.unwrap();
        sleep(SECOND / 10).await;
        server.execute(&["SET", "KEY", "stale", "PX", "100"]);
        drop(other.try_lock_shared("KEY").await);
    }
    let leader = one.election("KEY").unwrap().campaign().await.unwrap();
    leader.finish().await.unwrap();
    let lock = one.token_lock("KEY").unwrap();
    let taken = lock.take("", SECOND).await.unwrap();
    let _ = lock.release(&taken.token).await.unwrap();
    let now = service.clients[0].process.env.wall_micros();
    let tick = UNIX_EPOCH + Duration::from_secs(now / 1_000_000);
    let job = one.periodic_job("KEY").unwrap();
    let run = job.run_once(tick, async |_, _| Ok::<_, !>(()));
    let _ = run.await.unwrap();
}
