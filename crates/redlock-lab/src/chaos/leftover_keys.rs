//! The keys that are left on the nodes when all clients have ended.

use std::collections::BTreeSet;
use std::time::Duration;

use redlock_console::clock;
use redlock_testing::history::LeftKey;
use tokio::time::sleep;

use super::Run;
use super::client_processes::life_of;
use super::judge::leftovers::was_hit;
use super::run_log::Log;
use super::targets::{self, ObservedKey};

/// How long releases may take to arrive after the clients have ended. At most a third of the TTL is used,
/// because a leaked key has to be observed before it expires.
const KEYS_LIMIT: Duration = Duration::from_secs(2);
const KEYS_INTERVAL: Duration = Duration::from_millis(50);

/// The keys that are left on any node after [`KEYS_LIMIT`], except those of killed clients and of a former
/// run.
pub(crate) async fn find(
    run: &Run,
    keys: &[String],
    former: &BTreeSet<String>,
    log: &Log,
) -> Result<Vec<LeftKey>, String> {
    let began_at = clock::now();
    let limit = KEYS_LIMIT.min(run.promise.ttl / 3);
    // After an interrupt, the clients may have ended before they were connected again to a node that was down.
    let ended = began_at..began_at;
    let reached =
        (0..run.targets.count()).filter(|node| !was_hit(log, &run.promise, *node, &ended));
    loop {
        let nodes = reached.clone().collect();
        let found = targets::values(&run.targets, nodes, keys.to_vec()).await?;
        let left: Vec<LeftKey> = found
            .into_iter()
            .filter(|ObservedKey { value, .. }| {
                // The program that runs along may hold locks of the same names.
                life_of(value).is_some() && !log.is_of_killed(value) && !former.contains(value)
            })
            .map(|observed| LeftKey {
                node: log.node_label(observed.node),
                resource: keys[observed.key].clone(),
            })
            .collect();
        if left.is_empty() || clock::since(began_at) >= limit {
            return Ok(left);
        }
        sleep(KEYS_INTERVAL).await;
    }
}
