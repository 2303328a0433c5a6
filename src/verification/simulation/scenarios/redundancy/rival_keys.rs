//! Calls that name no token, while a rival has a key of the same lock.

use tokio::time::sleep;

use super::{FAR_DELAY, HOUR, SECOND, Site, check_all_layouts};
use crate::monitoring::Removal;
use crate::types::Token;
use crate::{ExtendError, Released, TokenLock};

/// The value of both the holder and the rival.
const VALUE: &str = "1";

/// Takes the lock `job`, and gives its key on the first node to a rival's attempt.
async fn take_beside_attempt(site: &Site) -> TokenLock {
    let lock = site.client.token_lock("job").unwrap();
    let _ = lock.take(VALUE, SECOND * 10).await.unwrap();
    sleep(FAR_DELAY * 3).await;
    let rival = Token::with_value(VALUE, 0, 0);
    let first = &site.fleet.network.servers()[0];
    first.execute(&["SET", "job", rival.as_str(), "PX", "10000"]);
    assert_eq!(first.holder_tokens("job"), [rival.as_str()]);
    lock
}

/// The first quorum of replies includes the rival's key, which its rollback will remove.
#[test]
fn an_extension_by_value_needs_a_quorum_for_one_token() {
    check_all_layouts(async |site| {
        let lock = take_beside_attempt(site).await;
        assert_eq!(lock.extend_of_value(VALUE, HOUR / 2).await, Ok(()));
        let servers = site.fleet.network.servers();
        for server in &servers[servers.len() / 2 + 1..] {
            server.crash();
        }
        match lock.extend_of_value(VALUE, HOUR).await {
            Err(ExtendError::NoQuorum { .. }) => Vec::new(),
            extended => vec![format!("{extended:?}")],
        }
    });
}

/// The attempt counts its grant of the first node, and can win once the lock is released.
#[test]
fn a_release_by_value_spares_an_attempt_with_the_same_value() {
    check_all_layouts(async |site| {
        let lock = take_beside_attempt(site).await;
        assert_eq!(lock.release_of_value(VALUE).await, Ok(Released::InTime));
        sleep(SECOND).await;
        assert_eq!(site.nodes_with_key("job"), [0]);
        Vec::new()
    });
}

/// The first node is far from the operator. A successor acquires the lock as soon as the other
/// nodes are free, and gets its key on the first node before the operator's next request arrives.
#[test]
fn a_break_spares_the_successor_on_a_slow_node() {
    check_all_layouts(async |site| {
        let dead = site.other.mutex("job").unwrap().keep_alive(false);
        let _dead = dead.try_lock().await.unwrap();
        sleep(SECOND).await;
        site.fleet.network.servers()[0].execute(&["DEL", "job"]);
        site.fleet.network.route((0, 0)).modify(|route| {
            route.delay_min += SECOND / 3;
            route.delay_max += SECOND / 3;
        });
        let succeeding = async {
            while !site.nodes_with_key("job").is_empty() {
                sleep(SECOND / 100).await;
            }
            let lock = site.other.token_lock("job").unwrap();
            lock.take(VALUE, HOUR).await.unwrap()
        };
        let (broken, _) = tokio::join!(biased; site.client.dangerous_break("job"), succeeding);
        assert_eq!(broken.unwrap()[0].result(), Ok(&Removal::TooLate));
        site.find_missing_key("job").into_iter().collect()
    });
}

/// The first node misses the inspection, so its key need not be a successor's.
#[test]
fn a_break_reports_the_failure_of_a_node_that_was_not_inspected() {
    check_all_layouts(async |site| {
        let _ = take_beside_attempt(site).await;
        let first = &site.fleet.network.servers()[0];
        first.set_paused(true);
        let seen = site.client.inspect("job").await.unwrap();
        first.set_paused(false);
        sleep(SECOND * 2).await;
        let broken = site.client.dangerous_break_seen(&seen).await.unwrap();
        assert!(broken[0].result().is_err(), "{broken:?}");
        assert_eq!(site.nodes_with_key("job"), [0]);
        Vec::new()
    });
}
