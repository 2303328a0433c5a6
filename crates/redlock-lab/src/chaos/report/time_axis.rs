//! The time axis of the report's SVG pictures: converts timestamps to horizontal positions.

/// The width of a picture in SVG units. The browser scales the picture to the page.
pub(super) const WIDTH: f64 = 1200.0;
/// The x coordinate at which the time axis starts. Lane labels are drawn to the left of it.
pub(super) const LEFT: f64 = 84.0;
/// The x coordinate at which the time axis ends. The margin leaves space for the last tick label.
pub(super) const RIGHT: f64 = WIDTH - 24.0;
/// The number of columns into which the time axis is divided, each two SVG units wide. Events are
/// aggregated per column, because a run has far more events than a picture has pixels.
pub(super) const COLUMNS: usize = 546;
/// The possible distances between two ticks, in seconds.
const TICK_STEPS: [f64; 15] = [
    0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 20.0, 30.0, 60.0, 120.0, 300.0, 600.0, 1800.0, 3600.0,
];

/// The time axis, which maps the duration of a run to the width of a picture.
#[derive(Debug, Clone, Copy)]
pub(super) struct TimeAxis {
    began_at: u64,
    ended_at: u64,
}

impl TimeAxis {
    pub(super) fn new(began_at: u64, ended_at: u64) -> Self {
        let ended_at = ended_at.max(began_at + 1);
        Self { began_at, ended_at }
    }

    /// Returns the relative position of `time` on the axis, from 0 to 1. Times outside the run are
    /// clamped.
    fn relative_position(self, time: u64) -> f64 {
        let time = time.clamp(self.began_at, self.ended_at);
        (time - self.began_at) as f64 / (self.ended_at - self.began_at) as f64
    }

    /// Returns the x coordinate of `time`.
    pub(super) fn x(self, time: u64) -> f64 {
        LEFT + self.relative_position(time) * (RIGHT - LEFT)
    }

    /// Returns the index of the column that contains `time`, if the axis is divided into `columns`
    /// columns.
    pub(super) fn column(self, time: u64, columns: usize) -> usize {
        ((self.relative_position(time) * columns as f64) as usize).min(columns - 1)
    }

    /// Adds to each column the fraction of its width that the period `from..until` covers.
    pub(super) fn add_period_to_columns(self, columns: &mut [f64], from: u64, until: u64) {
        let first = self.relative_position(from) * columns.len() as f64;
        let last = self.relative_position(until) * columns.len() as f64;
        for (column, covered) in columns.iter_mut().enumerate().skip(first as usize) {
            let left = column as f64;
            if left >= last {
                break;
            }
            *covered += (last.min(left + 1.0) - first.max(left)).max(0.0);
        }
    }

    /// Returns about ten ticks, a round number of seconds apart, each as its x coordinate and its
    /// time in seconds.
    pub(super) fn ticks(self) -> impl Iterator<Item = (f64, f64)> {
        let seconds = (self.ended_at - self.began_at) as f64 / 1e9;
        let step = TICK_STEPS.into_iter().find(|step| seconds / step <= 13.0);
        let step = step.unwrap_or(7200.0);
        let ticks = (0..=(seconds / step) as usize).map(move |tick| tick as f64 * step);
        ticks.map(move |tick| (LEFT + tick / seconds * (RIGHT - LEFT), tick))
    }
}

/// Formats a number with one decimal place, omitting a trailing `.0`.
pub(super) fn format_compact(number: f64) -> String {
    let text = format!("{number:.1}");
    text.trim_end_matches(".0").to_owned()
}

/// Wraps a picture, so that it scrolls on a screen that is too narrow for its labels.
pub(super) fn scrollable(picture: &str) -> String {
    format!("<div class=\"wide\">{picture}</div>")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_period_adds_to_each_column_the_fraction_that_it_covers() {
        let scale = TimeAxis::new(0, 64);
        let mut columns = vec![0.0; 8];
        for (from, until) in [(12, 32), (62, 900), (40, 40)] {
            scale.add_period_to_columns(&mut columns, from, until);
        }
        assert_eq!(columns, [0.0, 0.5, 1.0, 1.0, 0.0, 0.0, 0.0, 0.25]);
        assert_eq!([0, 8, 900].map(|time| scale.column(time, 8)), [0, 1, 7]);
    }
}
