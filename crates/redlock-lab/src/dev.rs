//! `redlock dev`: runs local Redis masters for experiments and development.

use std::time::Duration;

use redlock_console::settings::count;
use redlock_console::signals::{ENDING, Signals};
use redlock_console::{Exit, Failure, Report, output};
use redlock_testing::{LocalCluster, MAX_NODES, NodeState};
use tokio::task::spawn_blocking;
use tokio::time::{MissedTickBehavior, interval};

/// How often the servers are checked for an unexpected exit.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Run local Redis masters for development, until Ctrl-C.
///
/// Prints the URL of each master, and an `export` line to paste into another terminal. Requires
/// redis-server or valkey-server on the PATH, or the path of one in REDIS_SERVER. On exit, the
/// servers are stopped and their data is removed.
#[derive(Debug, clap::Args)]
#[command(after_long_help = "\
Examples:
  redlock dev
  redlock dev --nodes 3
  redlock dev --json | jq -r '.urls[]'")]
pub struct Args {
    /// Number of Redis servers to start.
    #[arg(long, default_value_t = 5, value_parser = |text: &str| count(text, MAX_NODES))]
    nodes: usize,
    /// Print one JSON object with the array `urls`.
    #[arg(long)]
    json: bool,
}

/// Runs the masters until a signal arrives.
///
/// # Errors
///
/// Fails if the servers cannot be started.
pub async fn run(args: Args, report: Report) -> Result<Exit, Failure> {
    let Args { nodes, json } = args;
    // Install the signal handlers first, so that a signal during startup still leads to a clean-up.
    let mut signals = Signals::listen(&ENDING)?;
    let cluster = spawn_blocking(move || LocalCluster::start(nodes)).await;
    let cluster = cluster.map_err(|panic| Failure::Internal(panic.to_string()))??;
    let urls = cluster.urls();
    output::print(&if json {
        format!("{}\n", serde_json::json!({ "urls": urls }))
    } else {
        format!(
            "{}\nexport REDLOCK_NODES={}\n",
            urls.join("\n"),
            urls.join(",")
        )
    })?;
    report.notice(format_args!(
        "{nodes} masters are running; press Ctrl-C to stop them"
    ));
    tokio::select! {
        _ = signals.next() => {}
        () = report_server_exits(&cluster, report) => {}
    }
    drop(cluster);
    Ok(Exit::SUCCESS)
}

/// Reports each server that exits unexpectedly, once. Never returns.
async fn report_server_exits(cluster: &LocalCluster, report: Report) {
    let mut running: Vec<usize> = (0..cluster.len()).collect();
    let mut polls = interval(CHECK_INTERVAL);
    polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        polls.tick().await;
        running.retain(|node| match cluster.state(*node) {
            NodeState::Running | NodeState::Paused => true,
            NodeState::Stopped => {
                report.notice(format_args!("{} has exited", cluster.url(*node)));
                false
            }
        });
    }
}
