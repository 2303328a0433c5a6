//! `redlock nodes`: subcommands for node maintenance.

use redlock_console::{Exit, Failure, Report};

use crate::{nodes_forget, nodes_wait};

/// Restart nodes one by one, and manage what they remember
#[derive(clap::Args)]
#[command(after_long_help = "\
Examples:
  redlock nodes wait
  redlock nodes forget
  redlock nodes forget --help")]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Action,
}

#[derive(clap::Subcommand)]
enum Action {
    Forget(nodes_forget::Args),
    Wait(nodes_wait::Args),
}

pub(crate) async fn run(args: Args, report: Report) -> Result<Exit, Failure> {
    match args.action {
        Action::Forget(args) => nodes_forget::run(args, report).await,
        Action::Wait(args) => nodes_wait::run(args, report).await,
    }
}
