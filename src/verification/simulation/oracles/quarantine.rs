//! The oracle of the restart guard: no client counts the vote of a server that has just lost its
//! data.
//!
//! Such a vote rarely leads to two holders: another client must hold the lock at that moment, and
//! the new client must still reach a quorum. So this oracle reports the vote itself, without
//! waiting for a second holder. For the same reason it reports a client that goes back to an older
//! observation of a node, which can undo a quarantine.

use std::time::Duration;

use super::safety::Process;
use crate::Redlock;
use crate::verification::simulation::rig::clients::World;

/// Every quarantine lasts longer than this.
const QUARANTINE_MIN: Duration = Duration::from_secs(2);

/// Reports a violation if the client counts the votes of a recently wiped server. The check is
/// repeated whenever the client learns something new about a node.
pub(crate) async fn check_votes_continuously(
    world: &World,
    process: &Process,
    redlock: &Redlock,
) -> ! {
    let nodes = &redlock.coordinator.nodes;
    let mut observed_at = Vec::new();
    loop {
        let changed = nodes.tracker.changed();
        let snapshot = nodes.tracker.snapshot();
        let views = snapshot.views();
        let latest = views.iter().map(|view| Some(view.as_ref()?.reading.sent));
        let before = std::mem::replace(&mut observed_at, latest.collect());
        if observed_at
            .iter()
            .zip(&before)
            .any(|(now, then)| now < then)
        {
            let owner = process.owner_label();
            let text = format!("{owner} went back to an older observation of a node");
            world.oracle.report_violation(&text);
        }
        let links = nodes.links();
        let now = nodes.now();
        for (node, link) in nodes.node_ids().zip(&links) {
            let Ok(link) = link else { continue };
            let mut servers = world.network.servers().iter();
            let wiped = servers.find_map(|server| server.time_since_wipe(link.process()));
            if let Some(ago) = wiped.filter(|ago| *ago < QUARANTINE_MIN)
                && snapshot
                    .grant_refusal_of_process(node, link.process(), now, now)
                    .is_none()
            {
                let owner = process.owner_label();
                let name = nodes.node(node).name();
                let text = format!("{owner} counts votes of {name}, which was wiped {ago:?} ago");
                world.oracle.report_violation(&text);
            }
        }
        changed.await;
    }
}
