//! The event loop of a run: starts the clients, applies and heals faults, records events, and scans
//! the nodes for leaked keys.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::future::pending;
use std::io::Write as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use redlock_console::signals::Signals;
use redlock_console::{Failure, clock};
use redlock_testing::ClientFault;
use rustix::process::Signal;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::client_processes::{ClientProcesses, News};
use super::event::What;
use super::plan::{self, Act, Planned};
use super::progress::Progress;
use super::run_log::Log;
use super::scenario::faults_end;
use super::targets::{self, ObservedKey};
use super::user_program::Program;
use super::{Run, leftover_keys};

/// How often the runner checks for due faults and updates the progress display.
const TICK: Duration = Duration::from_millis(20);
/// How often the nodes are scanned for lock keys while the clients work.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);
/// How long clients may take to connect at startup.
const READY_LIMIT: Duration = Duration::from_secs(20);
/// How long clients may take to release their locks and exit.
const STOP_LIMIT: Duration = Duration::from_secs(10);

/// The inputs of a run that do not come from the scenario.
#[derive(Default)]
pub(crate) struct Setup {
    /// The command-line arguments of each client, except `--owner` and `--seed`.
    pub(crate) arguments: Vec<Vec<OsString>>,
    /// The amount of work that the clients must complete, in addition to running for the scenario's
    /// duration.
    pub(crate) goal: Goal,
    /// The Redis keys of the locks, which are scanned for leaks.
    pub(crate) keys: Vec<String>,
    /// The values that these keys already had before the run. They do not count as leaks.
    pub(crate) former: BTreeSet<String>,
    /// The file to which the clients' events are written.
    pub(crate) history: Option<PathBuf>,
    /// The user's own program, which runs from the start of the fault phase to the end of the run.
    pub(crate) program: Option<Program>,
}

/// How often the shared counter must be incremented before the run ends, even if that exceeds the
/// run's duration. The counts are 0 for a run without the shared counter.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Goal {
    pub(crate) sections: usize,
    /// The number of increments required after the last fault has been healed.
    pub(crate) afterwards: usize,
    /// The time limit after which the run fails.
    pub(crate) limit: Option<Duration>,
}

/// The state of a run in progress. Dropping it kills all child processes.
pub(crate) struct Runner<'a> {
    run: &'a Run,
    setup: Setup,
    pub(crate) log: Log,
    progress: Progress,
    processes: Option<ClientProcesses>,
    history: Option<std::io::BufWriter<std::fs::File>>,
    tasks: JoinSet<Done>,
    /// The active faults that need healing: each fault's index in the log, and when to heal it.
    healings: Vec<(usize, Duration)>,
    /// The faults that are due but have not started yet. `under_way` has the faults that have
    /// started and are not healed.
    due: Vec<Planned>,
    under_way: Vec<Act>,
    /// When the last key scan finished, or `None` while a scan is running.
    looked_at: Option<u64>,
    /// The killed clients that await a restart, each with the log index of the fault that killed
    /// it.
    killed: Vec<(usize, usize)>,
}

/// How a run ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ending {
    /// The run reached its planned end, or stopped early on a failure that is recorded in the log.
    Played,
    Interrupted(Signal),
    /// A second signal arrived before the clean-up had finished.
    Abandoned(Signal),
}

/// An input to the runner's event loop.
enum Happened {
    News(News),
    Done(Done),
    Tick,
}

/// The result of applying a fault, healing a fault, or scanning for keys.
enum Done {
    Hit {
        planned: Planned,
        at: u64,
        result: Result<(), String>,
    },
    Healed {
        hit: usize,
        result: Result<(), String>,
    },
    /// A key scan that started at `began` has finished. An error is ignored, because it means that
    /// a fault has just been applied to a scanned node.
    Looked {
        began: u64,
        found: Result<Vec<ObservedKey>, String>,
    },
    Panicked(String),
}

impl<'a> Runner<'a> {
    pub(super) fn new(run: &'a Run, setup: Setup, progress: Progress) -> Self {
        Self {
            log: Log::new(setup.arguments.len(), run.scenario.nodes.clone()),
            run,
            setup,
            progress,
            processes: None,
            history: None,
            tasks: JoinSet::new(),
            healings: Vec::new(),
            due: Vec::new(),
            under_way: Vec::new(),
            looked_at: Some(0),
            killed: Vec::new(),
        }
    }

