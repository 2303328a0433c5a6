//! A deploy: a process gets its signal half a second into a step of its work, and a successor waits
//! for its lock.
//!
//! | Figure | Meaning |
//! |---|---|
//! | overlap | how long the process works after the successor has got the lock |
//! | gap | the time from the signal, or from the end of the last step, until the successor has the lock, or has waited for a minute |
//! | stop | how long the call that stops the client takes |
//! | timed out | 1 if that call returns `TimedOut` |
//! | losses | the lost locks that the client counts |
//! | cut steps | the steps that are cancelled, or end with the process |
//! | tasks left | the tasks that stay when all keys have expired, beyond those of an idle client |

use std::future::pending;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use futures::future::{FutureExt as _, join};
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::verification::simulation::rig::clock::{ClientEnv, TrueTime};
use crate::verification::simulation::rig::fleet::{Fleet, NODES};
use crate::{Campaign, Drained, Leadership, LockError, Redlock, Role};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_mins(1);
/// The default TTL.
const TTL: Duration = Duration::from_secs(10);
const STOP_TIMEOUT: Duration = Duration::from_secs(25);
/// How long the server takes to close its listener.
const SERVER_DELAY: Duration = Duration::from_secs(5);
/// Times are rounded to this, so that one more round trip moves no row.
const RESOLUTION: Duration = Duration::from_millis(250);
const KEY: &str = "job";

/// A way to hold the lock. A number is the length of a step in seconds.
#[derive(Clone, Copy, Debug)]
pub(super) enum Holder {
    Request(u32),
    /// A request that works until its guard asks it to finish.
    LongRequest,
    /// Takes the lock for each step, until the client stops.
    Worker(u32),
    Lead(u32),
    /// A periodic job.
    Job(u32),
    Campaign(Caller),
}

/// The code that asks a background campaign whether it leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Caller {
    /// Asks before each step, and resigns when the client stops.
    Loop(u32),
    /// A loop that neither ends nor resigns.
    EndlessLoop(u32),
    /// A loop that sleeps for a minute after each step. Its step ends before the signal.
    Timer,
    /// A loop whose steps run in threads.
    Thread(u32),
    /// A server whose requests overlap. Each is a step of 2 s.
    Handlers,
    /// Starts a task for each term, and aborts it at the end of the term.
    Supervisor,
    /// A loop with steps of 3 s, which discard their guard before they work.
    Careless,
    /// A timer that keeps its guard during its sleep.
    GuardInSleep,
}

/// What `main` does at the signal. Then it returns, unless the variant says otherwise.
#[derive(Clone, Copy, Debug)]
pub(super) enum Stop {
    /// `drain_after` the server and the holder.
    AfterAll,
    /// `drain_after` the server.
    AfterServer,
    /// `drain_after` an empty future, and then awaits the holder.
    AfterNothing,
    /// `drain_after` a request that never ends.
    AfterStream,
    /// `drain_after` the server, cancelled after 2 s. The process runs on.
    Cancelled,
    /// `drain`, and then `exit`.
    Drain,
    /// `shutdown`, and then awaits the holder.
    Shutdown,
    Return,
    Exit,
    /// `resign`. The process runs on.
    Resign,
    ResignAndExit,
}

#[derive(Clone, Copy)]
pub(super) struct Deploy {
    pub(super) holder: Holder,
    pub(super) stop: Stop,
}

impl Deploy {
    pub(super) async fn simulate(self, seed: u64) -> [usize; 7] {
        let fleet = Fleet::with_nodes(NODES, seed);
        let env = fleet.new_env(0);
        let sockets = fleet.new_sockets(0);
        let settings = Fleet::builder().settings_or_first_error().unwrap();
        let redlock = settings
            .connect_via(Arc::<ClientEnv>::clone(&env), &sockets)
            .await;
        let successor = fleet.connect(1).await;
        redlock.ready(MINUTE).await.unwrap();
        successor.ready(MINUTE).await.unwrap();
        sleep(SECOND).await;
        let idle_tasks = env.task_count();

        let process = Process::new(redlock, fleet.time);
        let campaign = process.hold(self.holder);
        process.has_begun.cancelled().await;
        let signal = fleet.time.now() + SECOND / 2;
        let acquiring = async {
            drop(successor.lock(KEY).max_wait(MINUTE + SECOND / 2).await);
            fleet.time.now()
        };
        let stopping = async {
            sleep(SECOND / 2).await;
            let drained = process.stop(self.stop, campaign).await;
            let took = fleet.time.now() - signal;
            process.end(self.stop, &fleet).await;
            (drained, took, process.redlock.stats().lost.total())
        };
        let (acquired_at, (drained, took, losses)) = join(acquiring, stopping).await;

        // Let threads finish, and then let the client reconnect, so that it equals an idle one.
        process.tasks_end.cancel();
        process.threads.close();
        process.threads.wait().await;
        set_routes_open(&fleet, true);
        sleep(TTL).await;
        let steps = process.steps.lock().unwrap();
        let worked_until = steps.last_end.max(signal);
        [
            rounded_millis(worked_until.saturating_sub(acquired_at)),
            rounded_millis(acquired_at.saturating_sub(worked_until)),
            rounded_millis(took),
            usize::from(drained != Drained::InTime),
            losses as usize,
            steps.unfinished,
            env.task_count().strict_sub(idle_tasks),
        ]
    }
}

