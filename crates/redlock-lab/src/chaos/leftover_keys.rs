//! The final scan for lock keys that remain on the nodes after all clients have exited.

use std::collections::BTreeSet;
use std::time::Duration;

use redlock_console::clock;
use redlock_testing::history::LeftKey;
use tokio::time::sleep;

use super::Run;
use super::client_processes::parse_owner;
use super::judge::leftovers::was_node_faulty;
use super::run_log::RunLog;
use super::target_nodes::{self, ObservedKey};

/// How long releases may take to reach the nodes after the clients have exited. A third of the TTL
/// is used instead if that is shorter, so that a leaked key is seen before it expires.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);
const SCAN_INTERVAL: Duration = Duration::from_millis(50);

/// Returns the lock keys that are still on a node after [`RELEASE_TIMEOUT`]. Ignores keys that were
/// left by a killed client or by an earlier run.
pub(crate) async fn find_leftover_keys(
    run: &Run,
    keys: &[String],
    former: &BTreeSet<String>,
    log: &RunLog,
) -> Result<Vec<LeftKey>, String> {
    let began_at = clock::now();
    let limit = RELEASE_TIMEOUT.min(run.guarantees.ttl / 3);
    // Skip nodes with a recent fault. If the run was interrupted, the clients may have exited
    // before they could reconnect to such a node and release their keys on it.
    let ended = began_at..began_at;
    let reached = (0..run.targets.node_count())
        .filter(|node| !was_node_faulty(log, &run.guarantees, *node, &ended));
    loop {
        let nodes = reached.clone().collect();
        let found = target_nodes::read_keys(&run.targets, nodes, keys.to_vec()).await?;
        let left: Vec<LeftKey> = found
            .into_iter()
            .filter(|ObservedKey { value, .. }| {
                // Only keys of chaos clients count. The user's program may hold locks with the same
                // names.
                parse_owner(value).is_some()
                    && !log.is_owner_killed(value)
                    && !former.contains(value)
            })
            .map(|observed| LeftKey {
                node: log.node_label(observed.node),
                resource: keys[observed.key].clone(),
            })
            .collect();
        if left.is_empty() || clock::since(began_at) >= limit {
            return Ok(left);
        }
        sleep(SCAN_INTERVAL).await;
    }
}
