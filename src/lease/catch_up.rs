//! The catch-up: tells the leases that a node has returned, so that the renewer restores their keys
//! before the next node fails. `LeaseState` decides which leases need an extra renewal for that.

use std::cmp::Reverse;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::sleep;

use super::schedule::Schedule;
use super::shared_lease::SharedLease;
use crate::group::NodeGroup;
use crate::node::ReturnHandler;
use crate::protocol::{CATCH_UP_STEP_MAX, CatchUpStep};
use crate::types::{Moment, NodeId};
use crate::wait::Queues;

/// The interval at which a step polls for its replies, and so the shortest time of a step.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Returns the handler that catches up the leases of `schedule`. It also tells `queues`, which have not
/// seen the failure if the client made no call meanwhile.
pub(super) fn return_handler(
    schedule: Arc<Schedule<Arc<SharedLease>>>,
    queues: Weak<Queues>,
) -> ReturnHandler {
    Arc::new(move |node| {
        if let Some(queues) = queues.upgrade() {
            queues.record_failure();
        }
        Box::pin(catch_up(Arc::clone(&schedule), node))
    })
}

/// Tells all held leases that `node` has returned. Begins with the leases whose regular renewal is
/// furthest away. Cancel safe.
async fn catch_up(schedule: Arc<Schedule<Arc<SharedLease>>>, node: NodeId) {
    let leases = schedule.begin_catch_up(Arc::downgrade);
    let Some(any_lease) = leases.iter().find_map(Weak::upgrade) else {
        return;
    };
    let env = Arc::clone(&any_lease.coordinator.nodes.env);
    // The catch-up must not keep the client alive.
    let nodes = Arc::downgrade(&any_lease.coordinator.nodes);
    drop(any_lease);
    let returned_at = env.now();
    let mut leases = leases.into_iter().rev();
    let mut step = CatchUpStep::default();
    while leases.len() > 0
        && let Some(size) = next_size(step, &nodes, node)
    {
        let began = env.now();
        let visited = leases.by_ref().take(CATCH_UP_STEP_MAX);
        let renewing: Vec<_> = visited
            .filter(|lease| {
                let lease = lease.upgrade();
                lease.is_some_and(|lease| report_return(&lease, node, returned_at))
            })
            .take(size)
            .collect();
        sleep(POLL_INTERVAL).await;
        for lease in &renewing {
            while awaits_replies(lease, node) {
                sleep(POLL_INTERVAL).await;
            }
        }
        step = CatchUpStep {
            renewals: renewing.len(),
            took: began.until(env.now()),
        };
    }
}

/// Returns the size of the step after `step`; `None` if the catch-up ends.
fn next_size(step: CatchUpStep, nodes: &Weak<NodeGroup>, returned: NodeId) -> Option<usize> {
    let nodes = nodes.upgrade()?;
    let round_trip = nodes.settings.quorum.highest_reached_by_quorum(|node| {
        (node != returned).then(|| Reverse(nodes.node(node).mean_round_trip()))
    });
    let Reverse(round_trip) = round_trip.unwrap_or_default();
    step.next_size(round_trip, nodes.settings.node_timeout())
}

/// Whether a renewal of `lease` awaits its quorum, or the reply of the `returned` node.
fn awaits_replies(lease: &Weak<SharedLease>, returned: NodeId) -> bool {
    lease.upgrade().is_some_and(|lease| {
        let state = &lease.lock_inner().state;
        state.is_renewal_pending() || state.is_held() && state.unanswered_since(returned).is_some()
    })
}

/// Catches up a lease that has just been scheduled, if a node has returned during its attempt.
pub(super) fn catch_up_new_lease(lease: &SharedLease) {
    let coordinator = &lease.coordinator;
    if coordinator.schedule.precedes_catch_up(lease.number) {
        for node in coordinator.nodes.connected_nodes().iter() {
            report_return(lease, node, coordinator.nodes.now());
        }
    }
}

/// Passes the return of `node` to the lease. Returns whether a renewal is pending afterwards.
fn report_return(lease: &SharedLease, node: NodeId, returned_at: Moment) -> bool {
    let tracker = &lease.coordinator.nodes.tracker;
    let lost_at = tracker.read(|snapshot| snapshot.state_lost_at(node));
    lease.update_state(|state, now| {
        state.handle_node_returned(node, returned_at, lost_at, now);
        state.is_renewal_pending()
    })
}
