//! The latency chart of the HTML report: the time to acquire a lock, over the course of the run.

use std::fmt::Write as _;
use std::time::Duration;

use redlock_console::output::percentile;
use redlock_console::picture::Picture;

use super::ReportData;
use super::time_axis::{LEFT, RIGHT, TimeAxis, WIDTH, format_compact};
use super::timeline::{draw_label, draw_time_axis};

const HEIGHT: f64 = 170.0;
const TOP: f64 = 22.0;
const BOTTOM: f64 = HEIGHT - 8.0;
/// The number of intervals (bins) into which the chart divides the run. With more, a bin would have
/// too few samples for a percentile.
const BINS: usize = 138;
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
    let mut bins: Vec<Vec<Duration>> = vec![Vec::new(); BINS];
    for (at, wait) in waits {
        bins[scale.column(*at, BINS)].push(*wait);
    }
    let x = |bin: usize| LEFT + (bin as f64 + 0.5) / BINS as f64 * (RIGHT - LEFT);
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
            if pen == 'M' {
                // An isolated bin is drawn as a dot.
                let _ = write!(path, "M{:.1} {height:.1}h.1", x(bin));
            }
            let _ = write!(path, "L{:.1} {height:.1}", x(bin));
            pen = 'L';
        }
        let line = format!("class=\"line {class}\" d=\"{path}\"");
        picture.add("path", line, "");
    }
    picture.end_in_page("chart", WIDTH, HEIGHT, "Time to get a lock")
}
