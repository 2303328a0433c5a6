//! A build of the failure laboratory without the rest of the `redlock` tool. `make demo` uses it
//! because it has less to compile before the demo starts.

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use redlock_console::{ReportArgs, Threads};
use redlock_lab::{chaos, demo, dev};

#[derive(Parser)]
#[command(name = "redlock")]
struct Cli {
    #[command(flatten)]
    report: ReportArgs,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Chaos(chaos::Args),
    #[command(hide = true)]
    ChaosClient(chaos::client::Args),
    #[command(hide = true)]
    ChaosLauncher(chaos::launcher::Args),
    Demo(demo::Args),
    Dev(dev::Args),
}

fn main() -> ExitCode {
    let Cli { report, command } = Cli::parse();
    let report = report.start();
    let command = async {
        match command {
            Command::Chaos(args) => chaos::run(args, report).await,
            Command::ChaosClient(args) => chaos::client::run(args).await,
            Command::ChaosLauncher(args) => chaos::launcher::run(args).await,
            Command::Demo(args) => demo::run(args, report).await,
            Command::Dev(args) => dev::run(args, report).await,
        }
    };
    report.conclude(command, Threads::OnePerCore)
}
