//! The confirmation flow of the subcommands that modify data on the nodes: `break`, `init` and
//! `nodes forget`.

use redlock_console::output::{Format, Medium, Tone};
use redlock_console::question::{Answer, ask, check_terminal};
use redlock_console::settings::{NodeArgs, checked};
use redlock_console::{Exit, Failure, Report};
use redlock_quorum::{NodeStatus, Redlock, Settings};
use serde_json::Value;

/// The options of each of these subcommands. Has no `Debug`, because URLs hold passwords.
#[derive(clap::Args)]
pub(crate) struct ChangeArgs {
    #[command(flatten)]
    pub(crate) nodes: NodeArgs,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    format: Format,
}

/// Printed before a repeated prompt, when the nodes' state changed while the operator was deciding.
const STATE_CHANGED_NOTICE: &str =
    "\nNothing was done, because the state changed after the prompt was shown:\n";

/// A modification of the nodes that an operator has to confirm.
pub(crate) trait Change {
    /// The state of the nodes before the change.
    type Before;

    const QUESTION: &'static str;
    /// The message that is printed if the operator declines.
    const DECLINED: &'static str;

    async fn read_state(&self, client: &Client) -> Result<Self::Before, Failure>;

    /// Returns the explanation that is printed to stderr before the prompt. `None` if there is
    /// nothing to change, in which case there is no prompt.
    fn describe_change(&self, client: &Client, before: &Self::Before) -> Option<String>;

    /// Whether a confirmation that was given for the state `shown` still applies to the state
    /// `now`.
    fn is_confirmation_still_valid(&self, shown: &Self::Before, now: &Self::Before) -> bool;

    /// Applies the change, if there is any, to each node that replies. The operator has seen
    /// `before`, unless `--yes` was given.
    async fn apply(&self, client: &Client, before: Self::Before) -> Result<Outcome, Failure>;
}

/// A client that modifies the nodes only through explicit `dangerous_*` calls, and is otherwise
/// read-only.
pub(crate) struct Client {
    pub(crate) redlock: Redlock,
    pub(crate) settings: Settings,
}

/// The result of applying a [`Change`].
pub(crate) struct Outcome {
    pub(crate) nodes: Vec<NodeOutcome>,
    /// The summary that is printed to stdout below the per-node lines.
    pub(crate) conclusion: String,
    pub(crate) json: Value,
    pub(crate) exit: Exit,
}

/// The result of a change on one node, printed as `name: word details`.
pub(crate) struct NodeOutcome {
    pub(crate) name: String,
    pub(crate) word: &'static str,
    pub(crate) tone: Tone,
    /// The text after `word`, including its leading punctuation.
    pub(crate) details: String,
}

/// Connects, shows what will change, prompts for confirmation, applies the change, and reports the
/// result for each node.
pub(crate) async fn run<C: Change>(
    args: ChangeArgs,
    change: C,
    report: Report,
) -> Result<Exit, Failure> {
    let ChangeArgs { nodes, yes, format } = args;
    let settings = checked(nodes.builder().read_only())?;
    if !yes {
        check_terminal()?;
    }
    let client = Client {
        redlock: settings.clone().connect().await,
        settings,
    };
    let mut before = change.read_state(&client).await?;
    let mut notice = "";
    while !yes && let Some(known) = change.describe_change(&client, &before) {
        if ask(format!("{notice}{known}\n{} [y/N] ", C::QUESTION)).await? == Answer::No {
            report.notice(C::DECLINED);
            return Ok(Exit::UNCLEAN);
        }
        // Read the state again: the prompt may have been open for minutes.
        let now = change.read_state(&client).await?;
        if change.is_confirmation_still_valid(&before, &now) {
            break;
        }
        (before, notice) = (now, STATE_CHANGED_NOTICE);
    }
    let Outcome {
        nodes,
        conclusion,
        json,
        exit,
    } = change.apply(&client, before).await?;
    let as_text = |medium| {
        let lines: String = nodes.iter().map(|node| node.format_line(medium)).collect();
        format!("{lines}{conclusion}\n")
    };
    format.print(|| json, as_text)?;
    Ok(exit)
}

/// Whether two snapshots show the same servers: no node has restarted, been replaced, disconnected
/// or reconnected in between.
pub(crate) fn are_servers_unchanged(shown: &[NodeStatus], now: &[NodeStatus]) -> bool {
    let server = |node: &NodeStatus| {
        (
            node.is_connected(),
            node.id().map(str::to_owned),
            node.facts().map(|facts| facts.run_id().to_owned()),
        )
    };
    shown.iter().map(server).eq(now.iter().map(server))
}

impl NodeOutcome {
    fn format_line(&self, medium: Medium) -> String {
        let Self {
            name,
            word,
            tone,
            details,
        } = self;
        let line = medium.fill(&format!("{name}: "), &format!("{word}{details}"));
        line.replacen(word, &medium.paint(word, *tone), 1) + "\n"
    }
}