    /// Starts the clients and injects the planned faults, until the run is complete or a signal
    /// arrives. Failures are recorded in the log. [`close`](Self::close) heals the remaining
    /// faults.
    pub(crate) async fn play(&mut self, signals: &mut Signals) -> Result<Ending, Failure> {
        let failed = Failure::refused("write the history");
        if let Some(path) = &self.setup.history {
            self.history = Some(std::io::BufWriter::new(
                std::fs::File::create(path).map_err(failed)?,
            ));
        }
        let Run {
            scenario, promise, ..
        } = self.run;
        let plan = plan::draw(scenario, promise.quarantine, self.run.seed);
        let mut plan = plan.into_iter().peekable();
        self.log.started_at = clock::now();
        self.processes = Some(ClientProcesses::start(
            std::mem::take(&mut self.setup.arguments),
            &self.run.targets,
            self.run.seed,
        )?);
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let happened = tokio::select! {
                happened = self.next(&mut ticks) => happened,
                signal = signals.next() => return Ok(Ending::Interrupted(signal)),
            };
            self.handle(happened).await;
            self.progress.tick(&self.log);
            self.give_up_in_time();
            if self.log.began_at == 0 {
                // Nodes that were not declared as new start in quarantine.
                let limit = READY_LIMIT + promise.quarantine;
                let Some(unready) = self.log.unready() else {
                    self.log.began_at = clock::now();
                    if let Some(program) = &mut self.setup.program {
                        program.start()?;
                    }
                    continue;
                };
                let is_late = clock::since(self.log.started_at) > limit;
                if is_late {
                    let reason = format!("the faults never began: {unready} within {limit:?}");
                    self.log.cut_short.push(reason);
                }
                if is_late || !self.log.troubles.is_empty() {
                    return Ok(Ending::Played);
                }
                continue;
            }
            let elapsed = clock::since(self.log.began_at);
            while let Some(planned) = plan.next_if(|planned| planned.at <= elapsed) {
                self.due.push(planned);
            }
            self.hit_due(elapsed);
            self.heal_due(elapsed);
            self.look_at_keys();
            self.log
                .troubles
                .extend(self.setup.program.as_mut().and_then(Program::trouble));
            let is_done =
                elapsed >= scenario.duration && self.log.counted >= self.setup.goal.sections;
            if is_done || !self.log.troubles.is_empty() {
                return Ok(Ending::Played);
            }
        }
    }

    fn give_up_in_time(&mut self) {
        let Goal {
            sections, limit, ..
        } = self.setup.goal;
        let Some(limit) = limit.filter(|limit| clock::since(self.log.started_at) > *limit) else {
            return;
        };
        let awaited = if self.log.began_at == 0 {
            "the clients to begin".to_owned()
        } else {
            format!("locks: {} of {sections} were had", self.log.counted)
        };
        self.log.troubles.push(format!(
            "gave up after {} s, waiting for {awaited}; --time-limit gives more time",
            limit.as_secs()
        ));
    }

    /// Finishes the run: heals the remaining faults, lets the clients work until each has acquired
    /// a lock again or the progress bound has passed, shuts the clients down, and scans for leaked
    /// keys.
    pub(crate) async fn close(&mut self) {
        let mut ticks = interval(TICK);
        self.heal_due(Duration::MAX);
        while !(self.tasks.is_empty() && self.killed.is_empty()) {
            self.step(&mut ticks).await;
            self.heal_due(Duration::MAX);
        }
        self.log.healed_at = clock::now();
        if self.log.began_at > 0 && self.log.troubles.is_empty() {
            self.recover(&mut ticks).await;
        }
        if self.log.began_at == 0 {
            self.log.began_at = self.log.started_at;
            if self.log.cut_short.is_empty() {
                self.log
                    .cut_short
                    .push("the faults never began: the run ended before".to_owned());
            }
        }
        self.log.ended_at = clock::now();
        // Stop the clients and scan for keys before stopping the user's program, which can be slow.
        // Meanwhile a client waiting for a write acknowledgement would appear to report a loss too
        // late, and a leaked key could expire before the scan.
        self.dismiss(&mut ticks).await;
        if self.log.troubles.is_empty() && self.log.cut_short.is_empty() {
            let Setup { keys, former, .. } = &self.setup;
            match leftover_keys::find(self.run, keys, former, &self.log).await {
                Ok(left) => self.log.left = left,
                Err(error) => self
                    .log
                    .troubles
                    .push(format!("the keys could not be looked at: {error}")),
            }
        }
        if let Some(mut program) = self.setup.program.take() {
            self.log.troubles.extend(program.end().await);
        }
        if let Some(mut history) = self.history.take()
            && let Err(error) = history.flush()
        {
            self.log
                .troubles
                .push(format!("the history could not be written: {error}"));
        }
        self.progress.end();
    }

    /// Waits until every client has reconnected to all nodes and acquired a lock, and the goal is
    /// reached. Gives up after the progress bound.
    async fn recover(&mut self, ticks: &mut tokio::time::Interval) {
        let healed_at = self.log.healed_at;
        let goal = self.setup.goal;
        let bound = self.run.promise.bound;
        let counted = self.log.counted;
        let is_well = |log: &Log| {
            log.have_all_won_since(healed_at)
                && log.not_found_since(healed_at).is_empty()
                && log.counted - counted >= goal.afterwards
        };
        while !is_well(&self.log) && clock::since(healed_at) <= bound {
            self.step(ticks).await;
        }
        let afterwards = self.log.counted - counted;
        if afterwards < goal.afterwards {
            let trouble = format!(
                "only {afterwards} of {} locks were had after the faults",
                goal.afterwards
            );
            self.log.troubles.push(trouble);
        }
        // The judge checks for a lack of progress. Only failures to reconnect are recorded here.
        for (client, lost) in self.log.not_found_since(healed_at) {
            self.log.troubles.push(format!(
                "client {client} had not found {lost} again after {bound:?}"
            ));
        }
    }

    async fn step(&mut self, ticks: &mut tokio::time::Interval) {
        let happened = self.next(ticks).await;
        self.handle(happened).await;
        self.progress.tick(&self.log);
    }

    /// Waits for the next client message, finished task or tick. Cancel safe.
    async fn next(&mut self, ticks: &mut tokio::time::Interval) -> Happened {
        let news = async {
            match &mut self.processes {
                Some(processes) => processes.next().await,
                None => pending().await,
            }
        };
        tokio::select! {
            Some(news) = news => Happened::News(news),
            Some(done) = self.tasks.join_next() => match done {
                Ok(done) => Happened::Done(done),
                Err(panic) => Happened::Done(Done::Panicked(panic.to_string())),
            },
            _ = ticks.tick() => Happened::Tick,
        }
    }

    async fn handle(&mut self, happened: Happened) {
        match happened {
            Happened::News(news) => self.handle_news(news).await,
            Happened::Done(done) => self.handle_done(done),
            Happened::Tick => {}
        }
    }

    async fn handle_news(&mut self, news: News) {
        let Some(processes) = &mut self.processes else {
            return;
        };
        match news {
            News::Event {
                client,
                life,
                event,
            } => {
                if let Some(history) = &mut self.history {
                    let line =
                        serde_json::json!({ "client": client, "life": life, "event": &event });
                    // A write error is reported by the flush at the end of the run.
                    let _ = writeln!(history, "{line}");
                }
                let is_write = event.what == What::Write;
                self.log.handle_event(client, life, event, clock::now());
                if is_write {
                    processes.answer(client, life).await;
                }
            }
            News::Closed {
                client,
                life,
                stderr,
            } => {
                self.log.handle_end(client, clock::now());
                let status = processes.reap(client).await;
                let was_killed = self.killed.iter().any(|(killed, _)| *killed == client);
                let is_ending = self.log.ended_at > 0;
                let ended_well = matches!(&status, Ok(Some(status)) if status.success());
                if !(was_killed || is_ending && ended_well) {
                    let status = status
                        .ok()
                        .flatten()
                        .map(|status| status.to_string())
                        .unwrap_or_default();
                    let trouble =
                        format!("client {client} ({life}) ended by itself with {status}: {stderr}");
                    self.log.troubles.push(trouble);
                }
            }
        }
    }

    fn handle_done(&mut self, done: Done) {
        let now = clock::now();
        match done {
            Done::Hit {
                planned,
                at,
                result: Ok(()),
            } => {
                let hit = self.log.handle_hit(&planned, at, now);
                self.progress.hit(&self.log, hit);
                match planned.until {
                    None => {
                        self.log.handle_healed(hit, now);
                        self.is_over(&planned.act);
                    }
                    Some(until) => self.healings.push((hit, until)),
                }
            }
            Done::Hit {
                planned,
                result: Err(error),
                ..
            } => {
                let trouble = self.log.describe(&planned.act, planned.name);
                self.log.troubles.push(format!("{trouble}: {error}"));
            }
            Done::Healed {
                hit,
                result: Ok(()),
            } => {
                self.log.handle_healed(hit, now);
                self.is_over(&self.log.hits[hit].act.clone());
                self.progress.healed(&self.log, hit);
            }
            Done::Looked { began, found } => {
                self.looked_at = Some(now);
                let is_new = |key: &ObservedKey| !self.setup.former.contains(&key.value);
                for ObservedKey { node, key, value } in
                    found.unwrap_or_default().into_iter().filter(is_new)
                {
                    self.log
                        .handle_observed_key(node, self.setup.keys[key].clone(), value, began);
                }
            }
            Done::Panicked(panic) => self.log.troubles.push(panic),
            Done::Healed {
                hit,
                result: Err(error),
            } => {
                let hit = &self.log.hits[hit];
                let act = self.log.describe(&hit.act, hit.name);
                self.log
                    .troubles
                    .push(format!("{act}, and could not be healed: {error}"));
            }
        }
    }

    /// Starts the next scan for lock keys, if one is due. A key that remains without a holder is a
    /// leak.
    fn look_at_keys(&mut self) {
        let is_due = |at: &mut u64| clock::since(*at) >= LOOK_INTERVAL;
        if self.looked_at.take_if(is_due).is_none() {
            return;
        }
        let targets = Arc::clone(&self.run.targets);
        let keys = self.setup.keys.clone();
        let nodes = self.log.quiet_nodes(targets.count());
        self.tasks.spawn(async move {
            let began = clock::now();
            Done::Looked {
                began,
                found: targets::values(&targets, nodes, keys).await,
            }
        });
    }

    /// Asks the clients to shut down, and kills them if they do not exit in time.
    async fn dismiss(&mut self, ticks: &mut tokio::time::Interval) {
        let Some(processes) = &mut self.processes else {
            return;
        };
        processes.stop();
        let all_ended = async {
            while self
                .processes
                .as_ref()
                .is_some_and(ClientProcesses::is_anybody_left)
            {
                self.step(ticks).await;
            }
        };
        if timeout(STOP_LIMIT, all_ended).await.is_err() {
            self.log
                .troubles
                .push(format!("the clients did not finish within {STOP_LIMIT:?}"));
        }
        self.processes = None;
    }
}

