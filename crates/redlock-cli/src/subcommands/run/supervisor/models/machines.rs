//! The model's drivers of the two state machines.

use redlock_console::processes::Sweep;
use rustix::process::Signal;

use super::super::guardian_protocol::Delivery;
use super::super::guardian_state::{Action, Event, GuardianState, Listing};
use super::super::job_state;
use super::super::policy::GuardianConfig;
use super::{
    COMMAND, DESCENDANT, Mistake, Mortality, Paused, Process, Role, Step, SupervisorModel, World,
};

impl SupervisorModel {
    pub(super) fn new_guardian(&self, mut config: GuardianConfig) -> GuardianState {
        config.policy.may_outlast_lease |= self.mistake == Some(Mistake::LeaseIgnored);
        GuardianState::new(config)
    }

    pub(super) fn run_tool(&self, world: &mut World, step: Step) {
        use job_state::{Action, Event};

        let Some(mut tool) = world.tool.take() else {
            return;
        };
        world.has_resumed = false;
        world.is_poll_due = false;
        let signal_count = if step == Step::ToolSeesSignal {
            1
        } else if step == Step::ToolReceives
            && self.mistake != Some(Mistake::MessageOvertakesSignal)
        {
            world.signals.len()
        } else {
            0
        };
        let signals = world.signals.drain(..signal_count);
        let signals = signals.filter_map(Signal::from_named_raw);
        let mut events: Vec<_> = signals
            .map(|it| Event::Signal(it, Delivery::Forward))
            .collect();
        if step == Step::ToolReceives {
            let message = world.to_tool.pop_front().flatten();
            events.push(message.map_or(Event::GuardianDied, Event::Message));
        }
        events.push(Event::Tick(world.lease_left()));
        for event in events {
            for action in tool.handle(event, world.now) {
                match action {
                    Action::Send(message) => {
                        let event = super::guardian_state::Event::Message(message);
                        world.to_guardian.push_back(event);
                    }
                    Action::ResumeGuardian if self.scenario.is_guardian_traced => {}
                    Action::ResumeGuardian => {
                        world
                            .pause
                            .take_if(|(paused, _)| *paused == Paused::Guardian);
                    }
                    Action::KillGuardian => world.end_guardian(),
                    Action::TakeOver(config) => {
                        world.guardian = Some(self.new_guardian(config));
                        world.is_substitute = true;
                        world.to_guardian.clear();
                    }
                    Action::RestoreTerminal | Action::Notify(_) => {}
                }
            }
        }
        if tool.wake_at().is_some() {
            world.tool = Some(tool);
        } else {
            self.judge_ending(world, &tool);
        }
    }

    pub(super) fn run_guardian(&self, world: &mut World, events: Vec<Event>) {
        let Some(mut guardian) = world.guardian.take() else {
            return;
        };
        for event in events {
            for action in guardian.handle(event, world.now) {
                self.perform(world, action);
            }
        }
        if guardian.wake_at().is_some() {
            world.guardian = Some(guardian);
        } else {
            world.end_guardian();
        }
    }

    /// Returns the indices of the running processes that the guardian can find.
    fn find(&self, world: &World) -> Vec<usize> {
        let is_hidden =
            self.scenario.role == Role::HiddenWork && world.processes[COMMAND].is_alive();
        let mut found = vec![COMMAND];
        found.extend((!is_hidden).then_some(DESCENDANT));
        found.retain(|index| world.processes[*index].is_alive());
        found
    }

    fn perform(&self, world: &mut World, action: Action) {
        let found = self.find(world);
        let names = found.iter().map(ToString::to_string);
        match action {
            Action::Send(message) => world.to_tool.push_back(Some(message)),
            Action::SendNames(Listing::Stuck) if self.mistake == Some(Mistake::NeverGivesUp) => {}
            Action::SendNames(listing) => {
                let message = listing.to_message(names.collect());
                world.to_tool.push_back(Some(message));
            }
            Action::SignalAll(_) if !found.contains(&COMMAND) => {
                self.record_signal(world, DESCENDANT);
            }
            Action::SignalCommand(signal) | Action::SignalAll(signal) => {
                world.record.has_term_in_time |= signal == Signal::TERM && found.contains(&COMMAND);
            }
            Action::TerminateFeeders => {}
            Action::Terminate => {
                for index in found {
                    self.record_signal(world, index);
                }
            }
            Action::FindWork => {
                let descendant = world.processes[DESCENDANT];
                let is_found = descendant.is_alive()
                    || descendant != Process::Reaped
                        && self.mistake != Some(Mistake::WorkMustBeSeen);
                let is_work = is_found && self.scenario.role != Role::Daemon;
                let work = is_work.then(|| DESCENDANT.to_string());
                let result = Event::WorkSearched(work.into_iter().collect());
                if world.searches.is_empty() {
                    world.searches.push_back(result);
                }
            }
            Action::Kill => {
                let sweep = self.kill(world, &found);
                world.searches.push_back(Event::Swept(sweep));
            }
        }
    }

    fn kill(&self, world: &mut World, found: &[usize]) -> Sweep {
        world.record.has_sent_kill = true;
        let mut sweep = Sweep::NoNewChild;
        for &index in found {
            self.record_signal(world, index);
            if world.processes[index] == Process::Running {
                world.processes[index] = Process::Killed(world.now);
                if self.mortality(index) != Mortality::Refuses {
                    sweep = Sweep::NewChild;
                }
            }
            if self.mortality(index) == Mortality::Spawns {
                sweep = Sweep::NewChild;
            }
        }
        if self.mistake == Some(Mistake::OneTimeoutForAll) {
            return Sweep::NoNewChild;
        }
        sweep
    }
}

/// Returns the guardian's next events. It reaps the rest only after it has handled the command's exit.
pub(super) fn collect_events(world: &mut World) -> Vec<Event> {
    let mut events = Vec::new();
    if world.searches.is_empty() {
        if let Process::Exited(status) = world.processes[COMMAND] {
            world.processes[COMMAND] = Process::Reaped;
            return vec![Event::CommandExited(status)];
        }
        if let Process::Exited(_) = world.processes[DESCENDANT] {
            world.processes[DESCENDANT] = Process::Reaped;
            events.push(Event::OrphanExited);
        }
        if world.processes == [Process::Reaped; 2] {
            events.push(Event::AllExited);
        }
    }
    events.extend(world.to_guardian.drain(..));
    events.push(Event::Tick);
    events
}