fn rounded_millis(time: Duration) -> usize {
    let resolution = RESOLUTION.as_millis();
    ((time + RESOLUTION / 2).as_millis() / resolution * resolution) as usize
}

fn set_routes_open(fleet: &Fleet, is_open: bool) {
    for node in 0..NODES {
        let route = fleet.network.route((0, node));
        route.modify(|route| route.is_open = [is_open; 2]);
    }
}

/// The process that stops. A task that only `exit` ends stands in for a thread.
struct Process {
    redlock: Redlock,
    time: TrueTime,
    steps: Mutex<Steps>,
    tasks: TaskTracker,
    threads: TaskTracker,
    has_begun: CancellationToken,
    listener_closed: CancellationToken,
    tasks_end: CancellationToken,
    threads_end: CancellationToken,
}

#[derive(Default)]
struct Steps {
    unfinished: usize,
    last_end: Duration,
}

/// Records the end of a step, also if the step is cancelled.
struct RunningStep<'a>(&'a Process);

impl Drop for RunningStep<'_> {
    fn drop(&mut self) {
        self.0.steps.lock().unwrap().last_end = self.0.time.now();
    }
}

impl Process {
    fn new(redlock: Redlock, time: TrueTime) -> Arc<Self> {
        Arc::new(Self {
            redlock,
            time,
            steps: Mutex::default(),
            tasks: TaskTracker::new(),
            threads: TaskTracker::new(),
            has_begun: CancellationToken::new(),
            listener_closed: CancellationToken::new(),
            tasks_end: CancellationToken::new(),
            threads_end: CancellationToken::new(),
        })
    }

    fn spawn(&self, task: impl Future<Output: Send> + Send + 'static) -> AbortHandle {
        let task = self.tasks_end.clone().run_until_cancelled_owned(task);
        self.tasks.spawn(task.map(drop)).abort_handle()
    }

    /// Works for `length`, and keeps `permission` meanwhile.
    async fn step<T>(self: Arc<Self>, permission: T, length: Duration) {
        let _permission = permission;
        let _running = RunningStep(&self);
        self.has_begun.cancel();
        self.steps.lock().unwrap().unfinished += 1;
        sleep(length).await;
        self.steps.lock().unwrap().unfinished -= 1;
    }

    /// Starts the holder, and returns its background campaign.
    fn hold(self: &Arc<Self>, holder: Holder) -> Weak<Campaign> {
        let this = Arc::clone(self);
        let redlock = self.redlock.clone();
        let election = redlock.election(KEY).unwrap();
        match holder {
            Holder::Request(seconds) => self.spawn(async move {
                this.step(redlock.lock(KEY).await.unwrap(), SECOND * seconds)
                    .await;
            }),
            Holder::LongRequest => self.spawn(async move {
                let guard = redlock.lock(KEY).await.unwrap();
                while !guard.is_draining() {
                    Arc::clone(&this).step(&guard, SECOND * 2).await;
                }
            }),
            Holder::Worker(seconds) => self.spawn(async move {
                while !redlock.is_draining() {
                    let guard = redlock.lock(KEY).await.unwrap();
                    Arc::clone(&this).step(guard, SECOND * seconds).await;
                }
            }),
            Holder::Lead(seconds) => self.spawn(async move {
                let leading = election.lead(async move |leader| {
                    while !leader.is_draining() {
                        Arc::clone(&this).step((), SECOND * seconds).await;
                    }
                });
                leading.await
            }),
            Holder::Job(seconds) => {
                let job = redlock.periodic_job(KEY).unwrap();
                let schedule = job.run_every(MINUTE, async move |_, _| {
                    Arc::clone(&this).step((), SECOND * seconds).await;
                    Ok::<_, LockError>(())
                });
                self.spawn(schedule.unwrap())
            }
            Holder::Campaign(caller) => {
                let campaign = Arc::new(election.spawn().unwrap());
                let weak = Arc::downgrade(&campaign);
                self.spawn(this.use_campaign(caller, campaign));
                return weak;
            }
        };
        Weak::new()
    }

