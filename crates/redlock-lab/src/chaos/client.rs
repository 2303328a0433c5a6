//! `redlock chaos-client`: one client of a chaos run, in its own process.
//!
//! The client uses only the public API, and does what a user's program would: it acquires a lock,
//! works, checks the lease, writes with the fencing token, and releases the lock.

use std::future::pending;
use std::path::PathBuf;
use std::time::Duration;

use redlock_console::settings::{NodeArgs, assignment, checked};
use redlock_console::{Exit, Failure, clock};
use redlock_quorum::internal::without_login_and_tls;
use redlock_quorum::{
    CancellationToken, Guard, LockError, NodeOptions, Redlock, ReleaseError, Retry, Settings,
};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::client_processes::URLS;
use super::event::{ELECTION_RESOURCE, EventKind, MissReason, Sharing, resource_name};
use super::event_writer::{ReportedLease, emit_event, emit_event_at};
use super::scenario::Workload;
use super::shared_counter::Counter;
use super::standing_lock;
use super::workload::NextLock;
use crate::unavailable_node_report::UnavailableNode;
use redlock_testing::support::Random;

/// How often a holder checks its deadline, and how often a client checks its connections.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// How many lease checks a holder makes per write to the store. With one check every 20 ms
/// (`CHECK_INTERVAL`), a client writes five times a second during a long hold.
const CHECKS_PER_WRITE: u32 = 10;
/// How long a client waits after losing its lease before it checks that the lease is still invalid.
const WATCH_AFTER_LOSS: Duration = Duration::from_millis(60);
/// The shortest pause between two locks of a job (a client that reconnects for each lock).
const JOB_PAUSE_MIN: Duration = Duration::from_millis(100);
/// The capacity of the channel for write acknowledgements. Only one write is in flight at a time.
const ACK_CAPACITY: usize = 4;

/// One client of `redlock chaos`. Prints what it observes to stdout, as JSON lines, until stdin ends.
#[derive(clap::Args)]
pub struct Args {
    #[command(flatten)]
    nodes: NodeArgs,
    /// The operator's name for each node of [`URLS`].
    #[arg(long)]
    name: Vec<String>,
    /// Settings that every other source overrides.
    #[arg(long, value_parser = assignment)]
    default: Vec<(String, String)>,
    /// Ignore all other settings, also those of the environment.
    #[arg(long)]
    defaults_alone: bool,
    /// Ignore the retry settings, which are meant for the user's service.
    #[arg(long)]
    default_retry: bool,
    /// Ignore the login and the TLS settings, which are meant for other nodes.
    #[arg(long)]
    without_login: bool,
    /// Increment the number in this file instead of writing to the store.
    #[arg(long)]
    pub(super) counter: Option<PathBuf>,
    /// Do not lock, to show what then goes wrong.
    #[arg(long)]
    without_lock: bool,
    #[arg(long)]
    owner: String,
    #[arg(long)]
    seed: u64,
    /// What the client locks, how often and for how long, as JSON.
    #[arg(long, value_parser = |text: &str| serde_json::from_str::<Workload>(text))]
    pub(super) work: Workload,
    /// Connect anew for each lock, as a job does that is started again and again, and hold none for long.
    #[arg(long)]
    pub(super) is_job: bool,
    /// Also hold one lock throughout, as a leader does.
    #[arg(long)]
    standing_lock: bool,
}

impl Args {
    /// Builds and validates the client's settings.
    fn build_settings(&mut self) -> Result<Settings, Failure> {
        let nodes = std::mem::take(&mut self.nodes);
        // The node names determine which node hosts a wait queue. All clients therefore use the
        // same names, even if they reach the nodes through different proxies.
        let urls = std::env::var(URLS).unwrap_or_default();
        let named = urls.split(' ').zip(&self.name);
        let named = named.map(|(url, name)| NodeOptions::new(url).name(name));
        let mut builder = Redlock::builder();
        for (setting, value) in &self.default {
            builder = builder.flag("--default", setting, value);
        }
        if !self.defaults_alone {
            builder = nodes.over(builder);
        }
        if self.default_retry {
            builder = builder.retry(Retry::default());
        }
        if self.without_login {
            builder = without_login_and_tls(builder);
        }
        if !self.name.is_empty() {
            // The settings file may list the nodes of a real service, in `nodes` and `next_nodes`.
            // Override both settings, so that only this run's nodes are used.
            builder = builder.nodes(named).next_nodes([] as [NodeOptions; 0]);
        }
        checked(builder.owner(&self.owner))
    }
}

