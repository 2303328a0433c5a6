//! The flow of the subcommands by which an operator changes what nodes hold: `break`, `init` and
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
    nodes: NodeArgs,
    /// Do not ask.
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    format: Format,
}

/// Told before a question that is asked again.
const CHANGED: &str = "\nNothing was done, because this has changed since you were asked:\n";

/// What one subcommand asks, changes and tells.
pub(crate) trait Change {
    /// The state of the nodes before the change.
    type Before;

    const QUESTION: &'static str;
    /// Told after the answer "no".
    const DECLINED: &'static str;

    async fn look(&self, client: &Client) -> Result<Self::Before, Failure>;

    /// What to know before the answer, for stderr; `None` if there is nothing to change, and so nothing to
    /// ask.
    fn explain(&self, client: &Client, before: &Self::Before) -> Option<String>;

    /// Whether an answer about what was `shown` holds for the state `now`.
    fn is_still_meant(&self, shown: &Self::Before, now: &Self::Before) -> bool;

    /// Changes each node that answers, if there is anything to change. An operator has seen `before`, unless
    /// `--yes` was given.
    async fn apply(&self, client: &Client, before: Self::Before) -> Result<Outcome, Failure>;
}

/// A client that changes nothing unless it is told to.
pub(crate) struct Client {
    pub(crate) redlock: Redlock,
    pub(crate) settings: Settings,
}

/// What has become of the change.
pub(crate) struct Outcome {
    pub(crate) nodes: Vec<NodeOutcome>,
    /// The lines below those of the nodes, for stdout.
    pub(crate) conclusion: String,
    pub(crate) json: Value,
    pub(crate) exit: Exit,
}

/// The line `name: word details` about a node.
pub(crate) struct NodeOutcome {
    pub(crate) name: String,
    pub(crate) word: &'static str,
    pub(crate) tone: Tone,
    /// With the punctuation in front.
    pub(crate) details: String,
}

/// Connects, shows what will be changed, asks, makes the change, and reports it for each node.
pub(crate) async fn run<C: Change>(
    args: ChangeArgs,
    change: C,
    report: Report,
) -> Result<Exit, Failure> {
    let ChangeArgs { nodes, yes, format } = args;
    let settings = checked(nodes.builder().only_looks())?;
    if !yes {
        check_terminal()?;
    }
    let client = Client {
        redlock: settings.clone().connect().await,
        settings,
    };
    let mut before = change.look(&client).await?;
    let mut news = "";
    while !yes && let Some(known) = change.explain(&client, &before) {
        if ask(format!("{news}{known}\n{} [y/N] ", C::QUESTION)).await? == Answer::No {
            report.notice(C::DECLINED);
            return Ok(Exit::UNCLEAN);
        }
        // Minutes may have passed since the question.
        let now = change.look(&client).await?;
        if change.is_still_meant(&before, &now) {
            break;
        }
        (before, news) = (now, CHANGED);
    }
    let Outcome {
        nodes,
        conclusion,
        json,
        exit,
    } = change.apply(&client, before).await?;
    let as_text = |medium| {
        let lines: String = nodes.iter().map(|node| node.line(medium)).collect();
        format!("{lines}{conclusion}\n")
    };
    format.print(|| json, as_text)?;
    Ok(exit)
}

/// Whether no node has been restarted, replaced, lost or found between the two looks.
pub(crate) fn are_same_servers(shown: &[NodeStatus], now: &[NodeStatus]) -> bool {
    let server = |node: &NodeStatus| {
        (
            node.is_connected(),
            node.facts().map(|facts| facts.run_id().to_owned()),
        )
    };
    shown.iter().map(server).eq(now.iter().map(server))
}

impl NodeOutcome {
    fn line(&self, medium: Medium) -> String {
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
