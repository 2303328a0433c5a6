//! A model of the tool, its guardian, the command and one descendant. It runs the real
//! [`JobState`], [`GuardianState`] and [`Ending::verdict`](super::ending::Ending::verdict) under
//! every order of their steps, of the processes' exits, and of a scenario's incidents.
//!
//! Time advances in steps of [`GRID`], and only while no step is pending. Between any two steps,
//! the tool, the guardian or the whole host can pause. A process may exit whenever it likes, so it
//! also stands for one that handles or ignores a signal.

#![allow(clippy::unwrap_used, reason = "a test says what went wrong by failing")]

mod machines;
mod tests;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Mutex;
use std::time::Duration;

use redlock_console::Exit;
use redlock_console::processes::KILL_TIMEOUT;
use rustix::process::Signal;
use stateright::{Model, Property};

use self::machines::collect_events;
use super::Moment;
use super::ending::{MinimumHold, Verdict};
use super::guardian_protocol::{BackgroundLimit, FromGuardian};
use super::guardian_state::{self, GuardianState, LINGER};
use super::job_state::{GUARDIAN_GRACE_PERIOD, JobState};
use super::policy::{GuardianConfig, KILL_MARGIN, TerminationPolicy};

/// Every deadline of a scenario is a multiple of this, so the pauses end between any two of them.
const GRID: Duration = LINGER;
/// The time from the start, or from a renewal, to the latest SIGKILL.
const LEASE: Duration = Duration::from_millis(2500);
/// Enough for a lease, its renewal, a pause, and the timeouts of the guardian and its substitute.
const RUN_MAX: Duration = Duration::from_secs(40);

const KILLS_IN_TIME: &str = "SIGKILL is sent before the lease ends, or at once after a pause";
const KEEPS_LOCK: &str = "the job does not end beside a process that SIGKILL may still end";
const ADMITS_CUT: &str = "a run whose work was cut short does not exit with 0";
const COMMAND_DECIDES: &str =
    "without a pause, a running command that gets SIGTERM decides the exit code";
const ENDS: &str = "every run ends";

struct SupervisorModel {
    scenario: Scenario,
    mistake: Option<Mistake>,
    /// The exit codes that the search has met.
    exit_codes: Mutex<BTreeSet<u8>>,
}

#[derive(Clone, Copy, Debug)]
struct Scenario {
    policy: TerminationPolicy,
    command: Mortality,
    descendant: Mortality,
    role: Role,
    /// Whether SIGCONT fails to end a pause of the guardian, as under a debugger.
    is_guardian_traced: bool,
    /// Whether a search that finds work takes longer than the lease.
    is_search_slow: bool,
    /// Each can happen once.
    incidents: &'static [Incident],
}

/// What SIGKILL does to a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mortality {
    Dies,
    /// It accepts the signal, but is stuck in the kernel.
    Stuck,
    /// It belongs to another user, and gets no signal.
    Refuses,
    /// It survives, and each SIGKILL finds a new orphan that it has started.
    Spawns,
}

/// What the descendant is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Work,
    /// Work that cannot be found while the command runs.
    HiddenWork,
    Daemon,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Incident {
    Renewal,
    KeysDeleted,
    CommandFails,
    SignalTool(Signal),
    /// As from systemd or a terminal.
    SignalAll(Signal),
    KillTool,
    KillGuardian,
}

/// A wrong rule, which the model imitates by misinforming a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mistake {
    /// SIGKILL always waits for `kill_after`.
    LeaseIgnored,
    /// The time for dying counts from the first SIGKILL to any process.
    OneTimeoutForAll,
    /// Processes count as work only if the guardian has found them running.
    WorkMustBeSeen,
    /// The tool waits for a process that SIGKILL does not end.
    NeverGivesUp,
    /// The tool reads a message before a signal that has arrived earlier.
    MessageOvertakesSignal,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Paused {
    Tool,
    Guardian,
    Host,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    ToolReceives,
    ToolSeesSignal,
    ToolWakes,
    GuardianActs,
    SearchEnds,
    /// The process with this index exits, with 0 unless it has got SIGKILL.
    Exit(usize),
    Incident(Incident),
    Pause(Paused, Duration),
    /// Time advances until a machine does something.
    Wait,
}

const COMMAND: usize = 0;
const DESCENDANT: usize = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Process {
    Running,
    /// It was sent SIGKILL at this moment.
    Killed(Moment),
    Exited(i32),
    Reaped,
}

