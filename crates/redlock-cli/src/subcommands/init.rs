//! `redlock init`: lets an operator declare that nodes are new, which ends their initial
//! quarantine.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use redlock_console::output::{Medium, Tone, millis, setting, short};
use redlock_console::settings::after_help;
use redlock_console::{Exit, Failure, Report};
use redlock_quorum::{
    Declared, NodeFailure, NodeResult, NodeStatus, QuarantineCause, Redlock, Settings,
};
use serde_json::{Value, json};

use crate::confirm::{self, Change, ChangeArgs, Client, NodeOutcome, Outcome};
use crate::node_lists::conflicts::excluding_list;

const ABOUT: &str = "\
Declare nodes as new, so that they can grant locks immediately

An empty node is either new or has lost its data, including the locks that it granted. Clients \
cannot tell which, so they put the node in quarantine: it does not count towards the quorum until \
every lock that it may have lost has expired. Run this command once when you set up new nodes, to \
skip that quarantine. Never run it after a restart or a flush, or for a server that replaces \
another at its address, because a lock could get a second holder. The command refuses a node \
whose data shows that it is not new. With --node, it ignores the `next_nodes` of the settings \
file and the environment.

A node stays declared across restarts only if it is durable (`appendonly yes` and `appendfsync \
always`) and has no replicas. The command does not end a quarantine that has another cause, such \
as a failover or evicted keys; the output then gives that cause. The output also warns if the \
nodes refuse this node list, because clients have used a longer one; in JSON, `longer_list` names it.";

const EXAMPLES: &str = "\
Examples:
  redlock init
  redlock init --yes --node redis://a --node redis://b --node redis://c
  redlock init --yes --json | jq '.nodes[] | select(.votes | not)'";

/// Explains the consequences of the declaration. Shown before the prompt.
const WARNING: &str = "The quarantine ends by itself. Answer yes only if no client has ever \
     locked at these addresses, not even on an earlier server. If a node lost its data while a \
     lock was held, a second client could acquire the same lock.";

/// The options of `redlock init`. Has no `Debug`, because URLs hold passwords.
#[derive(clap::Args)]
#[command(about = "Declare nodes as new, so that they can grant locks immediately", long_about = ABOUT, after_long_help = after_help(EXAMPLES))]
pub(crate) struct Args {
    #[command(flatten)]
    change: ChangeArgs,
}

pub(crate) async fn run(args: Args, report: Report) -> Result<Exit, Failure> {
    let mut change = args.change;
    // Before a membership change, the file's `next_nodes` would add the old nodes, which are not new.
    change.nodes = change.nodes.with_only_named_nodes();
    confirm::run(change, DeclareNew, report).await
}

struct DeclareNew;

impl Change for DeclareNew {
    type Before = Vec<NodeStatus>;

    const QUESTION: &'static str = "Are these nodes new?";
    const DECLINED: &'static str = "nothing was declared";

    async fn read_state(&self, client: &Client) -> Result<Vec<NodeStatus>, Failure> {
        // The survey ensures that every node has been contacted.
        client.redlock.survey().await;
        Ok(client.redlock.nodes())
    }

    fn describe_change(&self, _: &Client, before: &Vec<NodeStatus>) -> Option<String> {
        Some(prompt_text(before))
    }

    /// Whether the servers are unchanged since the prompt. A node that has restarted may have lost
    /// locks that were granted in the meantime, so the operator must confirm again.
    fn is_confirmation_still_valid(&self, shown: &Vec<NodeStatus>, now: &Vec<NodeStatus>) -> bool {
        confirm::are_servers_unchanged(shown, now)
    }

    async fn apply(&self, client: &Client, _: Vec<NodeStatus>) -> Result<Outcome, Failure> {
        let settings = &client.settings;
        let declared = client.redlock.dangerous_declare_new().await;
        let statuses = current_statuses(settings).await;
        let declared = declared.into_iter().zip(&statuses);
        let nodes: Vec<_> = declared
            .map(|(declared, status)| NodeDeclaration {
                declared,
                failure: status.failure().cloned(),
            })
            .collect();
        let votes = nodes.iter().filter(|node| node.failure.is_none()).count();
        let needed = settings.quorum();
        let all = settings.nodes();
        let mut conclusion = format!("{votes} of {all} nodes vote, and the quorum is {needed}");
        // This changes no exit code, because a script may declare the nodes of a list one by one.
        let longer_list = excluding_list(&statuses);
        if let Some(list) = &longer_list {
            conclusion += &format!("\n{}", describe_refusal(list));
        }
        Ok(Outcome {
            nodes: nodes.iter().map(node_outcome).collect(),
            conclusion,
            json: as_json(&nodes, settings, votes, longer_list.as_deref()),
            exit: match nodes.iter().all(NodeDeclaration::is_declared) {
                _ if votes < needed => Exit::NO_QUORUM,
                // All nodes vote, so it does not matter whether they accepted the declaration.
                _ if votes == all => Exit::SUCCESS,
                true => Exit::SUCCESS,
                false => Exit::UNCLEAN,
            },
        })
    }
}

/// A node's state after the attempt to declare it new. `failure` is the reason why its vote still
/// does not count, if there is one.
struct NodeDeclaration {
    declared: NodeResult<Declared>,
    failure: Option<NodeFailure>,
}

impl NodeDeclaration {
    fn is_declared(&self) -> bool {
        matches!(self.declared.result(), Ok(Declared::Now | Declared::Before))
    }
}