    async fn use_campaign(self: Arc<Self>, caller: Caller, campaign: Arc<Campaign>) {
        let mut terms = campaign.subscribe();
        if caller == Caller::Supervisor {
            let mut worker = None;
            while let Ok(role) = terms.changed().await {
                worker.take().inspect(AbortHandle::abort);
                if let Role::Leader(leader) = role {
                    worker = Some(self.spawn(Arc::clone(&self).lead_once(caller, leader)));
                }
            }
            return;
        }
        while let Role::Follower = terms.changed().await.unwrap() {}
        loop {
            if let Role::Leader(leader) = campaign.role() {
                Arc::clone(&self).lead_once(caller, leader).await;
            }
            let is_timer = caller == Caller::Timer;
            sleep(if is_timer { MINUTE } else { SECOND * 2 / 5 }).await;
            if caller == Caller::Handlers {
                if self.listener_closed.is_cancelled() {
                    return;
                }
            } else if self.redlock.is_draining() && !matches!(caller, Caller::EndlessLoop(_)) {
                return campaign.resign().await;
            }
        }
    }

    /// Does what `caller` does when its campaign answers that it leads.
    async fn lead_once(self: Arc<Self>, caller: Caller, leader: Arc<Leadership>) {
        match caller {
            Caller::Loop(seconds) | Caller::EndlessLoop(seconds) => {
                self.step(leader, SECOND * seconds).await;
            }
            Caller::Timer => self.step(leader, SECOND / 4).await,
            Caller::Thread(seconds) => {
                let threads_end = self.threads_end.clone();
                let step = Arc::clone(&self).step(leader, SECOND * seconds);
                let thread = self
                    .threads
                    .spawn(threads_end.run_until_cancelled_owned(step));
                thread.await.unwrap();
            }
            Caller::Handlers => drop(self.spawn(Arc::clone(&self).step(leader, SECOND * 2))),
            Caller::Supervisor => self.step(leader, MINUTE).await,
            Caller::Careless => {
                drop(leader);
                self.step((), SECOND * 3).await;
            }
            Caller::GuardInSleep => {
                self.step((), SECOND / 4).await;
                sleep(MINUTE * 2).await;
            }
        }
    }

    async fn stop(&self, stop: Stop, campaign: Weak<Campaign>) -> Drained {
        self.tasks.close();
        let server = async {
            sleep(SERVER_DELAY).await;
            self.listener_closed.cancel();
        };
        let redlock = &self.redlock;
        match stop {
            Stop::AfterAll => {
                let requests = join(server, self.tasks.wait()).map(drop);
                return redlock.drain_after(STOP_TIMEOUT, requests).await;
            }
            Stop::AfterServer => return redlock.drain_after(STOP_TIMEOUT, server).await,
            Stop::AfterNothing => return redlock.drain_after(STOP_TIMEOUT, async {}).await,
            Stop::AfterStream => return redlock.drain_after(STOP_TIMEOUT, pending()).await,
            Stop::Drain => return redlock.drain(STOP_TIMEOUT).await,
            Stop::Cancelled => {
                let stopping = redlock.drain_after(STOP_TIMEOUT, server);
                timeout(SECOND * 2, stopping).await.unwrap_err();
            }
            Stop::Shutdown => redlock.shutdown().await,
            Stop::Resign | Stop::ResignAndExit => campaign.upgrade().unwrap().resign().await,
            Stop::Return | Stop::Exit => {}
        }
        Drained::InTime
    }

    /// Ends the process. When `main` returns, its tasks are dropped, their releases get through,
    /// and threads run on without a network. At `exit`, nothing gets through, and threads end too.
    async fn end(&self, stop: Stop, fleet: &Fleet) {
        match stop {
            // Long enough to count a later loss.
            Stop::Cancelled | Stop::Resign => return sleep(STOP_TIMEOUT).await,
            Stop::AfterNothing | Stop::Shutdown => self.tasks.wait().await,
            Stop::Drain | Stop::Exit | Stop::ResignAndExit => {
                set_routes_open(fleet, false);
                self.threads_end.cancel();
            }
            Stop::AfterAll | Stop::AfterServer | Stop::AfterStream | Stop::Return => {}
        }
        self.tasks_end.cancel();
        sleep(RESOLUTION / 10).await;
        set_routes_open(fleet, false);
    }
}
