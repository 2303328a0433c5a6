//! A terminal progress bar for measurements of a fixed duration.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use redlock_console::output::{setting, short};
use redlock_console::{Report, clock};
use tokio::time::sleep;

const FRAME_INTERVAL: Duration = Duration::from_millis(100);

/// Shows a progress bar on stderr, if that is a terminal, until `duration` has elapsed. `done`
/// supplies the status text after the bar. Cancel safe: dropping the bar clears its line.
pub(crate) async fn show_bar_for(duration: Duration, report: Report, done: impl Fn() -> String) {
    let bar = match report {
        Report::Speaking => ProgressBar::new(duration.as_millis() as u64),
        Report::Quiet => ProgressBar::hidden(),
    };
    // The carriage return keeps the echo of Ctrl-C on this line. At the right edge, it would move the
    // cursor to the next line, and the bar could not be cleared.
    let style = ProgressStyle::with_template("[{bar:30}] {wide_msg}\r");
    bar.set_style(style.expect("a valid template").progress_chars("= "));
    let began = clock::now();
    let mut elapsed = Duration::ZERO;
    while elapsed < duration {
        bar.set_position(elapsed.as_millis() as u64);
        let time = format!("{} of {}", short(elapsed), setting(duration));
        bar.set_message(format!("{time}, {}", done()));
        sleep(FRAME_INTERVAL.min(duration - elapsed)).await;
        elapsed = clock::since(began);
    }
}