/// Returns the nodes' status from a new client, because an existing client notices that a node was
/// declared new only on reconnecting.
async fn current_statuses(settings: &Settings) -> Vec<NodeStatus> {
    let newcomer: Redlock = settings.clone().connect().await;
    newcomer.survey().await;
    newcomer.nodes()
}

/// Warns that clients with only these nodes get no locks.
fn describe_refusal(longer_list: &str) -> String {
    let text = format!(
        "a client that lists only these nodes is refused, because other clients use more nodes \
         ({longer_list}). {}",
        NodeFailure::NodesLeftOut.advice()
    );
    Medium::of_stdout().paragraph("warning", Tone::Doubtful, &text)
}

/// Returns the text shown before the prompt: the state of each node, and warnings.
fn prompt_text(nodes: &[NodeStatus]) -> String {
    let medium = Medium::of_stderr();
    let mut text = String::new();
    for node in nodes {
        let up = node
            .facts()
            .map_or_default(|facts| format!(", up for {}", setting(facts.uptime())));
        let now = match node.failure() {
            None => "it already votes".to_owned(),
            Some(failure) => failure.to_string(),
        };
        let _ = writeln!(
            text,
            "{}",
            medium.fill(&format!("{}{up}: ", node.name()), &now)
        );
    }
    for (advice, names) in overridden_quarantines(nodes) {
        let message = format!("the quarantine of {}. {advice}", names.join(", "));
        let _ = write!(
            text,
            "\n{}",
            medium.paragraph("this skips", Tone::Doubtful, &message)
        );
    }
    let _ = write!(text, "\n\n{}", medium.fill("", WARNING));
    let is_voting = |node: &&NodeStatus| node.failure().is_none();
    let voting = nodes.iter().filter(is_voting).count();
    if 0 < voting && voting < nodes.len() {
        let doubt = format!(
            "{voting} of these nodes already vote, so they have been in use. The other nodes have \
             probably lost their data or been replaced, and then need their quarantine."
        );
        let _ = write!(
            text,
            "\n{}",
            medium.paragraph("warning", Tone::Doubtful, &doubt)
        );
    }
    text
}

/// Returns the nodes whose quarantine would end if they were declared new. Each cause of quarantine
/// has an advice text, which is the key of the map.
fn overridden_quarantines(nodes: &[NodeStatus]) -> BTreeMap<&'static str, Vec<&str>> {
    let mut overruled: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for node in nodes {
        let Some(NodeFailure::Quarantined { cause, .. }) = node.failure() else {
            continue;
        };
        // Declaring a node new ends its quarantine only for these causes.
        if let QuarantineCause::NewOrWiped
        | QuarantineCause::NotDurable
        | QuarantineCause::DurabilityUnknown = cause
        {
            overruled
                .entry(cause.advice())
                .or_default()
                .push(node.name());
        }
    }
    overruled
}

/// Describes the result for one node, with advice.
fn node_outcome(node: &NodeDeclaration) -> NodeOutcome {
    let vote = match &node.failure {
        None => "; its vote counts".to_owned(),
        Some(NodeFailure::Quarantined {
            left,
            cause: QuarantineCause::NewOrWiped,
        }) => {
            format!("; its vote will count in {}", short(*left))
        }
        Some(NodeFailure::Quarantined { left, cause }) => {
            format!("; its vote will count in {}, because {cause}", short(*left))
        }
        Some(failure) => format!("; it is excluded from the quorum: {failure}"),
    };
    let (word, tone, details) = match node.declared.result() {
        Ok(Declared::Now) => ("declared new", Tone::Good, vote),
        Ok(Declared::Before) => ("already declared", Tone::Good, vote),
        Ok(Declared::Older) => (
            "refused",
            Tone::Bad,
            format!(
                ": it is not new, because clients have used it before and it may have lost data \
                 since{vote}"
            ),
        ),
        Ok(Declared::HoldsLocks) => (
            "refused",
            Tone::Bad,
            format!(": it has a key with an expiry, which may be a lock{vote}"),
        ),
        Ok(Declared::TooManyKeys) => (
            "refused",
            Tone::Bad,
            format!(": it has too many keys to be new{vote}"),
        ),
        Ok(_) => ("refused", Tone::Bad, vote),
        Err(failure) => (
            "not declared",
            Tone::Bad,
            format!(": {failure}; fix that and run this command again"),
        ),
    };
    NodeOutcome {
        name: node.declared.name().to_owned(),
        word,
        tone,
        details,
    }
}

fn as_json(
    nodes: &[NodeDeclaration],
    settings: &Settings,
    votes: usize,
    longer_list: Option<&str>,
) -> Value {
    let node = |node: &NodeDeclaration| {
        let declared = match node.declared.result() {
            Ok(Declared::Now) => "now",
            Ok(Declared::Before) => "before",
            Ok(Declared::Older) => "refused_older",
            Ok(Declared::HoldsLocks) => "refused_holds_locks",
            Ok(Declared::TooManyKeys) => "refused_too_many_keys",
            Ok(_) => "refused",
            Err(_) => "not_asked",
        };
        let quarantine = node.failure.as_ref().and_then(NodeFailure::quarantine);
        json!({
            "name": node.declared.name(),
            "declared": declared,
            "votes": node.failure.is_none(),
            "failure": node.failure.as_ref().map(ToString::to_string),
            "quarantine_ms": quarantine.map(millis),
        })
    };
    json!({
        "nodes": nodes.iter().map(node).collect::<Vec<_>>(),
        "quorum": { "nodes": settings.nodes(), "needed": settings.quorum(), "voting": votes },
        "longer_list": longer_list,
    })
}
