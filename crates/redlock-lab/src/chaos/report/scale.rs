//! Conversion of times to positions in the picture.

/// Width of the whole picture; it is scaled to the page.
pub(super) const WIDTH: f64 = 1200.0;
/// Where time begins. The names of lanes stand left of it.
pub(super) const LEFT: f64 = 84.0;
/// Where time ends. The number of the last second needs room on both sides.
pub(super) const RIGHT: f64 = WIDTH - 24.0;
/// Lanes are drawn in columns of two units, because a run has far more events than a picture has points.
pub(super) const COLUMNS: usize = 546;
/// The distances between two ticks, in seconds.
const STEPS: [f64; 15] = [
    0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 20.0, 30.0, 60.0, 120.0, 300.0, 600.0, 1800.0, 3600.0,
];

/// The time axis.
#[derive(Debug, Clone, Copy)]
pub(super) struct Scale {
    began_at: u64,
    ended_at: u64,
}

impl Scale {
    pub(super) fn new(began_at: u64, ended_at: u64) -> Self {
        let ended_at = ended_at.max(began_at + 1);
        Self { began_at, ended_at }
    }

    /// How much of the axis is left of a time, from 0 to 1. Times outside of the axis are moved to its edge.
    fn share(self, time: u64) -> f64 {
        let time = time.clamp(self.began_at, self.ended_at);
        (time - self.began_at) as f64 / (self.ended_at - self.began_at) as f64
    }

    /// The position of a time.
    pub(super) fn x(self, time: u64) -> f64 {
        LEFT + self.share(time) * (RIGHT - LEFT)
    }

    /// The column of a time.
    pub(super) fn column(self, time: u64, columns: usize) -> usize {
        ((self.share(time) * columns as f64) as usize).min(columns - 1)
    }

    /// Adds to each column the share of it that the period covers.
    pub(super) fn cover(self, columns: &mut [f64], from: u64, until: u64) {
        let first = self.share(from) * columns.len() as f64;
        let last = self.share(until) * columns.len() as f64;
        for (column, covered) in columns.iter_mut().enumerate().skip(first as usize) {
            let left = column as f64;
            if left >= last {
                break;
            }
            *covered += (last.min(left + 1.0) - first.max(left)).max(0.0);
        }
    }

    /// About ten ticks, a round number of seconds apart: the position and the seconds of each.
    pub(super) fn ticks(self) -> impl Iterator<Item = (f64, f64)> {
        let seconds = (self.ended_at - self.began_at) as f64 / 1e9;
        let step = STEPS.into_iter().find(|step| seconds / step <= 13.0);
        let step = step.unwrap_or(7200.0);
        let ticks = (0..=(seconds / step) as usize).map(move |tick| tick as f64 * step);
        ticks.map(move |tick| (LEFT + tick / seconds * (RIGHT - LEFT), tick))
    }
}

/// A number with as few characters as possible.
pub(super) fn short(number: f64) -> String {
    let text = format!("{number:.1}");
    text.trim_end_matches(".0").to_owned()
}

#[cfg(test)]
mod tests;