/// Fault injection: applies faults when they are due, one at a time per victim, and heals them.
impl Runner<'_> {
    /// Starts the due faults that do not conflict with an active fault, and postpones the others.
    /// For example, Docker takes a second to restart a container, and that node's next fault has to
    /// wait.
    fn hit_due(&mut self, elapsed: Duration) {
        let end = faults_end(self.run.scenario.duration);
        for planned in std::mem::take(&mut self.due) {
            if self.under_way.iter().any(|act| act.meets(&planned.act)) {
                if elapsed < end {
                    self.due.push(planned);
                }
            } else {
                self.under_way.push(planned.act.clone());
                self.hit(planned.moved_to(elapsed, end));
            }
        }
    }

    fn is_over(&mut self, act: &Act) {
        if let Some(over) = self.under_way.iter().position(|under_way| under_way == act) {
            self.under_way.swap_remove(over);
        }
    }

    /// Starts to apply one fault.
    fn hit(&mut self, planned: Planned) {
        let at = clock::now();
        match planned.act.clone() {
            Act::Node { node, nemesis } => {
                let targets = Arc::clone(&self.run.targets);
                self.tasks.spawn(async move {
                    let result = targets::apply(&targets, node, nemesis).await;
                    Done::Hit {
                        planned,
                        at,
                        result,
                    }
                });
            }
            Act::Client { client, fault } => {
                let Some(processes) = &self.processes else {
                    return;
                };
                let result = processes
                    .apply(client, fault)
                    .map_err(|error| error.to_string());
                if fault == ClientFault::Kill {
                    self.log.handle_kill(client, processes.life(client), at);
                    self.killed.push((client, self.log.hits.len()));
                }
                self.handle_done(Done::Hit {
                    planned,
                    at,
                    result,
                });
            }
        }
    }

    /// Starts to heal the faults whose end is due.
    fn heal_due(&mut self, elapsed: Duration) {
        let (due, later): (Vec<_>, Vec<_>) = std::mem::take(&mut self.healings)
            .into_iter()
            .partition(|(_, until)| *until <= elapsed);
        self.healings = later;
        for (hit, until) in due {
            match self.log.hits[hit].act.clone() {
                Act::Node { node, nemesis } => {
                    let targets = Arc::clone(&self.run.targets);
                    self.tasks.spawn(async move {
                        Done::Healed {
                            hit,
                            result: targets::heal(&targets, node, nemesis).await,
                        }
                    });
                }
                Act::Client { client, fault } => {
                    let Some(processes) = &mut self.processes else {
                        continue;
                    };
                    let result = match fault {
                        ClientFault::Pause => processes
                            .heal(client, fault)
                            .map_err(|error| error.to_string()),
                        ClientFault::Kill if processes.is_alive(client) => {
                            // The killed process has not been reaped, because its pipe has not been
                            // drained yet. Retry later.
                            self.healings.push((hit, until));
                            continue;
                        }
                        ClientFault::Kill => processes
                            .start_process(client)
                            .map_err(|error| error.to_string()),
                    };
                    self.killed.retain(|(killed, _)| *killed != client);
                    self.handle_done(Done::Healed { hit, result });
                }
            }
        }
    }
}