impl Process {
    fn is_alive(self) -> bool {
        matches!(self, Self::Running | Self::Killed(_))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct World {
    now: Moment,
    lease_until: Moment,
    has_keys: bool,
    processes: [Process; 2],
    /// `None` once the tool was killed, or the job has ended.
    tool: Option<JobState>,
    /// `None` once the guardian was killed, or has finished.
    guardian: Option<GuardianState>,
    /// Whether `guardian` runs inside the tool.
    is_substitute: bool,
    /// The results of the guardian's running searches, during which it reaps nothing.
    searches: VecDeque<guardian_state::Event>,
    to_guardian: VecDeque<guardian_state::Event>,
    /// `None` is the end of the channel.
    to_tool: VecDeque<Option<FromGuardian>>,
    signals: VecDeque<i32>,
    pause: Option<(Paused, Moment)>,
    may_pause: bool,
    /// Whether the tool has not woken since a pause. Its timer can then fire before it sees a signal.
    has_resumed: bool,
    /// Whether the tool has not woken since the guardian was paused. It polls many times within one
    /// step of the grid.
    is_poll_due: bool,
    /// One bit for each incident of the scenario that has happened.
    happened: u8,
    record: Record,
}

/// What the rules are judged by. The machines do not see it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Record {
    has_sent_kill: bool,
    is_tool_killed: bool,
    /// Whether the running command has got SIGTERM.
    has_term_in_time: bool,
    /// Whether all processes got SIGTERM before the command's exit was known. No observer can tell
    /// that from a SIGTERM in time.
    has_term_before_report: bool,
    is_work_cut: bool,
    has_ended: bool,
    broken: Option<&'static str>,
}

impl Model for SupervisorModel {
    type State = World;
    type Action = Step;

    fn init_states(&self) -> Vec<World> {
        let config = GuardianConfig {
            policy: self.scenario.policy,
            began: Moment::ZERO,
            lease_until: LEASE + KILL_MARGIN,
        };
        vec![World {
            now: config.began,
            lease_until: config.lease_until,
            has_keys: true,
            processes: [Process::Running; 2],
            tool: Some(JobState::new(config, false)),
            guardian: Some(self.new_guardian(config)),
            is_substitute: false,
            searches: VecDeque::new(),
            to_guardian: VecDeque::new(),
            to_tool: VecDeque::new(),
            signals: VecDeque::new(),
            pause: None,
            may_pause: true,
            has_resumed: false,
            is_poll_due: false,
            happened: 0,
            record: Record::default(),
        }]
    }

    fn actions(&self, world: &World, steps: &mut Vec<Step>) {
        if world.is_over() || world.record.broken.is_some() {
            return;
        }
        steps.extend(self.pending_steps(world));
        if steps.is_empty() {
            steps.push(Step::Wait);
        }
        let is_running = |index: &usize| world.processes[*index] == Process::Running;
        let running = [COMMAND, DESCENDANT].into_iter().filter(is_running);
        steps.extend(running.map(Step::Exit));
        for (bit, incident) in self.scenario.incidents.iter().enumerate() {
            if world.happened & (1 << bit) == 0 {
                steps.push(Step::Incident(*incident));
            }
        }
        if world.may_pause {
            // All pauses that outlast the longest timer are alike.
            let longest = self.scenario.policy.kill_after + KILL_TIMEOUT + GUARDIAN_GRACE_PERIOD;
            let lengths = (1..).map(|count| GRID * count);
            for length in lengths.take_while(|length| *length <= longest + GRID) {
                let all = [Paused::Tool, Paused::Guardian, Paused::Host];
                steps.extend(all.map(|paused| Step::Pause(paused, length)));
            }
        }
    }

    fn next_state(&self, before: &World, step: Step) -> Option<World> {
        let mut world = before.clone();
        self.take(&mut world, step)?;
        Some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(KILLS_IN_TIME, |_, world| keeps(world, KILLS_IN_TIME)),
            Property::always(KEEPS_LOCK, |_, world| keeps(world, KEEPS_LOCK)),
            Property::always(ADMITS_CUT, |_, world| keeps(world, ADMITS_CUT)),
            Property::always(COMMAND_DECIDES, |_, world| keeps(world, COMMAND_DECIDES)),
            Property::always(ENDS, |_, world| keeps(world, ENDS)),
        ]
    }
}

fn keeps(world: &World, rule: &str) -> bool {
    world.record.broken != Some(rule)
}

impl SupervisorModel {
    fn mortality(&self, index: usize) -> Mortality {
        [self.scenario.command, self.scenario.descendant][index]
    }

