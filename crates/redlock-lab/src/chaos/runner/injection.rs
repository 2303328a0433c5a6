//! Fault injection: applies the faults that are due, and heals them.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use redlock_console::clock;
use redlock_testing::{ClientContainer, Clients, Link, Nemesis};

use super::super::aim::AimStep;
use super::super::plan::{FaultAction, PlannedFault};
use super::super::scenario::ClientFault;
use super::super::service::{Instance, run_docker};
use super::super::target_nodes::{self, Targets};
use super::{Runner, TaskResult};

/// Which half of a fault is carried out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Apply,
    Heal,
}

/// Why a fault could not be applied or healed.
#[derive(Debug)]
pub(super) enum FaultError {
    /// The tool or Docker has failed, which makes the run inconclusive.
    Injection(String),
    /// A command of the scenario has failed, which fails the run.
    UserCommand(String),
}

impl fmt::Display for FaultError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Injection(text) | Self::UserCommand(text)) = self;
        f.write_str(text)
    }
}

impl Runner<'_> {
    /// Starts the planned faults that are due.
    pub(super) fn apply_due_faults(&mut self, elapsed: Duration) {
        for planned in self.queue.start_due_faults(elapsed) {
            self.apply_fault(planned);
        }
    }

    /// Starts an aimed fault if its moment has come, or sets the alarm for that moment.
    pub(super) fn apply_aimed_fault(&mut self, elapsed: Duration) {
        self.aimer.handle_lag(self.queue.lag(elapsed));
        self.alarm = self.aimer.heals_at();
        let first_instance = self.log.clients.len();
        let action = |instance: usize, fault| FaultAction::Client {
            client: first_instance + instance,
            fault,
        };
        let is_free = |instance, fault| self.queue.is_free(&action(instance, fault));
        match self.aimer.poll_fault(&self.log, clock::now(), is_free) {
            AimStep::Wait => {}
            AimStep::WaitUntil(moment) => self.alarm = Some(moment),
            AimStep::Apply {
                fault,
                instance,
                lock,
            } => {
                let planned = PlannedFault {
                    at: elapsed,
                    // The aimer usually heals the fault earlier.
                    until: Some(self.aimer.deadline(&fault)),
                    action: action(instance, fault.fault),
                    name: fault.name,
                    origin: fault.origin,
                    aimed_at: Some(lock),
                };
                self.queue
                    .handle_aimed_fault_started(planned.action.clone());
                self.apply_fault(planned);
            }
        }
    }

    /// Makes the healing of the aimed fault due, if the fault has done its work.
    pub(super) fn end_aimed_fault(&mut self) {
        let done = self.aimer.poll_healing(&self.log, clock::now());
        for (fault_index, until) in &mut self.healings {
            if Some(*fault_index) == done {
                *until = Duration::ZERO;
            }
        }
    }

    /// Starts to apply one fault.
    fn apply_fault(&mut self, planned: PlannedFault) {
        let at = clock::now();
        let applied = move |planned, result| TaskResult::Applied {
            planned,
            at,
            result,
        };
        let Some((client, fault)) = self.signal_to_own_client(&planned.action) else {
            let task = self.carry_out(planned.action.clone(), Phase::Apply);
            self.tasks
                .spawn(async move { applied(planned, task.await) });
            return;
        };
        let Some(processes) = &self.processes else {
            return;
        };
        let result = processes
            .apply_fault(client, fault)
            .map_err(|error| FaultError::Injection(error.to_string()));
        if fault == redlock_testing::ClientFault::Kill {
            self.log
                .handle_kill(client, processes.process_number(client), at);
            self.killed.push(client);
        }
        self.handle_task_result(applied(planned, result));
    }

    /// Starts to heal the faults whose end is due.
    pub(super) fn heal_due_faults(&mut self, elapsed: Duration) {
        let mut due = self.queue.start_due_healings(elapsed);
        let others = self.healings.extract_if(.., |(_, until)| *until <= elapsed);
        due.extend(others.map(|(fault_index, _)| fault_index));
        self.heal_faults(due);
    }

    /// Starts to heal all active faults.
    pub(super) fn heal_all_faults(&mut self) {
        let mut all = self.queue.start_all_healings();
        all.extend(self.healings.drain(..).map(|(fault_index, _)| fault_index));
        self.heal_faults(all);
    }

    /// Advances the alarm to the plan's next step. Waiting for a tick would delay all later steps.
    pub(super) fn set_alarm_for_plan(&mut self, elapsed: Duration) {
        let next = self.queue.next_due_time(elapsed);
        let next = next.map(|at| self.log.began_at + clock::nanos(at));
        self.alarm = self.alarm.into_iter().chain(next).min();
    }

    fn heal_faults(&mut self, fault_indexes: Vec<usize>) {
        for fault_index in fault_indexes {
            let at = clock::now();
            let healed = move |result| TaskResult::Healed {
                fault_index,
                at,
                result,
            };
            self.log.faults[fault_index].resumed_at = Some(at);
            let action = self.log.faults[fault_index].action.clone();
            if let FaultAction::Client {
                client,
                fault: ClientFault::Kill,
            } = action
                && let Some(instance) = self.log.instance_of(client)
            {
                self.log
                    .service
                    .locks
                    .handle_restart(instance, clock::now());
            }
            let Some((client, fault)) = self.signal_to_own_client(&action) else {
                let task = self.carry_out(action, Phase::Heal);
                self.tasks.spawn(async move { healed(task.await) });
                continue;
            };
            let Some(processes) = &mut self.processes else {
                continue;
            };
            let result = match fault {
                redlock_testing::ClientFault::Pause => processes
                    .heal_fault(client, fault)
                    .map_err(|error| error.to_string()),
                redlock_testing::ClientFault::Kill if processes.is_alive(client) => {
                    // Retry later: the client cannot restart until its killed process is reaped.
                    // The process is reaped once its output has been read.
                    self.healings.push((fault_index, Duration::ZERO));
                    continue;
                }
                redlock_testing::ClientFault::Kill => processes
                    .start_process(client)
                    .map_err(|error| error.to_string()),
            };
            self.killed.retain(|killed| *killed != client);
            self.handle_task_result(healed(result.map_err(FaultError::Injection)));
        }
    }

    /// Returns the client and the signal, if the action pauses or kills one of the tool's own
    /// clients. That takes no time, so it needs no task.
    fn signal_to_own_client(
        &self,
        action: &FaultAction,
    ) -> Option<(usize, redlock_testing::ClientFault)> {
        let FaultAction::Client { client, fault } = action else {
            return None;
        };
        let is_own = self.log.instance_of(*client).is_none();
        Some((*client, fault.signal().filter(|_| is_own)?))
    }

    /// Returns the task that applies or heals a fault.
    fn carry_out(
        &self,
        action: FaultAction,
        phase: Phase,
    ) -> impl Future<Output = Result<(), FaultError>> + use<> {
        let targets = Arc::clone(&self.run.targets);
        let service = Arc::clone(&self.service);
        let first_instance = self.log.clients.len();
        let victim = action.node().map(|node| {
            let container = targets.temporary_container(node);
            container.unwrap_or_else(|| self.log.node_name(node))
        });
        async move {
            let result = match action {
                FaultAction::Node { node, nemesis } => {
                    change_node(&targets, node, nemesis, phase).await
                }
                FaultAction::Client { client, fault } => {
                    let instance = client.checked_sub(first_instance);
                    let instance = instance.map(|number| &service.instances[number]);
                    change_client(&targets, client, instance, fault, phase).await
                }
                FaultAction::Command { node, command } => {
                    let (text, is_last) = match (phase, &command.undo) {
                        (Phase::Heal, Some(undo)) => (undo, true),
                        (Phase::Apply | Phase::Heal, undo) => (&command.run, undo.is_none()),
                    };
                    let ran = service.run_fault_command(text, victim).await;
                    ran.map_err(FaultError::UserCommand)?;
                    match node {
                        Some(node) if is_last => target_nodes::relocate_node(&targets, node).await,
                        Some(_) | None => Ok(()),
                    }
                }
            };
            result.map_err(FaultError::Injection)
        }
    }
}

