//! The benchmark plan: what is measured, and in which order.
//!
//! A *section* compares several *sides* (lock implementations) under several conditions. Each
//! *round* of a section runs one or a few batches for each condition and side. The order is random,
//! but the sides of one condition run back to back. Machine noise therefore affects all sides
//! alike, and each round yields ratios between neighbouring batches. The reported figures are
//! medians over the batches.

use std::fmt;
use std::time::{Duration, Instant};

use redlock_bench::Error;
use redlock_bench::sides::{Call, Side};
use redlock_quorum::testing::support::Random;

use crate::batch::Sample;
use crate::testbed::{Runtimes, Testbed};

/// The duration of one batch. Batches are short so that neighbouring batches see the same noise.
const BATCH: Duration = Duration::from_millis(100);
/// The duration of a single task's batch on loopback, which is still enough for many cycles.
const ONE_TASK_BATCH: Duration = Duration::from_millis(25);
/// The number of batches per round under the conditions that have the tightest targets. Their
/// medians need more pairs.
const REPEATS: usize = 4;
/// The minimum duration of a batch over a slow link, in round trips.
const ROUND_TRIPS_MIN: u32 = 12;
/// The minimum duration of a batch for each of its tasks, so that every task completes several
/// cycles. With only one or two, a batch would measure how fast the tasks start.
const BATCH_PER_TASK: Duration = Duration::from_micros(250);
/// The pause between batches, in which late replies to the previous batch arrive.
const BATCH_PAUSE: Duration = Duration::from_millis(3);
/// A batch counts as slow if it takes more than this multiple of its planned duration. For example,
/// rslock takes a second per cycle while a node hangs.
const SLOW: u32 = 8;
/// The number of slow batches after which a cell is skipped in further rounds.
const SLOW_BATCHES: usize = 3;
/// The number of batches measured right after a fault starts. Together they take less time than
/// this library needs to stop sending to a hung node.
const ONSET_BATCHES: usize = 8;
/// The time within which this library must stop sending to hung nodes.
const GIVE_UP_LIMIT: Duration = Duration::from_secs(10);
/// The time after the last batch within which all releases have completed, far shorter than any
/// TTL.
const SETTLED_WITHIN: Duration = Duration::from_millis(300);
/// The maximum number of tasks for the `redlock` crate, which needs a thread and ten connections
/// per task.
const REDLOCK_TASKS_MAX: usize = 64;

/// The parameters under which sides are compared. Results are sorted by these fields, in this
/// order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Condition {
    pub(crate) runtime: Runtime,
    pub(crate) nodes: usize,
    /// The round-trip time of the simulated links, or zero for direct loopback connections.
    pub(crate) round_trip: Duration,
    pub(crate) fault: Fault,
    /// Whether the nodes sync each write to disk.
    pub(crate) is_durable: bool,
    pub(crate) call: Call,
    pub(crate) tasks: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Runtime {
    MultiThread,
    CurrentThread,
}

/// The fault of a condition. It affects the last nodes in the list.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Fault {
    /// The number of faulty nodes.
    pub(crate) nodes: usize,
    pub(crate) kind: FaultKind,
    pub(crate) phase: FaultPhase,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum FaultKind {
    /// The node is killed, so connections are refused.
    Dead,
    /// The node is stopped by a signal, so connections stay open but get no replies.
    Hung,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum FaultPhase {
    /// The steady state, after the clients have detected the fault.
    Steady,
    /// The first moments, before the clients have detected the fault.
    Onset,
}

/// The default condition, from which the other conditions are derived.
pub(crate) const DEFAULT: Condition = Condition {
    runtime: Runtime::MultiThread,
    nodes: 5,
    round_trip: Duration::ZERO,
    fault: Fault {
        nodes: 0,
        kind: FaultKind::Dead,
        phase: FaultPhase::Steady,
    },
    is_durable: false,
    call: Call::Cycle,
    tasks: 64,
};

pub(crate) const ONE_TASK: Condition = Condition {
    tasks: 1,
    ..DEFAULT
};

pub(crate) const ONE_NODE: Condition = Condition {
    nodes: 1,
    ..DEFAULT
};

/// A combination of one side and one condition, which becomes one row of the results.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Cell {
    pub(crate) condition: Condition,
    pub(crate) side: Side,
}

