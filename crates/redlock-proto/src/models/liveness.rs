//! The liveness check of the models: once faults have ended, every correctly configured client gets
//! the votes of all its nodes.
//!
//! A model checks this in every reachable state, by running a copy of its clients and servers on
//! without faults. Attempts have no effect on eligibility, so these searches leave them out.

use std::ops::Range;
use std::time::Duration;

use crate::fixtures::{Client, Server};
use crate::types::Moment;

pub(super) const VOTES_RETURN: &str = "votes return when the faults end";

/// The time between observations. The library observes more often.
const INTERVAL: Duration = Duration::from_millis(2500);
/// The time within which votes must return. With leases of 20 s, a membership change takes about a
/// minute, and may be followed by a quarantine.
const RECOVERY_MAX: Duration = Duration::from_secs(150);

/// Runs `clients` from `now` on until each has the votes of all its nodes, and returns that time;
/// `None` if it does not come. Each client is paired with the range of `servers` that it uses.
pub(super) fn run_until_all_vote(
    clients: &mut [(Client, Range<usize>)],
    servers: &mut [Server],
    mut now: Moment,
) -> Option<Moment> {
    let limit = now + RECOVERY_MAX;
    while now < limit {
        now = now + INTERVAL;
        for (client, nodes) in clients.iter_mut() {
            for (node, server) in servers[nodes.clone()].iter_mut().enumerate() {
                let _ = client.observe(node, server, now);
            }
        }
        let has_all_votes = |(client, nodes): &(Client, Range<usize>)| {
            (0..nodes.len()).all(|node| client.grant_counts(node, now))
        };
        if clients.iter().all(has_all_votes) {
            return Some(now);
        }
    }
    None
}
