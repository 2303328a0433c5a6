//! The guardian: a small process between `redlock run` and the command. All descendants of the command are
//! its descendants, and it outlives `redlock run`, however that ends.

use std::collections::HashSet;
use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::unix::net;
use std::os::unix::process::CommandExt as _;
use std::time::Duration;

use redlock_console::signals::{ALL, ENDING, Signals};
use redlock_console::{Exit, Failure, clock};
use rustix::process::{Pid, Signal, getpid, kill_process};
use rustix::stdio::{dup2_stderr, dup2_stdin, dup2_stdout};
use serde::{Deserialize, Serialize};
use tokio::net::UnixStream;
use tokio::time::{Instant, sleep, timeout};

use super::command::Ending;
use super::descendants::{Descendants, KILLED_BY, SWEEP, now};
use super::guardian_protocol::{News, Order, Wire};
use super::platform::{OUTSIDE, adopt_orphans, children_of_shell, socket_address, this_program};
use super::reaper::{Reaped, Reaper};

/// How long descendants may take to end by themselves after the command: long enough to read the end of a
/// pipe.
const LINGER: Duration = Duration::from_millis(500);
/// How often the end of the lease is checked at least. Timers do not advance while the machine sleeps.
const LOOK: Duration = Duration::from_secs(1);

/// The options with which `redlock run` starts the guardian.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The socket on which `redlock run` listens.
    #[arg(long)]
    socket: String,
    /// As JSON.
    #[arg(long, value_parser = |text: &str| serde_json::from_str::<Charge>(text))]
    charge: Charge,
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

/// What the guardian has to know from the beginning.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Charge {
    /// The process group for the command, [`OUTSIDE`] for that of the guardian; without it the command gets a
    /// group of its own.
    pub(super) group: Option<i32>,
    /// The end of the lease, as in [`Order::LeaseUntil`].
    pub(super) lease_until: u64,
    pub(super) ending: Ending,
}

pub(crate) async fn run(args: Args) -> Result<Exit, Failure> {
    let failed = Failure::refused("guard the command");
    let mut reaper = Reaper::start()?;
    // Signals that end `redlock run` are often sent to all processes of a service, and must not end the
    // guardian. A handler is used because, unlike an ignored signal, it is not inherited by the command.
    let _unheard = Signals::listen(ALL)?;
    adopt_orphans();
    let mut wire = Wire::new(connect(&args.socket).map_err(failed)?);
    let command = match start(&args) {
        Ok(command) => command,
        Err(error) => {
            wire.tell(&News::NotStarted(error.raw_os_error().unwrap_or_default()))
                .await;
            return Ok(Exit::SYSTEM);
        }
    };
    // Closed, because readers of the command's pipes should see their end when the command ends.
    let _ = close_streams();
    wire.tell(&News::Started(command.as_raw_nonzero().get()))
        .await;
    let descendants = Descendants::new(
        args.charge.group.is_none().then_some(command),
        HashSet::new(),
    );
    let guardian = Guardian {
        charge: args.charge,
        wire,
        descendants,
        command: Some(command),
        state: State::Runs,
        kill_at: None,
        parent: Parent::Lives,
    };
    guardian.watch(&mut reaper).await;
    Ok(Exit::SUCCESS)
}

fn connect(socket: &str) -> io::Result<UnixStream> {
    let stream = net::UnixStream::connect_addr(&socket_address(socket)?)?;
    stream.set_nonblocking(true)?;
    UnixStream::from_std(stream)
}

fn start(args: &Args) -> io::Result<Pid> {
    let mut command = this_program()?;
    command
        .args(["run-exec", "--socket", &args.socket, "--parent"])
        .arg(getpid().as_raw_nonzero().to_string());
    command.arg("--").args(&args.command);
    let group = args.charge.group;
    if group != Some(OUTSIDE) {
        command.process_group(group.unwrap_or(0));
    }
    Ok(Pid::from_child(&command.spawn()?))
}

fn close_streams() -> io::Result<()> {
    let null = File::options().read(true).write(true).open("/dev/null")?;
    dup2_stdin(&null)?;
    dup2_stdout(&null)?;
    dup2_stderr(&null)?;
    Ok(())
}

struct Guardian {
    charge: Charge,
    wire: Wire,
    descendants: Descendants,
    /// `None` after its end, when another process may get its number.
    command: Option<Pid>,
    state: State,
    /// Those left at this instant are killed. Somebody may have limited the time before the command has ended.
    kill_at: Option<Instant>,
    parent: Parent,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Runs,
    /// The command has ended by itself. Its descendants have until this instant to end, too.
    Lingers(Instant),
    /// The command and its descendants have got SIGTERM.
    Ending,
}

/// The state of `redlock run`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Parent {
    Lives,
    Died,
}

/// Whether the guardian has more to do.
enum Work {
    Goes,
    Over,
}