impl Cell {
    /// Returns the cell for another side under the same condition.
    pub(crate) fn with_side(self, side: Side) -> Self {
        Self { side, ..self }
    }
}

/// The result of one batch, with the section and cell that it belongs to.
pub(crate) struct Record {
    pub(crate) section: &'static str,
    /// The batch's number. A ratio pairs the batches of two cells that have the same number.
    pub(crate) number: usize,
    pub(crate) cell: Cell,
    pub(crate) sample: Sample,
}

pub(crate) struct Section {
    pub(crate) name: &'static str,
    pub(crate) title: &'static str,
    conditions: Vec<Condition>,
    sides: &'static [Side],
}

pub(crate) fn sections() -> Vec<Section> {
    use Side::{
        Bare, Baseline, NoClockGuard, NoFencing, NoKeepAlive, NoRestartGuard, Ours, Permit, Reader,
        Redlock, Replay, ReplayNoFencing, ReplayPermit, ReplayReader, ReplayTwoResources, Rslock,
        TwoResources,
    };
    let mut tasks = Vec::new();
    for runtime in [Runtime::MultiThread, Runtime::CurrentThread] {
        tasks.extend([1, 8, 64, 512, 4096].map(|tasks| Condition {
            runtime,
            tasks,
            ..DEFAULT
        }));
    }
    let nodes = [1, 3, 5, 7, 9].map(|nodes| Condition { nodes, ..DEFAULT });
    let links = [1, 20].map(|ms| Condition {
        round_trip: Duration::from_millis(ms),
        ..DEFAULT
    });
    let mut faults = vec![DEFAULT];
    for nodes in [1, 2] {
        faults.extend([FaultKind::Hung, FaultKind::Dead].map(|kind| Condition {
            fault: Fault {
                nodes,
                kind,
                phase: FaultPhase::Steady,
            },
            ..DEFAULT
        }));
    }
    let refusals = [false, true].map(|is_durable| Condition {
        is_durable,
        call: Call::RefusedTry,
        ..DEFAULT
    });
    let current_thread = Condition {
        runtime: Runtime::CurrentThread,
        ..ONE_TASK
    };
    let few_and_many = |conditions: &[Condition]| {
        let each = conditions.iter();
        each.flat_map(|condition| {
            [1, 64].map(|tasks| Condition {
                tasks,
                ..*condition
            })
        })
        .collect()
    };
    vec![
        Section {
            name: "tasks",
            title: "Number of tasks",
            conditions: tasks,
            sides: &[Ours, NoFencing, Baseline, Rslock, Redlock],
        },
        Section {
            name: "replay",
            title: "Cost of the commands",
            conditions: vec![ONE_TASK, current_thread, ONE_NODE],
            sides: &[Ours, NoFencing, Baseline, Replay, ReplayNoFencing],
        },
        Section {
            name: "nodes",
            title: "Number of nodes",
            conditions: few_and_many(&nodes),
            sides: &[Ours, Baseline],
        },
        Section {
            name: "links",
            title: "Network latency",
            conditions: few_and_many(&links),
            sides: &[Ours, Baseline, Rslock],
        },
        Section {
            name: "faults",
            title: "Failed nodes",
            conditions: few_and_many(&faults),
            sides: &[Ours, Baseline, Rslock],
        },
        Section {
            name: "guards",
            title: "Safety features switched off",
            conditions: few_and_many(&[DEFAULT]),
            sides: &[
                Ours,
                NoFencing,
                NoRestartGuard,
                NoClockGuard,
                NoKeepAlive,
                Bare,
                Baseline,
            ],
        },
        Section {
            name: "kinds",
            title: "Lock types",
            conditions: few_and_many(&[DEFAULT]),
            sides: &[
                Ours,
                TwoResources,
                Reader,
                Permit,
                Baseline,
                ReplayTwoResources,
                ReplayReader,
                ReplayPermit,
            ],
        },
        Section {
            name: "refusals",
            title: "Refused tries",
            conditions: few_and_many(&refusals),
            sides: &[Ours, Baseline, Rslock],
        },
    ]
}

