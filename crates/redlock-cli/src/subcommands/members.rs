//! `redlock members`: shows the node lists that clients use, the progress of a membership change,
//! and the next step.

use std::collections::BTreeSet;

use redlock_console::output::{Format, Medium, Tone};
use redlock_console::settings::{NodeArgs, after_help, checked};
use redlock_console::{Exit, Failure};
use redlock_quorum::{ChangeProgress, ListInUse, NodeFailure, NodeStatus, Settings};
use serde_json::{Value, json};

use crate::node_list_format::{
    self, OtherListClients, PossiblyMovedNodes, format_node_list, list_state_label,
};
use crate::node_report::{affects_only_new_clients, form_quorum};
use crate::subcommands::run::conflicting_lists::{self, ConflictingList};

const ABOUT: &str = "\
Show which node lists clients use, how far a change has got, and what to do next

To change the nodes while locks are held, give every client both lists, `nodes` and `next_nodes`, and restart it. When \
no client names the former list alone any more, the clients close that list by themselves, after the longest lease. \
Then give every client the next list as `nodes`, and restart it once more.

Clients that use another list are named by program, process and host, if the user may run CLIENT LIST.

The command only looks, and takes no part in the change. Run it with the settings of the clients that are restarted \
last.";

const EXAMPLES: &str = "\
Examples:
  redlock members
  redlock members --config /etc/redlock.toml
  redlock members --set next_nodes=redis://c,redis://d,redis://e
  redlock members --json | jq -r .next";

/// The options of `redlock members`. Has no `Debug`, because URLs hold passwords.
#[derive(clap::Args)]
#[command(about = "Show how far a change of the node list has got, and what is next", long_about = ABOUT, after_long_help = after_help(EXAMPLES))]
pub(crate) struct Args {
    #[command(flatten)]
    nodes: NodeArgs,
    #[command(flatten)]
    format: Format,
}

pub(crate) async fn run(args: Args) -> Result<Exit, Failure> {
    let Args { nodes, format } = args;
    let settings = checked(nodes.builder().only_looks())?;
    let redlock = settings.clone().connect().await;
    // The survey ensures that every node has been contacted and observed.
    redlock.survey().await;
    let nodes = redlock.nodes();
    let stage = ChangeStage::of(&nodes, &settings);
    let others = if matches!(
        stage,
        ChangeStage::Blocked { .. } | ChangeStage::ConflictingLists { .. }
    ) {
        OtherListClients::from_client_lists(&redlock.clients().await)
    } else {
        OtherListClients::Named(BTreeSet::new())
    };
    let next = stage.next_step(&nodes, &others);
    let as_text = |medium: Medium| {
        let table = node_list_format::node_list_table(&nodes).render(medium);
        let next = medium.paragraph(stage.name(), stage.tone(), &next);
        format!("{table}\n{next}\n")
    };
    format.print(|| as_json(&nodes, &stage, &next, &others), as_text)?;
    Ok(match stage {
        ChangeStage::Steady | ChangeStage::Done => Exit::SUCCESS,
        ChangeStage::NoVotes
        | ChangeStage::ConflictingLists { .. }
        | ChangeStage::Blocked { .. }
        | ChangeStage::ClosingOldList
        | ChangeStage::NewListNotActive
        | ChangeStage::ListRetired => Exit::UNCLEAN,
        ChangeStage::NoQuorum => Exit::NO_QUORUM,
    })
}

/// The progress of a membership change, from this client's point of view.
#[derive(Clone, Debug, PartialEq, Eq)]
enum ChangeStage {
    /// Too few nodes replied to determine the stage.
    NoQuorum,
    /// This client has a single node list, and a quorum of its nodes vote.
    Steady,
    /// This client has a single node list, and too few of its nodes vote.
    NoVotes,
    /// This client has a single node list, and other clients use the conflicting lists in `others`.
    ConflictingLists { others: Vec<ConflictingList> },
    /// The change is blocked until the clients that still use `lists` are restarted with both the
    /// old and the new node list.
    Blocked { lists: Vec<String> },
    /// The old node list is being closed, so that clients with only that list get no more votes.
    ClosingOldList,
    /// The change is complete: clients that have only the new list get votes.
    Done,
    /// This client has only the new list, which gets no votes yet.
    NewListNotActive,
    /// This client has a node list that has been retired.
    ListRetired,
}

impl ChangeStage {
    fn of(nodes: &[NodeStatus], settings: &Settings) -> Self {
        let fails =
            |failure: &NodeFailure| nodes.iter().any(|node| node.failure() == Some(failure));
        if fails(&NodeFailure::NodesNotYetInUse) {
            return Self::NewListNotActive;
        }
        if fails(&NodeFailure::NodesGivenUp) {
            return Self::ListRetired;
        }
        if !form_quorum(nodes, settings, NodeStatus::is_connected) {
            return Self::NoQuorum;
        }
        if !settings.changes_nodes() {
            let votes = |node: &NodeStatus| node.failure().is_none_or(affects_only_new_clients);
            let others = conflicting_lists::active_conflicting_lists(nodes, settings);
            let is_in_dispute = fails(&NodeFailure::NodesInDispute) && !others.is_empty();
            return if !form_quorum(nodes, settings, votes) && !is_in_dispute {
                Self::NoVotes
            } else if others.is_empty() {
                Self::Steady
            } else {
                Self::ConflictingLists { others }
            };
        }
        let all = || nodes.iter().flat_map(NodeStatus::lists);
        let ours = || {
            all()
                .filter(|list| list.is_ours)
                .filter_map(|list| list.progress)
        };
        // Only reachable nodes need to report that the change is done. An unreachable node gives no
        // votes to clients of the new list either.
        let seen = nodes.iter().filter(|node| node.is_connected()).count();
        // Other clients may know one of the old nodes under a different id. Their membership change
        // then appears as a separate entry in the node's lists. It must finish as well.
        let is_under_way = |list: &ListInUse| {
            !list.is_ours
                && list.may_hold_locks
                && list
                    .progress
                    .is_some_and(|progress| progress != ChangeProgress::Done)
        };
        if seen >= settings.quorum()
            && ours()
                .filter(|progress| *progress == ChangeProgress::Done)
                .count()
                >= seen
            && !all().any(is_under_way)
        {
            return Self::Done;
        }
        let hindering = all().filter(|list| list.hinders_ours);
        let lists: BTreeSet<_> = hindering.map(|list| list.list.clone()).collect();
        let lists = Vec::from_iter(lists);
        if lists.is_empty() {
            Self::ClosingOldList
        } else {
            Self::Blocked { lists }
        }
    }

