//! A terminal progress bar for measurements of a fixed duration.

use std::io::{self, IsTerminal as _, Write as _};
use std::time::Duration;

use redlock_console::output::{Medium, setting, short};
use redlock_console::{Report, clock};
use tokio::time::{MissedTickBehavior, interval};

const FRAME_INTERVAL: Duration = Duration::from_millis(100);
const BAR_CHARS: usize = 30;
/// The escape sequence that moves to the first column and clears the line.
const CLEAR: &str = "\r\u{1b}[K";

/// Shows a progress bar until `duration` has elapsed. `done` supplies the status text after the
/// bar. Cancel safe.
pub(crate) async fn show_bar_for(duration: Duration, report: Report, done: impl Fn() -> String) {
    let is_shown = report == Report::Speaking && io::stderr().is_terminal();
    let bar = is_shown.then(|| Bar);
    let began = clock::now();
    let mut frames = interval(FRAME_INTERVAL);
    frames.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while let Some(left) = duration
        .checked_sub(clock::since(began))
        .filter(|left| !left.is_zero())
    {
        if let Some(bar) = &bar {
            bar.draw(&format_bar_line(clock::since(began), duration, &done()));
        }
        tokio::select! {
            _ = frames.tick() => {}
            () = tokio::time::sleep(left) => {}
        }
    }
}

/// The progress bar on stderr. Dropping it clears the line.
struct Bar;

impl Bar {
    fn draw(&self, line: &str) {
        // Truncate to the terminal's width, because a wrapped line could not be cleared.
        let Medium::Terminal { width, .. } = Medium::of_stderr() else {
            return;
        };
        let line: String = line.chars().take(width.saturating_sub(1)).collect();
        // If stderr is closed, the bar is simply not shown.
        let _ = write!(io::stderr(), "{CLEAR}{line}");
    }
}

impl Drop for Bar {
    fn drop(&mut self) {
        let _ = write!(io::stderr(), "{CLEAR}");
    }
}

fn format_bar_line(elapsed: Duration, duration: Duration, done: &str) -> String {
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        clippy::cast_precision_loss,
        reason = "a share of a few dozen characters"
    )]
    let filled =
        ((elapsed.as_secs_f64() / duration.as_secs_f64()).min(1.0) * BAR_CHARS as f64) as usize;
    let bar = "=".repeat(filled) + &" ".repeat(BAR_CHARS - filled);
    format!(
        "[{bar}] {} of {}, {done}",
        short(elapsed),
        setting(duration)
    )
}

#[cfg(test)]
mod tests;