impl Section {
    /// Measures rounds until `length` has elapsed, and at least one round. Calls `progress` before
    /// each round.
    pub(crate) async fn measure(
        &self,
        runtimes: &Runtimes,
        length: Duration,
        random: &mut Random,
        progress: impl Fn(usize, Duration),
    ) -> Result<Vec<Record>, Error> {
        let mut plan = Plan {
            section: self,
            testbeds: Vec::new(),
            records: Vec::new(),
        };
        plan.start(runtimes).await?;
        let end = Instant::now() + length;
        for testbed in 0..plan.testbeds.len() {
            plan.measure_fault_onset(testbed, random).await?;
        }
        let mut round = 0;
        while Instant::now() < end || round == 0 {
            round += 1;
            progress(round, end.saturating_duration_since(Instant::now()));
            for condition in random.shuffled(self.conditions.clone()) {
                plan.measure_condition(round, condition, random).await?;
            }
        }
        tokio::time::sleep(SETTLED_WITHIN).await;
        for testbed in &plan.testbeds {
            if testbed.condition.fault.nodes == 0 && testbed.condition.call == Call::Cycle {
                testbed.check_empty()?;
            }
        }
        Ok(plan.records)
    }

    /// Returns the planned duration of one round.
    pub(crate) fn round_duration(&self) -> Duration {
        let of_condition = |condition: &Condition| {
            let batches = self.sides_of(condition).len() * self.batches_per_round(condition);
            condition.batch_duration().mul_f64(batches as f64)
        };
        self.conditions.iter().map(of_condition).sum()
    }

    fn batches_per_round(&self, condition: &Condition) -> usize {
        let has_tight_target = match self.name {
            "tasks" | "replay" | "kinds" => {
                condition.tasks == 1 || condition.tasks == DEFAULT.tasks
            }
            _ => condition.is_one_local_task(),
        };
        if has_tight_target { REPEATS } else { 1 }
    }

    fn sides_of(&self, condition: &Condition) -> Vec<Side> {
        let mut sides = self.sides.to_vec();
        sides.retain(|side| *side != Side::Redlock || condition.tasks <= REDLOCK_TASKS_MAX);
        sides
    }
}

/// The state of a section's measurement: its testbeds and the results so far.
struct Plan<'a> {
    section: &'a Section,
    testbeds: Vec<Testbed>,
    records: Vec<Record>,
}

