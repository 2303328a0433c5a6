//! The performance targets: measured ratios, each with a bound that it has to meet.

use std::collections::BTreeSet;
use std::time::Duration;

use redlock_bench::Bound::{self, AtLeast, AtMost};
use redlock_bench::sides::{Call, REPLAYS, Side};
use serde_json::{Value, json};

use crate::plan::{
    Cell, Condition, DEFAULT, Fault, FaultKind, FaultPhase, ONE_NODE, ONE_TASK, Record, Runtime,
};
use crate::report::{CPU, Figure, P50, P99, RATE, median_ratio, of_section};

/// The bound for a single task's latency. A single task shares no command with another task, so it
/// can at best match the replay. The margin is for noise.
const REPLAY_LATENCY: Bound = AtMost(1.1);

pub(crate) struct Target {
    /// The side and condition that are measured.
    case: String,
    /// The figure, and what it is divided by.
    ratio_name: String,
    /// The measured ratio, or `None` if its section was not measured.
    ratio: Option<f64>,
    bound: Bound,
}

impl Target {
    pub(crate) const HEAD: [&str; 5] = ["case", "figure", "measured", "target", "result"];

    pub(crate) fn is_measured(&self) -> bool {
        self.ratio.is_some()
    }

    pub(crate) fn is_met(&self) -> bool {
        self.ratio.is_some_and(|ratio| self.bound.is_met(ratio))
    }

    pub(crate) fn cells(&self) -> Vec<String> {
        let result = match self.ratio {
            None => "not measured",
            Some(_) if self.is_met() => "met",
            Some(_) => "**missed**",
        };
        vec![
            self.case.clone(),
            self.ratio_name.clone(),
            self.ratio.map_or("-".into(), |ratio| format!("{ratio:.2}")),
            self.bound.to_string(),
            result.into(),
        ]
    }

    pub(crate) fn json(&self) -> Value {
        json!({
            "case": self.case,
            "figure": self.ratio_name,
            "measured": self.ratio,
            "target": self.bound.to_string(),
            "met": self.is_met(),
        })
    }
}

pub(crate) fn evaluate_targets(records: &[Record]) -> Vec<Target> {
    let mut evaluation = Evaluation {
        records,
        targets: Vec::new(),
    };
    evaluation.tasks(Runtime::MultiThread);
    evaluation.tasks(Runtime::CurrentThread);
    evaluation.lock_types();
    evaluation.nodes();
    evaluation.links();
    evaluation.faults();
    evaluation.refusals();
    evaluation.other_crates();
    evaluation.failures();
    evaluation.targets
}

/// A figure that targets bound, with its name.
#[derive(Clone, Copy)]
struct Metric(&'static str, Figure);

const LATENCY: Metric = Metric("median latency", P50);
const TAIL_LATENCY: Metric = Metric("p99 latency", P99);
const THROUGHPUT: Metric = Metric("throughput", RATE);
const CLIENT_CPU: Metric = Metric("client CPU", CPU);

/// Two cells of one section that a target compares, with their descriptions.
struct Comparison {
    section: &'static str,
    case: String,
    cell: Cell,
    reference_name: String,
    reference: Cell,
}

impl Comparison {
    fn with_baseline(section: &'static str, case: &str, condition: Condition, side: Side) -> Self {
        let cell = Cell { condition, side };
        Self {
            section,
            case: case.to_owned(),
            cell,
            reference_name: Side::Baseline.to_string(),
            reference: cell.with_side(Side::Baseline),
        }
    }

    /// Compares with the replay of the same commands, instead of the baseline.
    fn against_replay(mut self) -> Self {
        let found = REPLAYS.iter().find(|(side, _)| *side == self.cell.side);
        let (_, replay) = found.expect("the side has a replay");
        self.reference_name = Side::Replay.to_string();
        self.reference = self.cell.with_side(*replay);
        self
    }

    /// Compares with the same side under another condition, instead of the baseline.
    fn against_condition(mut self, name: &str, condition: Condition) -> Self {
        self.reference_name = name.to_owned();
        self.reference = Cell {
            condition,
            ..self.cell
        };
        self
    }
}

struct Evaluation<'a> {
    records: &'a [Record],
    targets: Vec<Target>,
}