/// Runs the client's workload until stdin is closed.
///
/// # Errors
///
/// Fails if the settings are invalid, or if a call to the operating system fails.
pub async fn run(mut args: Args) -> Result<Exit, Failure> {
    resume_on_parent_death()?;
    let settings = args.build_settings()?;
    let redlock = settings.clone().connect().await;
    // Only long-lived clients watch for changes of the nodes and of the leader. A job (a client
    // that reconnects for each lock) is too short-lived for that.
    let watches = args.work.lead_one_in > 0;
    let watched = (!args.is_job).then(|| redlock.clone());
    let standing_owner = args.standing_lock.then(|| args.owner.clone());
    let counter = args.counter.as_deref().map(Counter::open).transpose();
    let counter = counter.map_err(Failure::refused("open the shared file"))?;
    let stop = CancellationToken::new();
    let (sender, acks) = mpsc::channel(ACK_CAPACITY);
    tokio::spawn(forward_write_acks(sender, stop.clone()));
    let mut client = Client {
        redlock,
        settings,
        rng: Random::new(args.seed),
        write_acks: acks,
        counter,
        args,
    };
    emit_event(EventKind::Ready);
    let watch = async {
        match &watched {
            Some(redlock) => tokio::join!(watch_nodes(redlock), async {
                if watches {
                    watch_leader(redlock).await;
                }
            }),
            None => pending().await,
        }
    };
    let standing = async {
        match watched.as_ref().zip(standing_owner) {
            Some((redlock, owner)) => standing_lock::hold(redlock, &owner).await,
            None => pending().await,
        }
    };
    tokio::select! {
        () = client.run_workload() => {}
        _ = watch => {}
        () = standing => {}
        // Dropping the work future cancels a pending wait and releases a held lock.
        () = stop.cancelled() => {}
    }
    client.redlock.shutdown().await;
    Ok(Exit::SUCCESS)
}

/// Asks the kernel to send SIGCONT to this process when its parent dies.
///
/// A paused client then resumes and finds its stdin closed, instead of staying stopped for ever.
/// The kernel's automatic SIGCONT to orphaned processes is not enough. It can arrive just before
/// the client is stopped, and then has no effect.
fn resume_on_parent_death() -> Result<(), Failure> {
    #[cfg(target_os = "linux")]
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::CONT))
        .map_err(std::io::Error::from)
        .map_err(Failure::refused(
            "request a signal for the exit of the parent process",
        ))?;
    Ok(())
}

struct Client {
    redlock: Redlock,
    settings: Settings,
    rng: Random,
    write_acks: mpsc::Receiver<()>,
    counter: Option<Counter>,
    args: Args,
}

impl Client {
    /// Runs one critical section after another, with a random pause in between. Never returns.
    async fn run_workload(&mut self) {
        loop {
            let next = NextLock::draw(&self.args, self.settings.ttl(), &mut self.rng);
            if self.args.without_lock {
                self.run_section_without_lock(&next).await;
            } else {
                self.run_critical_section(&next).await;
            }
            let rest = self.rng.duration_up_to(self.args.work.rest);
            sleep(if self.args.is_job {
                rest.max(JOB_PAUSE_MIN)
            } else {
                rest
            })
            .await;
        }
    }

    async fn run_critical_section(&mut self, next: &NextLock) {
        let (guard, slot) = loop {
            if self.args.is_job {
                // A job uses a new `Redlock` for each attempt. Shut the previous one down in the
                // background, so that it does not delay this attempt.
                let before =
                    std::mem::replace(&mut self.redlock, self.settings.clone().connect().await);
                tokio::spawn(async move { before.shutdown().await });
            }
            // The wait begins after `connect`, which waits for a hung node although a quorum works.
            emit_event(next.attempt_event());
            match next.acquire(&self.redlock, self.settings.max_wait()).await {
                Ok(won) => break won,
                Err(error) => emit_event(lock_error_event(&error)),
            }
        };
        // The end of the hold must be reported before the lock is released. `reported` does that on
        // drop, and is dropped before `guard` because it is declared later.
        let mut reported = ReportedLease::begin(&guard, slot);
        let worked = tokio::select! {
            biased;
            loss = guard.lost() => Err(loss),
            () = work_under_lock(next, &guard, &mut reported, &mut self.write_acks, self.counter.as_ref()) => Ok(()),
        };
        match worked {
            Ok(()) => {
                reported.report_changes(&guard);
                if self.counter.is_none() && next.sharing == Sharing::Exclusive {
                    self.write_at_end_of_hold(&guard, &mut reported).await;
                }
                drop(reported);
                release(guard).await;
            }
            Err(loss) => {
                reported.report_loss(&loss);
                sleep(WATCH_AFTER_LOSS).await;
                // Check the lost lease once more. If it has become valid again, the verdict reports
                // a violation.
                reported.report_changes(&guard);
            }
        }
    }

    /// Performs the last write of a hold, if the lease is still valid. The lease is checked only
    /// before the simulated write delay, so the write may reach the store after the lease is lost.
    async fn write_at_end_of_hold(&mut self, guard: &Guard, reported: &mut ReportedLease) {
        if guard.is_valid() {
            let write_takes = self.args.work.write_takes;
            if !write_takes.is_zero() {
                // Cubing makes most write delays short and a few long. A later holder's fast write
                // can then overtake a slow one, which exercises the store's fencing check.
                let share = self.rng.f64_between(0.0, 1.0).powi(3);
                reported
                    .report_changes_for(write_takes.mul_f64(share), guard)
                    .await;
            }
            write_to_store(&mut self.write_acks).await;
        }
    }

