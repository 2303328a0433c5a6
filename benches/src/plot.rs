//! SVG line charts of the benchmark results.

use std::collections::{BTreeMap, BTreeSet};

use redlock_bench::sides::Side;
use redlock_console::picture::{Anchor, Picture};

use crate::plan::{Condition, Runtime};
use crate::report::Row;

const WIDTH: f64 = 720.0;
const HEIGHT: f64 = 360.0;
/// The margins of a chart: left, top, right (for the legend) and bottom.
const MARGINS: [f64; 4] = [70.0, 40.0, 170.0, 50.0];

/// A chart of selected rows of a section, with one line per side.
pub(crate) struct Chart {
    /// The chart's file name, without the extension.
    pub(crate) name: &'static str,
    title: &'static str,
    pub(crate) section: &'static str,
    shows: fn(&Condition) -> bool,
    x: fn(&Condition) -> usize,
    y: fn(&Row) -> Option<f64>,
}

pub(crate) const CHARTS: [Chart; 4] = [
    Chart {
        name: "rate-multi-thread",
        title: "Cycles per second by tasks, multi-thread",
        section: "tasks",
        shows: |condition| condition.runtime == Runtime::MultiThread,
        x: |condition| condition.tasks,
        y: |row| Some(row.rate),
    },
    Chart {
        name: "rate-current-thread",
        title: "Cycles per second by tasks, current-thread",
        section: "tasks",
        shows: |condition| condition.runtime == Runtime::CurrentThread,
        x: |condition| condition.tasks,
        y: |row| Some(row.rate),
    },
    Chart {
        name: "cpu-by-nodes",
        title: "CPU in us for each cycle by nodes, 64 tasks",
        section: "nodes",
        shows: |condition| condition.tasks > 1,
        x: |condition| condition.nodes,
        y: |row| Some(row.cpu? * 1e6),
    },
    Chart {
        name: "p50-by-nodes",
        title: "p50 / floor by nodes, one task",
        section: "nodes",
        shows: |condition| condition.tasks == 1,
        x: |condition| condition.nodes,
        y: |row| row.p50_to_floor,
    },
];

impl Chart {
    /// Draws the chart from the rows of its section, and returns the SVG. The distinct `x` values
    /// are spaced evenly.
    pub(crate) fn draw(&self, rows: &[Row]) -> String {
        let mut ticks = BTreeSet::new();
        let mut lines: BTreeMap<Side, Vec<(usize, f64)>> = BTreeMap::new();
        let mut highest = 0.0_f64;
        for row in rows.iter().filter(|row| (self.shows)(&row.cell.condition)) {
            let x = (self.x)(&row.cell.condition);
            ticks.insert(x);
            if let Some(y) = (self.y)(row) {
                highest = highest.max(y);
                lines.entry(row.cell.side).or_default().push((x, y));
            }
        }
        let top = round_up_axis(highest);
        let [left, above, right, below] = MARGINS;
        let step = (WIDTH - left - right) / (ticks.len().max(2) - 1) as f64;
        let at_x = |x: usize| left + step * ticks.range(..x).count() as f64;
        let at_y = |y: f64| HEIGHT - below - (HEIGHT - above - below) * y / top;

        let mut picture = Picture::new(WIDTH, HEIGHT, left, self.title);
        for part in [0.0, 0.25, 0.5, 0.75, 1.0] {
            let value = top * part;
            let y = at_y(value);
            picture.line(&format!("M{left} {y:.1}H{:.1}", WIDTH - right), "#ddd", 1);
            picture.text(left - 8.0, y + 4.0, Anchor::End, "#000", value);
        }
        for tick in &ticks {
            let y = HEIGHT - below + 20.0;
            picture.text(at_x(*tick), y, Anchor::Middle, "#000", tick);
        }
        let mut label = above + 10.0;
        for (side, points) in lines {
            let points: Vec<String> = points
                .iter()
                .map(|(x, y)| format!("{:.1} {:.1}", at_x(*x), at_y(*y)))
                .collect();
            picture.line(&format!("M{}", points.join("L")), colour(side), 2);
            picture.text(
                WIDTH - right + 16.0,
                label,
                Anchor::Start,
                colour(side),
                side,
            );
            label += 20.0;
        }
        picture.end()
    }
}

/// Returns the colour of a side. The colours are the same in every chart, and distinguishable for
/// colour-blind readers.
fn colour(side: Side) -> &'static str {
    if side == Side::Ours {
        "#0072b2"
    } else if side.is_ours() {
        "#56b4e9"
    } else if side == Side::Floor {
        "#000000"
    } else if side == Side::Rslock {
        "#d55e00"
    } else {
        "#cc79a7"
    }
}

/// Rounds `value` up to the next of 1, 2, 4, 8, 10, 20, … for the top of an axis, so that the ticks
/// at its quarters are short numbers.
fn round_up_axis(value: f64) -> f64 {
    let decade = 10_f64.powf(value.log10().floor());
    let steps = [1.0, 2.0, 4.0, 8.0, 10.0].map(|step| step * decade);
    steps.into_iter().find(|top| *top >= value).unwrap_or(value)
}