impl Evaluation<'_> {
    fn tasks(&mut self, runtime: Runtime) {
        let condition = |tasks| Condition {
            runtime,
            tasks,
            ..DEFAULT
        };
        let mutex = match runtime {
            Runtime::MultiThread => 1.15,
            Runtime::CurrentThread => 1.0,
        };
        for (side, label, throughput) in [
            (Side::Ours, "", mutex),
            (Side::NoFencing, ", without fencing", 1.2),
        ] {
            let case = format!("{runtime}, 1 task{label}");
            let one =
                Comparison::with_baseline("replay", &case, condition(1), side).against_replay();
            self.add(&one, LATENCY, REPLAY_LATENCY);
            let case = format!("{runtime}, 64 tasks{label}");
            let many = Comparison::with_baseline("tasks", &case, condition(64), side);
            self.add(&many, THROUGHPUT, AtLeast(throughput));
            self.add(&many, CLIENT_CPU, AtMost(1.0));
        }
        // Not compared with 64 tasks, because the baseline too is slower with thousands of tasks.
        let case = format!("{runtime}, 4,096 tasks");
        let most = Comparison::with_baseline("tasks", &case, condition(4096), Side::Ours);
        self.add(&most, THROUGHPUT, AtLeast(1.0));
    }

    /// These locks need scripts that do more on the nodes than the baseline's commands. The bound
    /// for 64 tasks is met only if concurrent locks share the calls of these scripts.
    fn lock_types(&mut self) {
        for (side, throughput) in [
            (Side::TwoResources, 0.75),
            (Side::Reader, 0.88),
            (Side::Permit, 0.8),
        ] {
            let case = format!("{side}, 1 task");
            let one = Comparison::with_baseline("kinds", &case, ONE_TASK, side).against_replay();
            self.add(&one, LATENCY, REPLAY_LATENCY);
            let case = format!("{side}, 64 tasks");
            let many = Comparison::with_baseline("kinds", &case, DEFAULT, side);
            self.add(&many, THROUGHPUT, AtLeast(throughput));
        }
    }

    fn nodes(&mut self) {
        let condition = |nodes| Condition { nodes, ..DEFAULT };
        let one = Comparison::with_baseline("replay", "1 node, 64 tasks", ONE_NODE, Side::Ours)
            .against_replay();
        self.add(&one, CLIENT_CPU, AtMost(0.8));
        let nine =
            Comparison::with_baseline("nodes", "9 nodes, 64 tasks", condition(9), Side::Ours)
                .against_condition("5 nodes", DEFAULT);
        self.add(&nine, CLIENT_CPU, AtMost(2.0));
    }

    fn links(&mut self) {
        let condition = Condition {
            round_trip: Duration::from_millis(20),
            ..ONE_TASK
        };
        let case = "round trip of 20 ms, 1 task";
        let far = Comparison::with_baseline("links", case, condition, Side::Ours);
        self.add(&far, LATENCY, AtMost(1.05));
    }

    fn faults(&mut self) {
        let fault = Fault {
            nodes: 2,
            kind: FaultKind::Hung,
            phase: FaultPhase::Steady,
        };
        let condition = Condition { fault, ..ONE_TASK };
        let hung =
            Comparison::with_baseline("faults", "2 hung nodes, 1 task", condition, Side::Ours)
                .against_condition("no failed node", ONE_TASK);
        self.add(&hung, LATENCY, AtMost(1.1));
        self.add(&hung, TAIL_LATENCY, AtMost(1.5));
    }

    /// The baseline only learns that the key exists. A try also reads who holds the lock.
    fn refusals(&mut self) {
        let condition = Condition {
            call: Call::RefusedTry,
            ..DEFAULT
        };
        let case = "refused tries, 64 tasks";
        let many = Comparison::with_baseline("refusals", case, condition, Side::Ours);
        self.add(&many, THROUGHPUT, AtLeast(0.55));
    }

    /// Compares cycles, and leaves out the slow links. There every client takes two round trips, so the ratio is 1 and
    /// noise would decide.
    fn other_crates(&mut self) {
        for peer in [Side::Rslock, Side::Redlock] {
            let cells: BTreeSet<(&str, Cell)> = self
                .records
                .iter()
                .filter(|record| record.cell.side == peer && record.section != "links")
                .filter(|record| record.cell.condition.call == Call::Cycle)
                .map(|record| (record.section, record.cell))
                .collect();
            let ratios = cells.into_iter().filter_map(|(section, cell)| {
                let records = of_section(self.records, section);
                median_ratio(&records, RATE, cell.with_side(Side::Ours), cell)
            });
            self.targets.push(Target {
                case: "the worst case on loopback".into(),
                ratio_name: format!("throughput / {peer}"),
                ratio: ratios.min_by(f64::total_cmp),
                bound: AtLeast(1.0),
            });
        }
    }

    fn failures(&mut self) {
        let is_other_crate =
            |record: &Record| matches!(record.cell.side, Side::Rslock | Side::Redlock);
        let records = self.records.iter().filter(|record| !is_other_crate(record));
        let failed: usize = records.map(|record| record.sample.failed).sum();
        self.targets.push(Target {
            case: "all cases".into(),
            ratio_name: "failed cycles".into(),
            ratio: Some(failed as f64),
            bound: AtMost(0.0),
        });
    }

    fn add(&mut self, comparison: &Comparison, Metric(name, figure): Metric, bound: Bound) {
        let records = of_section(self.records, comparison.section);
        self.targets.push(Target {
            case: comparison.case.clone(),
            ratio_name: format!("{name} / {}", comparison.reference_name),
            ratio: median_ratio(&records, figure, comparison.cell, comparison.reference),
            bound,
        });
    }
}
