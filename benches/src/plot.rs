//! SVG line charts of the benchmark results.

use std::collections::{BTreeMap, BTreeSet};

use redlock_bench::sides::Side;
use redlock_console::picture::{Anchor, Picture};

use crate::plan::{Condition, Runtime};
use crate::report::Row;
use crate::tables::grouped;

const WIDTH: f64 = 820.0;
const HEIGHT: f64 = 380.0;
/// The edges of the plot area. The legend is to its right.
const LEFT: f64 = 85.0;
const RIGHT: f64 = 570.0;
const TOP: f64 = 45.0;
const BOTTOM: f64 = 325.0;

/// A chart of selected rows of a section, with one line per side.
pub(crate) struct Chart {
    pub(crate) file: &'static str,
    title: &'static str,
    pub(crate) section: &'static str,
    shows: fn(&Condition) -> bool,
    x_title: &'static str,
    x: fn(&Condition) -> usize,
    y_title: &'static str,
    y: fn(&Row) -> Option<f64>,
}

pub(crate) const CHARTS: [Chart; 2] = [
    Chart {
        file: "throughput.svg",
        title: "Throughput on five nodes, multi-thread runtime (higher is better)",
        section: "tasks",
        shows: |condition| condition.runtime == Runtime::MultiThread,
        x_title: "Concurrent tasks, each with its own lock",
        x: |condition| condition.tasks,
        y_title: "Locks acquired and released per second",
        y: |row| Some(row.rate.value),
    },
    Chart {
        file: "cpu-by-nodes.svg",
        title: "CPU time of the client with 64 tasks (lower is better)",
        section: "nodes",
        shows: |condition| condition.tasks > 1,
        x_title: "Number of nodes",
        x: |condition| condition.nodes,
        y_title: "Microseconds per lock and release",
        y: |row| Some(row.cpu?.value * 1e6),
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
        let y_step = tick_step(highest);
        let y_ticks = (highest / y_step).ceil();
        let x_step = (RIGHT - LEFT) / (ticks.len().max(2) - 1) as f64;
        let at_x = |x: usize| LEFT + x_step * ticks.range(..x).count() as f64;
        let at_y = |y: f64| BOTTOM - (BOTTOM - TOP) * y / (y_step * y_ticks);

        let mut picture = Picture::new(WIDTH, HEIGHT, LEFT, self.title);
        self.draw_axis_titles(&mut picture);
        for tick in (0..).map(f64::from).take_while(|tick| *tick <= y_ticks) {
            let value = y_step * tick;
            let y = at_y(value);
            picture.line(&format!("M{LEFT} {y:.1}H{RIGHT}"), "#ddd", 1);
            picture.text(LEFT - 8.0, y + 4.0, Anchor::End, "#000", grouped(value));
        }
        for tick in &ticks {
            let label = grouped(*tick as f64);
            picture.text(at_x(*tick), BOTTOM + 20.0, Anchor::Middle, "#000", label);
        }
        let mut legend_y = TOP + 10.0;
        for (side, points) in lines {
            let (colour, label) = side.chart_style();
            let points: Vec<String> = points
                .iter()
                .map(|(x, y)| format!("{:.1} {:.1}", at_x(*x), at_y(*y)))
                .collect();
            picture.line(&format!("M{}", points.join("L")), colour, 2);
            picture.line(&format!("M{} {legend_y}h20", RIGHT + 16.0), colour, 2);
            picture.text(RIGHT + 42.0, legend_y + 4.0, Anchor::Start, "#000", label);
            legend_y += 20.0;
        }
        picture.end()
    }

    fn draw_axis_titles(&self, picture: &mut Picture) {
        let x = LEFT.midpoint(RIGHT);
        picture.text(x, BOTTOM + 42.0, Anchor::Middle, "#000", self.x_title);
        let y = TOP.midpoint(BOTTOM);
        let upright = format!("transform=\"translate(20 {y}) rotate(-90)\" text-anchor=\"middle\"");
        picture.add("text", upright, self.y_title);
    }
}

/// Returns the smallest of 1, 2, 5, 10, 20, … that divides an axis up to `highest` into at most
/// eight steps.
fn tick_step(highest: f64) -> f64 {
    let least = (highest / 8.0).max(1.0);
    let decade = 10_f64.powf(least.log10().floor());
    let steps = [1.0, 2.0, 5.0].map(|step| step * decade);
    let found = steps.into_iter().find(|step| *step >= least);
    found.unwrap_or(10.0 * decade)
}