    /// The steps that take no time, and so precede the next [`Step::Wait`].
    fn pending_steps(&self, world: &World) -> Vec<Step> {
        let mut steps = Vec::new();
        if world.is_guardian_awake() && world.has_guardian_input() {
            steps.push(Step::GuardianActs);
        }
        if world.is_guardian_awake() && self.can_search_end(world) {
            steps.push(Step::SearchEnds);
        }
        if let Some(tool) = world.tool.as_ref().filter(|_| world.is_tool_awake()) {
            if tool.has_processes() && !world.to_tool.is_empty() {
                steps.push(Step::ToolReceives);
            }
            if !world.signals.is_empty() {
                steps.push(Step::ToolSeesSignal);
            }
            let is_lost = world.lease_left().is_none() && !tool.knows_of_loss();
            let is_due = is_lost || world.is_poll_due || tool.wake_at() <= Some(world.now);
            if is_due && (world.signals.is_empty() || world.has_resumed) {
                steps.push(Step::ToolWakes);
            }
        }
        for index in [COMMAND, DESCENDANT] {
            if matches!(world.processes[index], Process::Killed(_))
                && self.mortality(index) == Mortality::Dies
                && !world.is_paused(Paused::Host)
            {
                steps.push(Step::Exit(index));
            }
        }
        steps
    }

    fn can_search_end(&self, world: &World) -> bool {
        world.searches.front().is_some_and(|result| {
            let has_work =
                matches!(result, guardian_state::Event::WorkSearched(work) if !work.is_empty());
            !(has_work && self.scenario.is_search_slow) || world.record.has_sent_kill
        })
    }

    /// `None` if the step is not possible.
    fn take(&self, world: &mut World, step: Step) -> Option<()> {
        match step {
            Step::ToolReceives | Step::ToolSeesSignal | Step::ToolWakes => {
                self.run_tool(world, step);
            }
            Step::GuardianActs => {
                let events = collect_events(world);
                self.run_guardian(world, events);
            }
            Step::SearchEnds => {
                let result = world.searches.pop_front()?;
                self.run_guardian(world, vec![result]);
            }
            Step::Exit(index) => {
                let is_killed = world.processes[index] != Process::Running;
                let status = if is_killed { Signal::KILL.as_raw() } else { 0 };
                world.processes[index] = Process::Exited(status);
            }
            Step::Incident(incident) => {
                let mut all = self.scenario.incidents.iter();
                world.happened |= 1 << all.position(|it| *it == incident)?;
                self.let_happen(world, incident)?;
            }
            Step::Pause(paused, length) => {
                world.pause = Some((paused, world.now + length));
                world.may_pause = false;
                world.is_poll_due = paused == Paused::Guardian;
            }
            Step::Wait => self.wait(world),
        }
        Some(())
    }

    fn let_happen(&self, world: &mut World, incident: Incident) -> Option<()> {
        match incident {
            Incident::Renewal => {
                world.tool.as_ref().filter(|_| world.is_tool_awake())?;
                world.lease_left()?;
                world.lease_until = world.now + LEASE + KILL_MARGIN;
            }
            Incident::KeysDeleted => world.has_keys = false,
            Incident::CommandFails => {
                let command = &mut world.processes[COMMAND];
                (*command == Process::Running).then(|| *command = Process::Exited(1 << 8))?;
            }
            Incident::SignalTool(signal) => world.signals.push_back(signal.as_raw()),
            Incident::SignalAll(signal) => {
                world.signal_all(signal);
                // While the command runs, the fate of its work is its own business.
                if !world.processes[COMMAND].is_alive() {
                    self.record_signal(world, DESCENDANT);
                }
            }
            Incident::KillTool => {
                world.tool.take()?;
                world.record.is_tool_killed = true;
                world.to_guardian.push_back(guardian_state::Event::ToolDied);
                world.guardian.take_if(|_| world.is_substitute);
            }
            Incident::KillGuardian => {
                world.guardian.as_ref().filter(|_| !world.is_substitute)?;
                world.end_guardian();
            }
        }
        Some(())
    }

    /// Records that a process has got a signal that the user has not meant for it. The exceptions
    /// are those of docs/run.md, "Background processes".
    fn record_signal(&self, world: &mut World, index: usize) {
        let is_work = self.scenario.role != Role::Daemon
            && !self.scenario.policy.background_wait.is_zero()
            && !self.scenario.policy.leave_running
            && !world.record.has_term_in_time
            && !world.record.has_term_before_report;
        world.record.is_work_cut |= world.processes[index].is_alive()
            && self.mortality(index) != Mortality::Refuses
            && (index == COMMAND || is_work);
    }

    /// Advances the time, and takes the steps that only poll, up to the next step that does more.
    fn wait(&self, world: &mut World) {
        loop {
            self.judge_kill(world);
            world.now += GRID;
            if let Some((paused, _)) = world.pause.take_if(|(_, until)| *until <= world.now) {
                world.has_resumed = paused != Paused::Guardian;
                return;
            }
            if world.now > RUN_MAX {
                world.record.broken = Some(ENDS);
            }
            if world.record.broken.is_some() {
                return;
            }
            while let Some(step) = self.pending_steps(world).pop() {
                let before = world.clone();
                self.take(world, step);
                if world.differs_visibly_from(&before) {
                    *world = before;
                    return;
                }
            }
        }
    }