    fn name(&self) -> &'static str {
        match self {
            Self::NoQuorum => "no quorum",
            Self::Steady => "steady",
            Self::NoVotes => "no votes",
            Self::ConflictingLists { .. } => "divided",
            Self::Blocked { .. } => "hindered",
            Self::ClosingOldList => "waiting",
            Self::Done => "done",
            Self::NewListNotActive => "too early",
            Self::ListRetired => "too late",
        }
    }

    fn tone(&self) -> Tone {
        match self {
            Self::Steady | Self::Done => Tone::Good,
            Self::Blocked { .. } | Self::ClosingOldList => Tone::Doubtful,
            Self::NoQuorum
            | Self::NoVotes
            | Self::ConflictingLists { .. }
            | Self::NewListNotActive
            | Self::ListRetired => Tone::Bad,
        }
    }

    fn next_step(&self, nodes: &[NodeStatus], others: &OtherListClients) -> String {
        match self {
            Self::NoQuorum => "Too few nodes answered to know. `redlock doctor` says what to do about each.".to_owned(),
            Self::NoVotes => "The votes of too few of these nodes count, so clients with this list get no lock. `redlock \
                              doctor` says why, and for how long."
                .to_owned(),
            Self::Steady => match PossiblyMovedNodes::detect(nodes) {
                Some(moved) => format!("{} did not answer, and {}. {}", moved.nodes.join(", "), moved.description(), PossiblyMovedNodes::ADVICE),
                None => "Nothing to do. To change the nodes, give every client the new ones as next_nodes beside its nodes, \
                         and restart the clients one by one."
                    .to_owned(),
            },
            Self::ConflictingLists { others: lists } => {
                let conflicts = lists.iter().map(|other| {
                    format!("Other clients use {}. {}", format_node_list(&other.list, nodes), other.advice())
                });
                let conflicts = conflicts.collect::<Vec<_>>().join(" ");
                if lists.iter().any(|other| other.keeps_ours_out) {
                    return format!("Clients with this list get no lock. {conflicts}");
                }
                format!(
                    "{conflicts} Until then two of you may hold one lock. {} If it is only that a node lost its data or was replaced, this \
                     passes within a longest lease.",
                    others.describe()
                )
            }
            Self::Blocked { lists } => format!(
                "Give both lists to the clients that use {} alone, and restart them, or wait until their leases are over. {}",
                lists
                    .iter()
                    .map(|list| format_node_list(list, nodes))
                    .collect::<Vec<_>>()
                    .join("; or "),
                others.describe()
            ),
            Self::ClosingOldList => "Wait for the longest lease and a few seconds, with at least one client of both lists \
                              running: the clients close the former list by themselves."
                .to_owned(),
            Self::Done => "Wait until `redlock list` shows no lock that --hold-at-least has left before now, because clients of \
                           the next list alone may take it again. Then give every client the next list as its nodes, without \
                           next_nodes, and restart the clients one by one. Then the former nodes can be switched off."
                .to_owned(),
            Self::NewListNotActive => "Name both lists, the former as nodes and this one as next_nodes, until this command says \
                               that the next one is enough."
                .to_owned(),
            Self::ListRetired => "Name the nodes that the other clients use now. To return to this list, change to it: name \
                              theirs as nodes and this one as next_nodes."
                .to_owned(),
        }
    }
}

fn as_json(
    nodes: &[NodeStatus],
    stage: &ChangeStage,
    next: &str,
    others: &OtherListClients,
) -> Value {
    let list = |list: &ListInUse| {
        json!({
            "list": list.list,
            "names": format_node_list(&list.list, nodes),
            "ours": list.is_ours,
            "begun_s": list.begun.as_secs_f64(),
            "announced_s": list.announced.as_secs_f64(),
            "state": list_state_label(list).0,
            "hinders": list.hinders_ours,
        })
    };
    let node = |node: &NodeStatus| {
        json!({
            "name": node.name(),
            "id": node.id(),
            "failure": node.failure().map(ToString::to_string),
            "lists": node.lists().iter().map(list).collect::<Vec<_>>(),
        })
    };
    json!({
        "nodes": nodes.iter().map(node).collect::<Vec<_>>(),
        "stage": stage.name(),
        "next": next,
        "others": match others {
            OtherListClients::Named(clients) => Some(clients),
            OtherListClients::Hidden => None,
        },
    })
}
