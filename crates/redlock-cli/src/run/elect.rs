//! `redlock elect`: runs a command on one of many hosts, on another one when that is lost.

use std::convert::Infallible;
use std::ffi::OsString;
use std::fs::File;
use std::future::pending;

use redlock_console::settings::after_help;
use redlock_console::{Exit, Failure, Report};
use rustix::process::Signal;

use super::job::{Job, Stays};
use super::locks::Kind;
use super::nested::{HELD, Held};
use super::options::{Client, CommonArgs, Events};
use super::{conflicting_lists, help, outage};
use crate::holders::OTHER_DATA;

/// The options of `redlock elect`. Has no `Debug`, because URLs hold passwords.
#[derive(clap::Args)]
#[command(about = help::ELECT_SHORT, long_about = help::ELECT_LONG, after_long_help = after_help(help::ELECT_EXAMPLES))]
pub(crate) struct Args {
    #[command(flatten)]
    common: CommonArgs,
    /// What the leader says of itself to `redlock leader`, such as its address: at most 256 bytes [default:
    /// the host and the process id].
    #[arg(long, value_name = "TEXT")]
    value: Option<String>,
    /// The election: the name of the Redis key.
    #[arg(value_name = "NAME")]
    name: String,
    /// The command of the leader, and its arguments.
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

/// Campaigns and runs the command until the command has ended under a leadership that was not lost.
pub(crate) async fn run(args: Args, report: Report) -> Result<Exit, Failure> {
    let Args {
        common,
        value,
        name,
        command,
    } = args;
    let work = async |client: &Client, events: &mut Events| {
        let mut election = client.redlock.election(&name)?;
        if let Some(value) = value {
            election = election.value(value);
        }
        let held = Held::of(client, Kind::Exclusive);
        held.check(std::slice::from_ref(&name), Exit::CONTENDED)?;
        let variables = [(HELD, held.with(std::slice::from_ref(&name)))];
        let has_terminal = File::open("/dev/tty").is_ok();
        loop {
            let elected = async {
                let leadership = tokio::select! {
                    leadership = election.campaign() => leadership?,
                    // Beside the campaign, because a node that drops packets would delay it.
                    never = tell_other_data(client, &name) => match never {},
                };
                conflicting_lists::check(client).await?;
                Ok::<_, Failure>(leadership)
            };
            let leadership = tokio::select! {
                elected = elected => elected?,
                signal = next_ending(events, has_terminal) => return Ok(Exit::by_signal(signal)),
                never = outage::tell(client) => match never {},
            };
            report.notice(format_args!("leads {name:?} in term {}", leadership.term()));
            let job = Job {
                guard: leadership.into(),
                stays: Stays::default(),
                client,
            };
            match job.run(&command, &variables, events).await {
                // Who has stopped this host's command does not want it to start again here. And a command may have told
                // systemd that the service stops: then systemd would kill the next one.
                Err(lost @ Failure::LockLost { .. })
                    if !events.is_ending && std::env::var_os("NOTIFY_SOCKET").is_none() =>
                {
                    report.notice(format_args!("{lost}\nA candidate for {name:?} again"));
                }
                ended => return ended,
            }
        }
    };
    common.connected(None, report, work).await
}

/// Says once that data of an application keeps everybody from the lock. Never returns.
async fn tell_other_data(client: &Client, name: &str) -> Infallible {
    let inspection = client.redlock.inspect(name).await;
    if inspection.is_ok_and(|inspection| inspection.is_other_data()) {
        client.report.notice(format_args!(
            "{name:?} is no lock: {OTHER_DATA}\nWaiting until the key is gone"
        ));
    }
    pending().await
}

/// The next signal that ends a candidate. A leader passes all signals on to its command, which may reload or
/// change its log on some, and a candidate survives these. HUP also says that a terminal is gone.
///
/// `has_terminal`: there was one at the start. It is gone before HUP says so.
async fn next_ending(events: &mut Events, has_terminal: bool) -> Signal {
    loop {
        let signal = events.next_ending().await;
        let is_for_the_command = match signal {
            Signal::USR1 | Signal::USR2 => true,
            Signal::HUP => !has_terminal,
            _ => false,
        };
        if !is_for_the_command {
            return signal;
        }
    }
}