    /// Judges a moment in which no step is pending.
    fn judge_kill(&self, world: &mut World) {
        let fits = !self.scenario.policy.may_outlast_lease || world.record.is_tool_killed;
        let is_last_chance = world.now + GRID >= world.lease_until;
        let can_resume = world.guardian.is_some()
            && world.tool.is_some()
            && world.is_tool_awake()
            && !self.scenario.is_guardian_traced;
        let can_act = world.is_guardian_awake() || can_resume;
        if fits && is_last_chance && can_act && !world.record.has_sent_kill {
            world.record.broken = Some(KILLS_IN_TIME);
        }
    }

    /// Judges the end of the job, after which the lock is released, or another copy starts.
    fn judge_ending(&self, world: &mut World, tool: &JobState) {
        let is_detached = self.scenario.policy.leave_running
            && !world.processes[COMMAND].is_alive()
            && !world.record.is_work_cut;
        for index in [COMMAND, DESCENDANT] {
            let is_hopeless = match (world.processes[index], self.mortality(index)) {
                (Process::Exited(_) | Process::Reaped, _) => continue,
                (Process::Killed(_), Mortality::Refuses) => true,
                (Process::Killed(at), Mortality::Stuck | Mortality::Spawns) => {
                    at + KILL_TIMEOUT <= world.now
                }
                (Process::Running, _) | (Process::Killed(_), Mortality::Dies) => false,
            };
            if !(is_detached || is_hopeless && tool.is_last()) {
                world.record.broken = Some(KEEPS_LOCK);
            }
        }
        let exit = match tool.ending().verdict(MinimumHold::default()) {
            Verdict::Release(exit) | Verdict::Leave(exit) => exit,
            Verdict::LockLost | Verdict::HeldTooLong => Exit::LOCK_LOST,
        };
        world.record.has_ended = true;
        self.exit_codes.lock().unwrap().insert(exit.code());
        if exit == Exit::SUCCESS && world.record.is_work_cut {
            world.record.broken = Some(ADMITS_CUT);
        }
        let is_overruled = matches!(tool.ending().cut_by, Some(BackgroundLimit::Signal(_)));
        if is_overruled && world.record.has_term_in_time && world.may_pause {
            world.record.broken = Some(COMMAND_DECIDES);
        }
    }
}

impl World {
    fn is_over(&self) -> bool {
        self.tool.is_none() && self.guardian.is_none()
    }

    fn lease_left(&self) -> Option<Duration> {
        let left = self.lease_until.checked_sub(self.now);
        left.filter(|_| self.has_keys)
    }

    fn is_paused(&self, which: Paused) -> bool {
        let paused = self.pause.map(|(paused, _)| paused);
        paused == Some(which) || paused == Some(Paused::Host)
    }

    fn is_tool_awake(&self) -> bool {
        !self.is_paused(Paused::Tool)
    }

    fn is_guardian_awake(&self) -> bool {
        let process = if self.is_substitute {
            Paused::Tool
        } else {
            Paused::Guardian
        };
        self.guardian.is_some() && !self.is_paused(process)
    }

    fn has_guardian_input(&self) -> bool {
        let is_exited = |process: &Process| matches!(process, Process::Exited(_));
        let wake_at = self.guardian.as_ref().and_then(GuardianState::wake_at);
        let has_exits =
            self.processes.iter().any(is_exited) || self.processes == [Process::Reaped; 2];
        !self.to_guardian.is_empty()
            || (has_exits && self.searches.is_empty())
            || wake_at.is_some_and(|at| at <= self.now)
    }

    fn signal_all(&mut self, signal: Signal) {
        self.signals.push_back(signal.as_raw());
        if signal == Signal::TERM {
            let command = self.processes[COMMAND];
            let is_just_reported = self.to_tool.iter().any(
                |message| matches!(message, Some(FromGuardian::Ended(exit)) if exit.at == self.now),
            );
            self.record.has_term_in_time = command.is_alive();
            self.record.has_term_before_report = command != Process::Reaped || is_just_reported;
            if self.guardian.is_some() && !self.is_substitute {
                self.to_tool.push_back(Some(FromGuardian::TermReceived));
            }
        }
    }

    fn end_guardian(&mut self) {
        self.guardian = None;
        self.searches.clear();
        if !self.is_substitute {
            self.to_tool.push_back(None);
        }
    }

    fn differs_visibly_from(&self, other: &Self) -> bool {
        self.processes != other.processes
            || self.to_guardian != other.to_guardian
            || self.to_tool != other.to_tool
            || self.pause != other.pause
            || self.record != other.record
    }
}