impl Guardian {
    /// Runs until no descendant is left.
    async fn watch(mut self, reaper: &mut Reaper) {
        loop {
            if let Work::Over = self.handle_ends().await {
                return;
            }
            self.catch_up().await;
            if let Work::Over = self.handle_time(now()).await {
                return;
            }
            let pause = self.pause(now());
            let Self { wire, parent, .. } = &mut self;
            tokio::select! {
                () = reaper.until_changed() => {}
                order = wire.next(), if *parent == Parent::Lives => self.handle_order(order),
                () = sleep(pause) => {}
            }
        }
    }

    /// If the lease seems to be over, first reads what `redlock run` has told while this process stood still.
    async fn catch_up(&mut self) {
        while self.parent == Parent::Lives
            && self.state != State::Ending
            && clock::now() >= self.charge.lease_until
            && let Ok(order) = timeout(SWEEP, self.wire.next()).await
        {
            self.handle_order(order);
        }
    }

    async fn handle_ends(&mut self) -> Work {
        loop {
            match Reaper::look() {
                Reaped::Ended(pid, status) if Some(pid) == self.command => {
                    self.command = None;
                    self.wire.tell(&News::Ended(status)).await;
                    if self.state == State::Runs {
                        if self.charge.ending.leave_running {
                            return Work::Over;
                        }
                        self.state = State::Lingers(now() + LINGER);
                    }
                }
                Reaped::Ended(..) => {}
                Reaped::NoneNow => return Work::Goes,
                // Orphaned descendants become our children only on Linux.
                Reaped::Childless
                    if cfg!(not(target_os = "linux")) && !self.descendants.is_gone() =>
                {
                    return Work::Goes;
                }
                // No child means no descendant.
                Reaped::Childless => {
                    self.wire.tell(&News::Gone).await;
                    return Work::Over;
                }
            }
        }
    }

    async fn handle_time(&mut self, now: Instant) -> Work {
        if let Some(kill_at) = self.kill_at.filter(|kill_at| now >= *kill_at) {
            if now >= kill_at + KILLED_BY {
                self.wire.tell(&News::Stuck(self.descendants.names())).await;
                return Work::Over;
            }
            self.descendants.signal(Signal::KILL);
            return Work::Goes;
        }
        match self.state {
            State::Runs | State::Lingers(_) if clock::now() >= self.charge.lease_until => {
                self.end(now, self.charge.ending.kill_after);
            }
            State::Lingers(until) if now >= until => {
                self.wire.tell(&News::Left(self.descendants.names())).await;
                self.end(now, self.charge.ending.kill_after);
            }
            State::Runs | State::Lingers(_) | State::Ending => {}
        }
        Work::Goes
    }

    fn handle_order(&mut self, order: Option<Order>) {
        let now = now();
        match order {
            Some(Order::LeaseUntil(until)) => self.charge.lease_until = until,
            Some(Order::End) => self.end(now, self.charge.ending.kill_after),
            Some(Order::Signal(number)) => {
                if let Some(signal) = Signal::from_named_raw(number) {
                    self.pass_on(signal, now);
                }
            }
            None => {
                self.parent = Parent::Died;
                // Nobody is left to renew the lock, so the command is killed before the lease ends.
                let left =
                    Duration::from_nanos(self.charge.lease_until.saturating_sub(clock::now()));
                self.end(now, self.charge.ending.kill_after.min(left));
            }
        }
    }

    /// Passes a signal on to the command and not to its workers: the command knows what they have
    /// to finish first. A shell forwards no signal, and runs a trap only after its foreground child
    /// has ended, so the children of a shell get an ending signal too.
    fn pass_on(&mut self, signal: Signal, now: Instant) {
        if let Some(command) = self.command {
            // Listed before the signal, so that the programs of a trap are spared.
            let children = if ENDING.contains(&signal) {
                children_of_shell(command)
            } else {
                Vec::new()
            };
            // The shell comes first, or it would go on to its next command.
            for process in [command].into_iter().chain(children) {
                let _ = kill_process(process, signal);
            }
        }
        if signal == Signal::TERM && self.charge.ending.limit_passed_on {
            self.kill_by(now + self.charge.ending.kill_after);
        }
    }

    fn end(&mut self, now: Instant, kill_after: Duration) {
        self.kill_by(now + kill_after);
        if self.state != State::Ending {
            self.descendants.terminate();
            self.state = State::Ending;
        }
    }

    fn kill_by(&mut self, at: Instant) {
        let earlier = self.kill_at.unwrap_or(at);
        self.kill_at = Some(at.min(earlier));
    }

    /// The time until the next timed event.
    fn pause(&self, now: Instant) -> Duration {
        let until = |at: Instant| at.saturating_duration_since(now);
        let lease =
            Duration::from_nanos(self.charge.lease_until.saturating_sub(clock::now())).min(LOOK);
        let next = match self.state {
            // Outside of Linux, nothing tells of the end of an orphan.
            State::Ending => SWEEP,
            State::Lingers(at) => until(at).min(lease),
            State::Runs => lease,
        };
        let kill = self.kill_at.map(|at| until(at).max(SWEEP));
        kill.map_or(next, |kill| kill.min(next))
    }
}
