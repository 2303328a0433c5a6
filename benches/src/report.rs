//! The results: aggregates the records of batches into one row for each condition and side.

use std::collections::BTreeSet;

use redlock_bench::sides::Side;
use serde_json::{Value, json};

use crate::batch::Sample;
use crate::plan::{Cell, Record};

/// One row of results: the medians over all batches of one condition and side.
pub(crate) struct Row {
    pub(crate) cell: Cell,
    batches: usize,
    cycles: usize,
    pub(crate) failed: usize,
    /// The median latency of a cycle, in seconds.
    pub(crate) p50: Measured,
    /// The 99th percentile of that latency.
    pub(crate) p99: Measured,
    /// The throughput, in cycles per second.
    pub(crate) rate: Measured,
    /// The client's CPU time per cycle, in seconds. `None` with slow links, because their proxies
    /// run in this process and distort the figure.
    pub(crate) cpu: Option<Measured>,
    /// One node's CPU time per cycle, in seconds. `None` with slow links or faulty nodes.
    pub(crate) node_cpu: Option<Measured>,
    /// The size of the batches that a node gets. `None` in the same cases.
    pub(crate) calls_per_write: Option<Measured>,
}

/// One figure of a row.
#[derive(Clone, Copy)]
pub(crate) struct Measured {
    pub(crate) value: f64,
    /// The ratio to the baseline under the same condition, if that was measured.
    pub(crate) to_baseline: Option<f64>,
}

pub(crate) type Figure = fn(&Sample) -> f64;

pub(crate) const P50: Figure = |sample| sample.p50.as_secs_f64();
pub(crate) const P99: Figure = |sample| sample.p99.as_secs_f64();
pub(crate) const RATE: Figure = |sample| sample.cycles_per_second;
pub(crate) const CPU: Figure = |sample| sample.cpu.as_secs_f64();
const CALLS_PER_WRITE: Figure = |sample| sample.calls_per_write;
const NODE_CPU: Figure = |sample| sample.node_cpu.as_secs_f64();

pub(crate) fn of_section<'a>(records: &'a [Record], section: &str) -> Vec<&'a Record> {
    records
        .iter()
        .filter(|record| record.section == section)
        .collect()
}

/// Aggregates the records of one section into rows. The result is empty if the section was not
/// measured.
pub(crate) fn rows(records: &[&Record]) -> Vec<Row> {
    let cells: BTreeSet<Cell> = records.iter().map(|record| record.cell).collect();
    cells
        .into_iter()
        .filter_map(|cell| row(records, cell))
        .collect()
}

fn row(records: &[&Record], cell: Cell) -> Option<Row> {
    let mut of_cell = records.to_vec();
    of_cell.retain(|record| record.cell == cell);
    let baseline = cell.with_side(Side::Baseline);
    let measured = |figure: Figure| {
        let values = of_cell.iter().map(|record| figure(&record.sample));
        Some(Measured {
            value: median(values.collect())?,
            to_baseline: median_ratio(records, figure, cell, baseline).filter(|_| cell != baseline),
        })
    };
    let is_healthy = cell.condition.fault.nodes == 0;
    let is_local = cell.condition.round_trip.is_zero();
    Some(Row {
        cell,
        batches: of_cell.len(),
        cycles: of_cell.iter().map(|record| record.sample.cycles).sum(),
        failed: of_cell.iter().map(|record| record.sample.failed).sum(),
        p50: measured(P50)?,
        p99: measured(P99)?,
        rate: measured(RATE)?,
        cpu: measured(CPU).filter(|_| is_local),
        node_cpu: measured(NODE_CPU).filter(|_| is_local && is_healthy),
        calls_per_write: measured(CALLS_PER_WRITE).filter(|_| is_local && is_healthy),
    })
}

/// Returns the median ratio of `figure` between two cells of one section, pairing their batches
/// by number.
pub(crate) fn median_ratio(
    records: &[&Record],
    figure: Figure,
    cell: Cell,
    other: Cell,
) -> Option<f64> {
    let mut ratios = Vec::new();
    for record in records.iter().filter(|record| record.cell == cell) {
        let mut others = records.iter().filter(|record| record.cell == other);
        if let Some(other) = others.find(|other| other.number == record.number) {
            ratios.push(figure(&record.sample) / figure(&other.sample));
        }
    }
    median(ratios)
}

fn median(mut values: Vec<f64>) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied()
}

impl Row {
    pub(crate) fn json(&self) -> Value {
        let condition = &self.cell.condition;
        json!({
            "runtime": condition.runtime.to_string(),
            "nodes": condition.nodes,
            "round_trip_seconds": condition.round_trip.as_secs_f64(),
            "fault": condition.fault.to_string(),
            "durable": condition.is_durable,
            "tasks": condition.tasks,
            "side": self.cell.side.to_string(),
            "batches": self.batches,
            "cycles": self.cycles,
            "failed": self.failed,
            "p50_seconds": self.p50.json(),
            "p99_seconds": self.p99.json(),
            "cycles_per_second": self.rate.json(),
            "client_cpu_seconds": self.cpu.map(Measured::json),
            "node_cpu_seconds": self.node_cpu.map(Measured::json),
            "calls_per_write": self.calls_per_write.map(Measured::json),
        })
    }
}

impl Measured {
    fn json(self) -> Value {
        json!({ "value": self.value, "to_baseline": self.to_baseline })
    }
}