    /// Runs one critical section without acquiring the lock, but reports it as a regular hold.
    async fn run_section_without_lock(&self, next: &NextLock) {
        let Some(counter) = &self.counter else { return };
        emit_event(next.attempt_event());
        let at = clock::now();
        let ttl = clock::nanos(self.settings.ttl());
        emit_event_at(
            at,
            EventKind::Acquired {
                deadline: at + ttl,
                fencing_token: 0,
                token: String::new(),
                slot: None,
            },
        );
        increment_counter(counter, next.hold, || true).await;
        emit_event(EventKind::Released);
    }
}

/// Increments the shared counter: reads it, sleeps for `hold`, and writes it if `is_valid` still
/// returns true.
///
/// There is no await point between the check and the write, or between the write and its event.
/// Cancellation therefore cannot leave a write unreported.
async fn increment_counter(counter: &Counter, hold: Duration, is_valid: impl Fn() -> bool) {
    let read = counter.read();
    sleep(hold).await;
    let raised = read.and_then(|read| {
        if !is_valid() {
            return Ok(None);
        }
        counter.write(read + 1).map(|()| Some(read))
    });
    match raised {
        Ok(Some(read)) => emit_event(EventKind::Counted { read }),
        Ok(None) => {}
        Err(error) => emit_event(EventKind::Failed {
            error: format!("cannot update the shared file: {error}"),
        }),
    }
}

async fn release(guard: Guard) {
    match guard.release().await {
        Ok(_) => {}
        Err(ReleaseError::Unconfirmed { votes, .. }) => {
            emit_event(EventKind::Unconfirmed {
                failures: UnavailableNode::of_votes(&votes),
            });
        }
        Err(error) => emit_event(EventKind::Failed {
            error: error.to_string(),
        }),
    }
}

/// Does the work that the lock protects: holds the lock for the chosen time while the lease is
/// renewed, and writes to the store or increments the shared counter.
async fn work_under_lock(
    next: &NextLock,
    guard: &Guard,
    reported: &mut ReportedLease,
    acks: &mut mpsc::Receiver<()>,
    counter: Option<&Counter>,
) {
    if let Some(counter) = counter {
        return increment_counter(counter, next.hold, || guard.is_valid()).await;
    }
    let mut polls = interval(CHECK_INTERVAL);
    polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let ended = sleep(next.hold);
    tokio::pin!(ended);
    for number in 1_u32.. {
        tokio::select! {
            () = &mut ended => return,
            _ = polls.tick() => {}
        }
        reported.report_changes(guard);
        let is_to_write = number.is_multiple_of(CHECKS_PER_WRITE);
        // As in a user's program, the client checks its lease and the store checks the fencing
        // token.
        if is_to_write && next.sharing == Sharing::Exclusive && guard.is_valid() {
            write_to_store(acks).await;
        }
    }
}

async fn write_to_store(acks: &mut mpsc::Receiver<()>) {
    // Discard acknowledgements of earlier writes that were cancelled by the loss of a lease.
    while acks.try_recv().is_ok() {}
    emit_event(EventKind::Write);
    // A closed channel means that the parent has closed stdin or exited.
    let _ = acks.recv().await;
}

fn lock_error_event(error: &LockError) -> EventKind {
    let why = match error.reason() {
        LockError::Contended { .. } => MissReason::Contended,
        LockError::NoQuorum { .. } => MissReason::NoQuorum,
        LockError::TooLate { .. } => MissReason::TooLate,
        LockError::ClockSkew { .. } | LockError::FenceTooHigh { .. } => MissReason::NoToken,
        LockError::Invalid(_) | LockError::ShutDown => {
            return EventKind::Failed {
                error: error.to_string(),
            };
        }
        // `LockError` is non-exhaustive.
        LockError::Timeout { .. } | _ => MissReason::Other,
    };
    EventKind::Missed {
        why,
        failures: error
            .votes()
            .map(UnavailableNode::of_votes)
            .unwrap_or_default(),
    }
}

/// Forwards the store's write acknowledgements from stdin to `acks`. Cancels `stop` when the
/// parent closes the pipe.
async fn forward_write_acks(acks: mpsc::Sender<()>, stop: CancellationToken) {
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Ok(Some(_)) = lines.next_line().await {
        if acks.send(()).await.is_err() {
            break;
        }
    }
    stop.cancel();
}

/// Reports the set of unavailable nodes whenever it changes. Never returns.
async fn watch_nodes(redlock: &Redlock) {
    let mut known = Vec::new();
    loop {
        known = UnavailableNode::wait_for_change(redlock, &known, CHECK_INTERVAL).await;
        emit_event(EventKind::Nodes {
            lost: known.clone(),
        });
    }
}

/// Reports each change of leader, or nothing if the election cannot be created. Never returns.
async fn watch_leader(redlock: &Redlock) {
    let Ok(election) = redlock.election(resource_name(ELECTION_RESOURCE)) else {
        return pending().await;
    };
    let mut watch = election.watch();
    loop {
        let leader = watch.changed().await;
        emit_event(EventKind::Leader {
            term: leader.map(|leader| leader.term().get()),
        });
    }
}
