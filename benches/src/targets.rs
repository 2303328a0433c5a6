//! The performance targets ("bars" in the report): measured ratios, each with a bound that it has
//! to meet.

use std::collections::BTreeSet;
use std::time::Duration;

use redlock_bench::Bound::{self, AtLeast, AtMost};
use redlock_bench::sides::Side;
use serde_json::{Value, json};

use crate::plan::{BASELINE, Cell, Condition, Fault, FaultKind, FaultPhase, Record, Runtime};
use crate::report::{CPU, Figure, P50, P99, RATE, median_ratio, of_section};

pub(crate) struct Target {
    name: String,
    /// The measured ratio, or `None` if its section was not measured.
    ratio: Option<f64>,
    bound: Bound,
}

impl Target {
    pub(crate) fn is_met(&self) -> bool {
        self.ratio.is_some_and(|ratio| self.bound.is_met(ratio))
    }

    pub(crate) fn cells(&self) -> Vec<String> {
        let verdict = match self.ratio {
            None => "not measured",
            Some(_) if self.is_met() => "met",
            Some(_) => "MISSED",
        };
        let ratio = self.ratio.map_or("-".into(), |ratio| format!("{ratio:.2}"));
        vec![
            self.name.clone(),
            ratio,
            self.bound.to_string(),
            verdict.into(),
        ]
    }

    pub(crate) fn json(&self) -> Value {
        let at_most = if let AtMost(bound) = self.bound {
            Some(bound)
        } else {
            None
        };
        let at_least = if let AtLeast(bound) = self.bound {
            Some(bound)
        } else {
            None
        };
        json!({
            "name": self.name, "ratio": self.ratio, "at_most": at_most, "at_least": at_least, "met": self.is_met(),
        })
    }
}

pub(crate) fn evaluate_targets(records: &[Record]) -> Vec<Target> {
    let ratio = |section, figure: Figure, cell, other| {
        median_ratio(&of_section(records, section), figure, cell, other)
    };
    let mut bars = Vec::new();
    let mut add = |name: String, ratio, bound| bars.push(Target { name, ratio, bound });

    for runtime in [Runtime::MultiThread, Runtime::CurrentThread] {
        let at = |tasks, side| Cell {
            condition: Condition {
                runtime,
                tasks,
                ..BASELINE
            },
            side,
        };
        for (side, latency, rate) in [(Side::Ours, 1.10, 1.0), (Side::NoFencing, 1.03, 1.2)] {
            for (what, tasks, figure, bound) in [
                ("one task, p50", 1, P50, AtMost(latency)),
                ("64 tasks, cycles/s", 64, RATE, AtLeast(rate)),
                ("64 tasks, CPU", 64, CPU, AtMost(1.0)),
            ] {
                let to_floor = ratio("tasks", figure, at(tasks, side), at(tasks, Side::Floor));
                add(
                    format!("{what}: {side} / floor, {runtime}"),
                    to_floor,
                    bound,
                );
            }
        }
        let growth = ratio("tasks", RATE, at(4096, Side::Ours), at(64, Side::Ours));
        add(
            format!("cycles/s: 4096 tasks / 64 tasks, {runtime}"),
            growth,
            AtLeast(0.8),
        );
    }
    for side in [Side::TwoResources, Side::Reader, Side::Permit] {
        for (what, tasks, figure, bound) in [
            ("one task, p50", 1, P50, AtMost(1.2)),
            ("64 tasks, cycles/s", 64, RATE, AtLeast(0.9)),
        ] {
            let condition = Condition { tasks, ..BASELINE };
            let floor = Cell {
                condition,
                side: Side::Floor,
            };
            let to_floor = ratio("kinds", figure, Cell { condition, side }, floor);
            add(format!("{what}: {side} / floor"), to_floor, bound);
        }
    }
    for peer in [Side::Rslock, Side::Redlock] {
        let of_peer = records.iter().filter(|record| record.cell.side == peer);
        let cells: BTreeSet<(&str, Cell)> = of_peer
            .map(|record| (record.section, record.cell))
            .collect();
        let ratios = cells
            .into_iter()
            .filter_map(|(section, cell)| ratio(section, RATE, cell.with_side(Side::Ours), cell));
        let lowest = ratios.min_by(f64::total_cmp);
        add(
            format!("cycles/s: ours / {peer}, the lowest of all rows"),
            lowest,
            AtLeast(1.0),
        );
    }

    let one = Cell {
        condition: Condition {
            tasks: 1,
            ..BASELINE
        },
        side: Side::Ours,
    };
    let mut hung = one;
    hung.condition.fault = Fault {
        nodes: 2,
        kind: FaultKind::Hung,
        phase: FaultPhase::Steady,
    };
    for (what, figure, bound) in [("p50", P50, AtMost(1.1)), ("p99", P99, AtMost(1.5))] {
        let to_healthy = ratio("faults", figure, hung, one);
        add(
            format!("two nodes hung, {what}: ours / healthy"),
            to_healthy,
            bound,
        );
    }
    let five = Cell {
        condition: BASELINE,
        ..one
    };
    let mut nine = five;
    nine.condition.nodes = 9;
    add(
        "64 tasks, CPU: nine nodes / five".into(),
        ratio("nodes", CPU, nine, five),
        AtMost(2.0),
    );
    let mut far = one;
    far.condition.round_trip = Duration::from_millis(20);
    let to_floor = ratio("links", P50, far, far.with_side(Side::Floor));
    add(
        "links of 20 ms, p50: ours / floor".into(),
        to_floor,
        AtMost(1.05),
    );
    let ours = records.iter().filter(|record| record.cell.side.is_ours());
    let failed: usize = ours.map(|record| record.sample.failed).sum();
    add(
        "cycles of ours that failed".into(),
        Some(failed as f64),
        AtMost(0.0),
    );
    bars
}