impl Plan<'_> {
    /// Starts all nodes that the section needs, and warms up each side, because rslock connects
    /// only on its first lock.
    async fn start(&mut self, runtimes: &Runtimes) -> Result<(), Error> {
        let section = self.section;
        for condition in &section.conditions {
            if self.testbed(condition).is_none() {
                self.testbeds
                    .push(Testbed::start(condition.testbed_key(), runtimes)?);
            }
            let testbed = self.testbed(condition).ok_or("no nodes for a condition")?;
            for side in section.sides_of(condition) {
                let condition = Condition {
                    tasks: 1,
                    ..*condition
                };
                testbed.run(Cell { condition, side }, BATCH / 10).await?;
            }
        }
        Ok(())
    }

    fn testbed(&mut self, condition: &Condition) -> Option<&mut Testbed> {
        let nodes = condition.testbed_key();
        self.testbeds
            .iter_mut()
            .find(|testbed| testbed.condition == nodes)
    }

    /// Injects a testbed's fault and measures its first moments, while this library still sends to
    /// the faulty nodes. Then waits until the library has stopped sending to them.
    async fn measure_fault_onset(
        &mut self,
        testbed: usize,
        random: &mut Random,
    ) -> Result<(), Error> {
        let mut fault = self.testbeds[testbed].condition.fault;
        if fault.nodes == 0 {
            return Ok(());
        }
        fault.phase = FaultPhase::Onset;
        let broken = Condition { fault, ..ONE_TASK };
        let side = Side::Ours;
        self.testbeds[testbed].break_nodes()?;
        for number in 0..ONSET_BATCHES {
            for condition in random.shuffled(vec![ONE_TASK, broken]) {
                self.record(number, Cell { condition, side }, BATCH / 2)
                    .await?;
            }
        }
        let limit = Instant::now() + GIVE_UP_LIMIT;
        while !self.testbeds[testbed].has_detected_fault() {
            if Instant::now() > limit {
                return Err("this library did not notice the broken nodes".into());
            }
            let cell = Cell {
                condition: broken,
                side,
            };
            self.testbeds[testbed].run(cell, BATCH).await?;
        }
        Ok(())
    }

    /// Measures all sides under one condition, for one round.
    async fn measure_condition(
        &mut self,
        round: usize,
        condition: Condition,
        random: &mut Random,
    ) -> Result<(), Error> {
        let batches = self.section.batches_per_round(&condition);
        let length = condition.batch_duration();
        let first = ONSET_BATCHES + round * REPEATS;
        for number in first..first + batches {
            for side in random.shuffled(self.section.sides_of(&condition)) {
                let cell = Cell { condition, side };
                if !self.is_too_slow(cell) {
                    self.record(number, cell, length).await?;
                }
            }
        }
        Ok(())
    }

    async fn record(&mut self, number: usize, cell: Cell, length: Duration) -> Result<(), Error> {
        tokio::time::sleep(BATCH_PAUSE).await;
        let testbed = self
            .testbed(&cell.condition)
            .ok_or("no nodes for a condition")?;
        let sample = testbed.run(cell, length).await?;
        self.records.push(Record {
            section: self.section.name,
            number,
            cell,
            sample,
        });
        Ok(())
    }

    fn is_too_slow(&self, cell: Cell) -> bool {
        let limit = cell.condition.batch_duration() * SLOW;
        let is_slow = |record: &&Record| record.cell == cell && record.sample.took > limit;
        self.records.iter().filter(is_slow).count() >= SLOW_BATCHES
    }
}

impl Condition {
    /// Returns this condition with the client-side parameters reset. Conditions with the same
    /// result share a testbed.
    fn testbed_key(&self) -> Self {
        let mut fault = self.fault;
        fault.phase = FaultPhase::Steady;
        Self {
            runtime: DEFAULT.runtime,
            tasks: DEFAULT.tasks,
            fault,
            ..*self
        }
    }

    fn is_one_local_task(&self) -> bool {
        self.tasks == 1 && self.round_trip.is_zero()
    }

    /// Returns the duration of one batch under this condition.
    fn batch_duration(&self) -> Duration {
        if self.is_one_local_task() {
            return ONE_TASK_BATCH;
        }
        let for_links = self.round_trip * ROUND_TRIPS_MIN;
        let for_tasks = BATCH_PER_TASK.mul_f64(self.tasks as f64);
        BATCH.max(for_links).max(for_tasks)
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.nodes == 0 {
            return f.write_str("none");
        }
        let kind = match self.kind {
            FaultKind::Dead => "killed",
            FaultKind::Hung => "hung",
        };
        let since = match self.phase {
            FaultPhase::Steady => "",
            FaultPhase::Onset => ", not yet detected",
        };
        write!(f, "{} {kind}{since}", self.nodes)
    }
}

impl fmt::Display for Runtime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::MultiThread => "multi-thread",
            Self::CurrentThread => "current-thread",
        })
    }
}