async fn change_node(
    targets: &Arc<Targets>,
    node: usize,
    nemesis: Nemesis,
    phase: Phase,
) -> Result<(), String> {
    match phase {
        Phase::Apply => target_nodes::apply_node_fault(targets, node, nemesis).await,
        Phase::Heal => target_nodes::heal_node_fault(targets, node, nemesis).await,
    }
}

/// Applies or heals a fault of an instance, or the cut of one of the tool's own clients.
async fn change_client(
    targets: &Arc<Targets>,
    client: usize,
    instance: Option<&Instance>,
    fault: ClientFault,
    phase: Phase,
) -> Result<(), String> {
    if let (Some(instance), Some(signal)) = (instance, fault.signal()) {
        return match phase {
            Phase::Apply => instance.apply(signal).await,
            Phase::Heal => instance.heal(signal).await,
        };
    }
    if let Some(container) = instance.and_then(Instance::container) {
        return match phase {
            Phase::Apply => run_docker(container, ClientContainer::disconnect).await,
            Phase::Heal => run_docker(container, ClientContainer::reconnect).await,
        };
    }
    let cut = Nemesis::Link {
        from: Clients::One(client),
        link: Link::Cut,
    };
    for node in 0..targets.node_count() {
        change_node(targets, node, cut.clone(), phase).await?;
    }
    Ok(())
}
