//! The result tables: aggregates batch records into rows, and formats the rows as Markdown and
//! JSON.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use redlock_bench::sides::Side;
use serde_json::{Value, json};

use crate::batch::Sample;
use crate::plan::{Cell, Record};

/// One row of results: the medians over all batches of one condition and side.
pub(crate) struct Row {
    pub(crate) cell: Cell,
    batches: usize,
    cycles: usize,
    failed: usize,
    p50: f64,
    p99: f64,
    pub(crate) rate: f64,
    /// The CPU time per cycle, in seconds. `None` with slow links, because their proxies run in
    /// this process and distort the figure.
    pub(crate) cpu: Option<f64>,
    pub(crate) p50_to_floor: Option<f64>,
    rate_to_floor: Option<f64>,
    cpu_to_floor: Option<f64>,
}

pub(crate) type Figure = fn(&Sample) -> f64;

pub(crate) const P50: Figure = |sample| sample.p50.as_secs_f64();
pub(crate) const P99: Figure = |sample| sample.p99.as_secs_f64();
pub(crate) const RATE: Figure = |sample| sample.cycles_per_second;
pub(crate) const CPU: Figure = |sample| sample.cpu.as_secs_f64();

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
    let over = |figure: Figure| {
        median(
            of_cell
                .iter()
                .map(|record| figure(&record.sample))
                .collect(),
        )
    };
    let floor = cell.with_side(Side::Floor);
    let to_floor = |figure| median_ratio(records, figure, cell, floor).filter(|_| cell != floor);
    let is_local = cell.condition.round_trip.is_zero();
    Some(Row {
        cell,
        batches: of_cell.len(),
        cycles: of_cell.iter().map(|record| record.sample.cycles).sum(),
        failed: of_cell.iter().map(|record| record.sample.failed).sum(),
        p50: over(P50)?,
        p99: over(P99)?,
        rate: over(RATE)?,
        cpu: over(CPU).filter(|_| is_local),
        p50_to_floor: to_floor(P50),
        rate_to_floor: to_floor(RATE),
        cpu_to_floor: to_floor(CPU).filter(|_| is_local),
    })
}

/// Returns the median ratio of `figure` between two cells of one section, pairing their batches
/// round by round.
pub(crate) fn median_ratio(
    records: &[&Record],
    figure: Figure,
    cell: Cell,
    other: Cell,
) -> Option<f64> {
    let mut ratios = Vec::new();
    for record in records.iter().filter(|record| record.cell == cell) {
        let mut others = records.iter().filter(|record| record.cell == other);
        if let Some(other) = others.find(|other| other.round == record.round) {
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
    pub(crate) const HEAD: [&str; 14] = [
        "runtime",
        "n",
        "link",
        "nodes",
        "tasks",
        "side",
        "p50",
        "p99",
        "cycles/s",
        "CPU",
        "p50/floor",
        "rate/floor",
        "CPU/floor",
        "failed",
    ];

    pub(crate) fn cells(&self) -> Vec<String> {
        let condition = &self.cell.condition;
        let link = if condition.round_trip.is_zero() {
            "local".to_owned()
        } else {
            format!("{:?}", condition.round_trip)
        };
        vec![
            condition.runtime.to_string(),
            condition.nodes.to_string(),
            link,
            condition.fault.to_string(),
            condition.tasks.to_string(),
            self.cell.side.to_string(),
            duration(self.p50),
            duration(self.p99),
            format!("{:.0}", self.rate),
            self.cpu.map_or("-".into(), duration),
            ratio(self.p50_to_floor),
            ratio(self.rate_to_floor),
            ratio(self.cpu_to_floor),
            self.failed.to_string(),
        ]
    }

    pub(crate) fn json(&self) -> Value {
        let condition = &self.cell.condition;
        json!({
            "runtime": condition.runtime.to_string(), "tasks": condition.tasks, "n": condition.nodes,
            "nodes": condition.fault.to_string(), "round_trip_ms": condition.round_trip.as_secs_f64() * 1e3,
            "side": self.cell.side.to_string(), "batches": self.batches, "cycles": self.cycles, "failed": self.failed,
            "p50_us": self.p50 * 1e6, "p99_us": self.p99 * 1e6, "cycles_per_second": self.rate,
            "cpu_us": self.cpu.map(|cpu| cpu * 1e6), "p50_to_floor": self.p50_to_floor,
            "rate_to_floor": self.rate_to_floor, "cpu_to_floor": self.cpu_to_floor,
        })
    }
}

/// Formats a Markdown table, padded so that it is also readable as plain text.
pub(crate) fn table(head: &[&str], mut rows: Vec<Vec<String>>) -> String {
    rows.insert(0, head.iter().map(ToString::to_string).collect());
    let widths: Vec<usize> = (0..head.len())
        .map(|column| rows.iter().map(|row| row[column].len()).max().unwrap_or(0))
        .collect();
    let mut text = String::new();
    for (number, row) in rows.iter().enumerate() {
        for (cell, width) in row.iter().zip(&widths) {
            let _ = write!(text, "| {cell:<width$} ");
        }
        text.push_str("|\n");
        if number == 0 {
            for width in &widths {
                let _ = write!(text, "|{}", "-".repeat(width + 2));
            }
            text.push_str("|\n");
        }
    }
    text
}

fn duration(seconds: f64) -> String {
    if seconds < 0.01 {
        format!("{:.0} us", seconds * 1e6)
    } else {
        format!("{:.0} ms", seconds * 1e3)
    }
}

fn ratio(ratio: Option<f64>) -> String {
    ratio.map_or_else(|| "-".to_owned(), |ratio| format!("{ratio:.2}"))
}
