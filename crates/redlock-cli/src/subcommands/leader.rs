//! `redlock leader`: shows the current leader of an election.

use std::time::Duration;

use redlock_console::output::{self, short};
use redlock_console::settings::{NodeArgs, after_help, checked};
use redlock_console::signals::{ENDING, Signals};
use redlock_console::{Exit, Failure, Report};
use redlock_quorum::{Election, Leader, LeaderState};
use serde_json::{Value, json};

use crate::time_format;

const ABOUT: &str = "\
Show the current leader of an election

Shows the value that the leader has published, its term, and how long it has been the leader. \
The term is a number that increases with every new leader. The command works for elections of \
`redlock elect` and of the library. The result can be out of date by the time you read it.";

const EXAMPLES: &str = "\
Examples:
  redlock leader reports
  redlock leader --json reports | jq -r .value
  redlock leader --watch reports";

/// The options of `redlock leader`. Has no `Debug`, because URLs hold passwords.
#[derive(clap::Args)]
#[command(about = "Show the current leader of an election", long_about = ABOUT, after_long_help = after_help(EXAMPLES))]
pub(crate) struct Args {
    #[command(flatten)]
    nodes: NodeArgs,
    /// Print the result as one JSON object. With --watch, print one line of JSON for each change.
    #[arg(long)]
    json: bool,
    /// Print a line for each change, until interrupted.
    #[arg(long)]
    watch: bool,
    /// The name of the election, which is its Redis key.
    #[arg(value_name = "NAME")]
    name: String,
}

pub(crate) async fn run(args: Args, report: Report) -> Result<Exit, Failure> {
    let Args {
        nodes,
        json,
        watch,
        name,
    } = args;
    let redlock = checked(nodes.builder().read_only())?.connect().await;
    let election = redlock.election(&name)?;
    if watch {
        let mut signals = Signals::listen(&ENDING)?;
        return tokio::select! {
            failure = print_leader_changes(&election, &name, json, report) => failure.map(|()| Exit::SUCCESS),
            signal = signals.next() => Ok(Exit::by_signal(signal)),
        };
    }
    let state = election.leader().await;
    if json {
        output::print_json(&as_json(&name, &state))?;
    } else {
        output::print(&format!("{}\n", describe_state(&name, &state)))?;
    }
    Ok(match state {
        LeaderState::Leads(_) => Exit::SUCCESS,
        LeaderState::Vacant => Exit::UNCLEAN,
        LeaderState::Unknown | _ => Exit::NO_QUORUM,
    })
}

/// Prints each change of leader until stdout is closed. An unknown state does not count as a
/// change, and is reported on stderr.
async fn print_leader_changes(
    election: &Election,
    name: &str,
    json: bool,
    report: Report,
) -> Result<(), Failure> {
    let mut watch = election.watch();
    let mut last = None;
    loop {
        let state = watch.next_state().await;
        if state == LeaderState::Unknown || last.as_ref() == Some(&state) {
            report.notice(describe_state(name, &state));
            continue;
        }
        let line = if json {
            as_json(name, &state).to_string()
        } else {
            describe_state(name, &state)
        };
        if !output::print_on(&format!("{line}\n"))? {
            return Ok(());
        }
        last = Some(state);
    }
}

fn describe_state(name: &str, state: &LeaderState) -> String {
    match state {
        LeaderState::Leads(leader) => {
            let value = leader.value().escape_debug();
            let term = leader.term();
            format!(
                "{value} leads {name:?} in term {term}, elected {} ago",
                short(time_as_leader(leader))
            )
        }
        LeaderState::Vacant => format!("nobody leads {name:?}"),
        LeaderState::Unknown | _ => format!(
            "the leader of {name:?} is unknown: too few nodes are usable, or other clients use \
             different nodes; run `redlock doctor` for details"
        ),
    }
}

/// Returns how long the leader has been in office, or zero if its start time is in the future by
/// the local clock.
fn time_as_leader(leader: &Leader) -> Duration {
    let now = time_format::now();
    now.duration_since(leader.since()).unwrap_or_default()
}

fn as_json(name: &str, state: &LeaderState) -> Value {
    let (word, leader) = match state {
        LeaderState::Leads(leader) => ("leads", Some(leader)),
        LeaderState::Vacant => ("vacant", None),
        LeaderState::Unknown | _ => ("unknown", None),
    };
    json!({
        "name": name,
        "state": word,
        "value": leader.map(Leader::value),
        "term": leader.map(|leader| leader.term().get()),
        "since_unix_ms": leader.map(|leader| time_format::unix_ms(leader.since())),
    })
}
