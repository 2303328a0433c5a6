//! The checks by which `redlock run` refuses to start while other clients use a conflicting node
//! list.

use std::time::Duration;

use redlock_console::Failure;
use redlock_quorum::{NodeFailure, NodeStatus, OtherClients, Redlock};
use tokio::time::{sleep, timeout};

use crate::node_list_format::OtherListClients;
use crate::node_lists::conflicts::{
    active_conflicting_lists, conflicting_nodes, excluding_list, is_in_dispute,
};
use crate::node_report::form_quorum;
use crate::subcommands::run::options::Client;

/// How often to check whether every node has reported the other clients' node lists.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// How often to check whether a conflicting node list denies us a quorum.
const CONFLICT_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Whether a command may run although other clients use a conflicting node list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConflictPolicy {
    Refused,
    Allowed,
}

/// Checks for conflicting node lists. First waits for at most `node_timeout` until every node has
/// reported what other clients use. Nodes that are down are not waited for.
///
/// # Errors
///
/// [`Failure::OtherLists`] if other clients use a conflicting node list, and that is not allowed.
pub(crate) async fn check_no_conflict(client: &Client) -> Result<(), Failure> {
    let Client {
        redlock, settings, ..
    } = client;
    let all_reported = async {
        while redlock
            .nodes()
            .iter()
            .any(|node| *node.other_clients() == OtherClients::Unknown)
            && redlock.nodes().iter().all(is_connected_or_connecting)
        {
            sleep(POLL_INTERVAL).await;
        }
    };
    // After the timeout, decide from the nodes that have replied.
    let _ = timeout(settings.node_timeout(), all_reported).await;
    check_not_subset(redlock)?;
    let different = conflicting_nodes(&redlock.nodes(), settings);
    if different.is_empty() {
        return Ok(());
    }
    match client.other_lists {
        ConflictPolicy::Refused => Err(conflict_failure(client, different).await),
        ConflictPolicy::Allowed => {
            client.report.notice(format_args!(
                "warning: other clients use {} with a different node list or quorum, so they \
                 could hold a lock at the same time as this client; run `redlock doctor` for \
                 details",
                different.join(", ")
            ));
            Ok(())
        }
    }
}

/// Checks that our node list is not a subset of a list that other clients use.
///
/// # Errors
///
/// [`Failure::NodesLeftOut`] if our nodes do not vote because our list is such a subset.
pub(crate) fn check_not_subset(redlock: &Redlock) -> Result<(), Failure> {
    match excluding_list(&redlock.nodes()) {
        Some(list) => Err(Failure::NodesLeftOut { list }),
        None => Ok(()),
    }
}

/// Resolves with a failure once a conflicting node list denies us a quorum. Such a conflict does
/// not go away by itself, so the caller should stop waiting for the lock. Cancel safe.
pub(crate) async fn wait_for_conflict(client: &Client) -> Failure {
    loop {
        sleep(CONFLICT_POLL_INTERVAL).await;
        if let Err(failure) = check_not_subset(&client.redlock) {
            return failure;
        }
        let nodes = client.redlock.nodes();
        let different = conflicting_nodes(&nodes, &client.settings);
        let is_possible = form_quorum(&nodes, &client.settings, |node| !is_in_dispute(node));
        let is_refused = client.other_lists == ConflictPolicy::Refused;
        if is_refused && !is_possible && !different.is_empty() {
            return conflict_failure(client, different).await;
        }
    }
}

async fn conflict_failure(client: &Client, nodes: Vec<String>) -> Failure {
    let redlock = &client.redlock;
    let mut clients = OtherListClients::from_client_lists(&redlock.clients().await).describe();
    let lists = active_conflicting_lists(&redlock.nodes(), &client.settings);
    if let Some(outdated) = lists.iter().find(|list| list.is_outdated) {
        clients = format!("{clients} {}", outdated.advice());
    }
    Failure::OtherLists { nodes, clients }
}

fn is_connected_or_connecting(node: &NodeStatus) -> bool {
    node.is_connected() || matches!(node.failure(), Some(NodeFailure::Connecting))
}
