//! The latency chart of the HTML report: the time to acquire a lock, over the course of the run.

use std::fmt::Write as _;
use std::time::Duration;

use redlock_console::output::percentile;
use redlock_console::picture::Picture;

use super::ReportData;
use super::time_axis::{LEFT, RIGHT, TimeAxis, WIDTH, format_compact, scrollable};
use super::timeline::{draw_label, draw_time_axis};

const HEIGHT: f64 = 170.0;
const TOP: f64 = 22.0;
const BOTTOM: f64 = HEIGHT - 8.0;
/// The range for the number of intervals (bins) into which the chart divides the run.
const BINS_MIN: usize = 12;
const BINS_MAX: usize = 138;
/// The average number of samples that a bin should have. A run with few locks gets wider bins,
/// because most narrow ones would be empty.
const SAMPLES_PER_BIN: usize = 10;
/// The lower end of the logarithmic latency axis, in seconds (0.1 ms).
const LATENCY_MIN: f64 = 1e-4;

pub(super) fn render(data: ReportData<'_>) -> String {
    let scale = TimeAxis::new(data.log.began_at, data.log.ended_at);
    let waits = &data.judgement.latency.waits;
    let longest = waits
        .iter()
        .map(|(_, wait)| wait.as_secs_f64())
        .fold(0.01, f64::max);
    let most = 10_f64.powf(longest.log10().ceil());
    let y = |wait: Duration| {
        let share = (wait.as_secs_f64().max(LATENCY_MIN) / LATENCY_MIN).log10()
            / (most / LATENCY_MIN).log10();
        BOTTOM - share * (BOTTOM - TOP)
    };
    let bin_count = (waits.len() / SAMPLES_PER_BIN).clamp(BINS_MIN, BINS_MAX);
    let mut bins: Vec<Vec<Duration>> = vec![Vec::new(); bin_count];
    for (at, wait) in waits {
        bins[scale.column(*at, bin_count)].push(*wait);
    }
    let left_edge = |bin: usize| LEFT + bin as f64 / bin_count as f64 * (RIGHT - LEFT);
    let mut picture = Picture::default();
    draw_time_axis(&mut picture, scale, BOTTOM);
    let mut power = LATENCY_MIN;
    while power <= most * 1.01 {
        let at = y(Duration::from_secs_f64(power));
        let name = if power < 0.9995 {
            format!("{} ms", format_compact(power * 1e3))
        } else {
            format!("{} s", format_compact(power))
        };
        let line = format!("class=\"grid\" d=\"M{LEFT} {at:.1}H{RIGHT}\"");
        picture.add("path", line, "");
        draw_label(&mut picture, at + 3.5, &name);
        power *= 10.0;
    }
    for (class, percent) in [("slowest", 100), ("p99", 99), ("p50", 50)] {
        let mut path = String::new();
        // A bin without samples interrupts the line.
        let mut pen = 'M';
        for (bin, waits) in bins.iter().enumerate() {
            let Some(wait) = percentile(waits.iter().copied(), percent) else {
                pen = 'M';
                continue;
            };
            let height = y(wait);
            // Each bin is a step of its full width, so that an isolated bin is visible too.
            let from = left_edge(bin);
            let to = left_edge(bin + 1);
            let _ = write!(path, "{pen}{from:.1} {height:.1}H{to:.1}");
            pen = 'L';
        }
        let line = format!("class=\"line {class}\" d=\"{path}\"");
        picture.add("path", line, "");
    }
    scrollable(&picture.end_in_page("chart", WIDTH, HEIGHT, "Acquire latency"))
}
