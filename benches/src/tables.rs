//! Markdown tables of the results.

use std::fmt::Write as _;
use std::time::Duration;

use redlock_bench::sides::Side;

use crate::plan::{Cell, DEFAULT, ONE_NODE, Runtime};
use crate::report::{Measured, Row};

/// The heading of a column, and the function that returns its text for a row.
struct Column(&'static str, fn(&Row) -> String);

const COLUMNS: [Column; 14] = [
    Column("runtime", |row| row.cell.condition.runtime.to_string()),
    Column("nodes", |row| row.cell.condition.nodes.to_string()),
    Column("added round trip", |row| {
        format!("{} ms", row.cell.condition.round_trip.as_millis())
    }),
    Column("failed nodes", |row| row.cell.condition.fault.to_string()),
    Column("durable", |row| {
        let is_durable = row.cell.condition.is_durable;
        if is_durable { "yes" } else { "no" }.to_owned()
    }),
    Column("tasks", |row| grouped(row.cell.condition.tasks as f64)),
    Column("lock", |row| row.cell.side.to_string()),
    Column("median latency", |row| figure(Some(row.p50), duration)),
    Column("p99 latency", |row| duration(row.p99.value)),
    Column("cycles/s", |row| figure(Some(row.rate), grouped)),
    Column("client CPU", |row| figure(row.cpu, duration)),
    Column("node CPU", |row| figure(row.node_cpu, duration)),
    Column("calls per write", |row| {
        row.calls_per_write
            .map_or("-".to_owned(), |calls| format!("{:.1}", calls.value))
    }),
    Column("failed cycles", |row| row.failed.to_string()),
];

/// Formats rows as a table, without the columns that are the same in all rows.
pub(crate) fn results_table(rows: &[Row]) -> String {
    let mut columns = Vec::from(COLUMNS);
    columns.retain(|Column(_, text)| rows.iter().any(|row| text(row) != text(&rows[0])));
    let head: Vec<_> = columns.iter().map(|Column(head, _)| *head).collect();
    let texts = |row| columns.iter().map(|Column(_, text)| text(row)).collect();
    markdown(&head, rows.iter().map(texts).collect())
}

/// Whether a cell belongs in its section's summary, which `benches/figures.sh` publishes. Several
/// sections measure the default condition, but only the first shows it.
pub(crate) fn is_in_summary(section: &str, Cell { condition, side }: Cell) -> bool {
    match section {
        "tasks" => {
            let is_shown = match condition.runtime {
                Runtime::MultiThread => side != Side::NoFencing,
                Runtime::CurrentThread => matches!(side, Side::Ours | Side::Baseline),
            };
            is_shown && matches!(condition.tasks, 1 | 64 | 4096)
        }
        "replay" if condition == ONE_NODE => matches!(side, Side::Ours | Side::Replay),
        "replay" => side != Side::Baseline,
        "nodes" => side == Side::Ours && condition.nodes != DEFAULT.nodes,
        "links" => side != Side::Baseline && condition.round_trip == Duration::from_millis(20),
        "faults" => side != Side::Baseline && condition.fault.nodes == 2,
        "refusals" => true,
        "guards" => condition.tasks == 1 && matches!(side, Side::NoFencing | Side::Bare),
        _ => !matches!(side, Side::Ours | Side::Baseline),
    }
}

/// Formats a Markdown table, padded so that it is also readable as plain text.
pub(crate) fn markdown(head: &[&str], mut rows: Vec<Vec<String>>) -> String {
    rows.insert(0, head.iter().map(ToString::to_string).collect());
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max();
    let widths: Vec<usize> = (0..head.len()).filter_map(width).collect();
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

/// Formats a figure, followed by its ratio to the baseline.
fn figure(measured: Option<Measured>, format: fn(f64) -> String) -> String {
    let Some(Measured { value, to_baseline }) = measured else {
        return "-".to_owned();
    };
    match to_baseline {
        None => format(value),
        Some(ratio) if ratio < 10.0 => format!("{} ({ratio:.2}×)", format(value)),
        Some(ratio) => format!("{} ({}×)", format(value), grouped(ratio)),
    }
}

fn duration(seconds: f64) -> String {
    if seconds < 1e-5 {
        format!("{:.1} µs", seconds * 1e6)
    } else if seconds < 1e-3 {
        format!("{:.0} µs", seconds * 1e6)
    } else if seconds < 1e-2 {
        format!("{:.1} ms", seconds * 1e3)
    } else {
        format!("{} ms", grouped(seconds * 1e3))
    }
}

/// Rounds to a whole number, and separates the thousands with commas.
pub(crate) fn grouped(number: f64) -> String {
    let mut digits = format!("{number:.0}");
    for position in (1..digits.len()).rev().skip(2).step_by(3) {
        digits.insert(position, ',');
    }
    digits
}
