//! `--watch`: repeats a subcommand's output periodically. On a terminal, the screen is redrawn in
//! place.

use std::fmt::Write as _;
use std::io;
use std::time::Duration;

use redlock_console::output::{self, Format, Medium, Table, known, setting, short};
use redlock_console::signals::{ENDING, Signals};
use redlock_console::{Exit, Failure};
use redlock_quorum::{Redlock, Settings};
use rustix::termios::tcgetwinsize;
use serde_json::Value;
use tokio::time::sleep;

use crate::node_report::{self, SurveyedNode};
use crate::time_format;

/// The pause between refreshes: long enough to read a screen, and to survey distant nodes.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, clap::Args)]
pub(crate) struct WatchArgs {
    /// Refresh the output every 2 s, until interrupted. On a terminal, redraw the screen in place
    /// and also show the state of the nodes.
    #[arg(long)]
    watch: bool,
}

/// The result of a subcommand, which can be printed once or refreshed by `--watch`.
pub(crate) trait View {
    fn as_json(&self) -> Value;
    fn as_text(&self, medium: Medium) -> String;
    fn exit(&self) -> Exit;
}

impl WatchArgs {
    pub(crate) async fn show_once_or_watch<V: View>(
        self,
        format: Format,
        read_view: impl AsyncFn() -> Result<V, Failure>,
    ) -> Result<Exit, Failure> {
        if self.watch {
            let mut signals = Signals::listen(&ENDING)?;
            return tokio::select! {
                ended = refresh_loop(format, read_view) => ended,
                signal = signals.next() => Ok(Exit::by_signal(signal)),
            };
        }
        let view = read_view().await?;
        format.print(|| view.as_json(), |medium| view.as_text(medium))?;
        Ok(view.exit())
    }

    /// Surveys the nodes for the status table below the locks. Returns no nodes without `--watch`.
    pub(crate) async fn survey_if_watching(
        self,
        redlock: &Redlock,
        settings: &Settings,
    ) -> Vec<SurveyedNode> {
        let mut nodes = Vec::new();
        if self.watch {
            node_report::add_surveys(&mut nodes, &redlock.survey().await, settings.node_timeout());
        }
        nodes
    }
}

/// Renders the node status table that is shown below the locks. Empty if `nodes` is empty.
pub(crate) fn node_table(nodes: &[SurveyedNode], medium: Medium) -> String {
    if nodes.is_empty() {
        return String::new();
    }
    let mut table = Table::new(&["NODE", "STATE", "ROUND TRIP", "WRITE"]);
    for node in nodes {
        let write = node.measured.as_ref().and_then(|measured| measured.write);
        table.row(vec![
            output::plain(&node.name),
            node.state().table_cell(),
            known(node.median_round_trip().map(short)),
            known(write.map(short)),
        ]);
    }
    format!("\n{}", table.render(medium))
}

/// Prints the result of `read_view` repeatedly, until stdout is closed.
async fn refresh_loop<V: View>(
    format: Format,
    read_view: impl AsyncFn() -> Result<V, Failure>,
) -> Result<Exit, Failure> {
    let mut is_first = true;
    loop {
        let view = read_view().await?;
        let text = match (format.is_json(), Medium::of_stdout()) {
            (true, _) => format!("{}\n", view.as_json()),
            (false, Medium::Pipe) => format!("{}\n", view.as_text(Medium::Pipe)),
            (false, medium @ Medium::Terminal { width, .. }) => {
                let rows = tcgetwinsize(io::stdout()).map_or(0, |size| usize::from(size.ws_row));
                let text = format!("{}\n{}", refresh_heading(), view.as_text(medium));
                // Scroll the terminal's previous content into its scrollback.
                let space = if is_first {
                    "\n".repeat(rows)
                } else {
                    String::new()
                };
                space + &render_screen(&text, width, rows)
            }
        };
        is_first = false;
        if !output::print_on(&text)? {
            return Ok(view.exit());
        }
        sleep(REFRESH_INTERVAL).await;
    }
}

fn refresh_heading() -> String {
    let time = time_format::format_local_time_with_seconds(time_format::now());
    format!(
        "{time}, refreshed every {}; press Ctrl-C to exit\n",
        setting(REFRESH_INTERVAL)
    )
}

/// The height that is assumed if the terminal does not report one.
const DEFAULT_ROWS: usize = 24;

/// Returns the output that draws `text` over the previous screen without flicker. If the text does
/// not fit, its middle is omitted. Both ends matter more: a table starts with the important rows,
/// and the verdict comes last.
fn render_screen(text: &str, width: usize, rows: usize) -> String {
    // The last row is reserved for the cursor.
    let usable_rows = if rows == 0 { DEFAULT_ROWS } else { rows } - 1;
    let height = |line: &str| visible_width(line).div_ceil(width).max(1);
    let lines: Vec<&str> = text.lines().collect();
    let mut first = lines_that_fit(lines.iter().map(|line| height(line)), usable_rows);
    let mut last = 0;
    if first < lines.len() {
        last = lines_that_fit(lines.iter().rev().map(|line| height(line)), usable_rows / 3);
        let taken: usize = lines.iter().rev().take(last).map(|line| height(line)).sum();
        let left = usable_rows.saturating_sub(taken + 1);
        first = lines_that_fit(lines.iter().map(|line| height(line)), left);
    }
    let left_out = lines.len() - first - last;
    let mut screen = "\u{1b}[H".to_owned();
    for line in &lines[..first] {
        screen += &with_erase_to_row_end(line, width);
    }
    if left_out > 0 {
        let _ = writeln!(screen, "... {left_out} lines ...\u{1b}[K");
    }
    for line in &lines[lines.len() - last..] {
        screen += &with_erase_to_row_end(line, width);
    }
    screen + "\u{1b}[J"
}

/// Returns `line` followed by the escape sequence that erases the rest of its row. The sequence is
/// omitted if the line fills its row: the cursor then stays on the last character, and xterm would
/// erase that character.
fn with_erase_to_row_end(line: &str, width: usize) -> String {
    if !line.is_empty() && visible_width(line).is_multiple_of(width) {
        format!("{line}\n")
    } else {
        format!("{line}\u{1b}[K\n")
    }
}

/// Returns how many leading lines with the given `heights` fit into `rows`.
fn lines_that_fit(heights: impl Iterator<Item = usize>, rows: usize) -> usize {
    let ends = heights.scan(0, |end, height| {
        *end += height;
        Some(*end)
    });
    ends.take_while(|end| *end <= rows).count()
}

/// Counts the visible characters of a line, excluding colour escape sequences.
fn visible_width(line: &str) -> usize {
    let coloured = line.split("\u{1b}[").enumerate();
    let parts = coloured.map(|(i, part)| match part.split_once('m') {
        Some((_, text)) if i > 0 => text,
        _ => part,
    });
    parts.map(|part| part.chars().count()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_width_row_is_drawn_without_erase_to_end_of_line() {
        let drawn = "\u{1b}[Habc\nd\u{1b}[K\n\u{1b}[K\n\u{1b}[J";
        assert_eq!(render_screen("abc\nd\n\n", 3, 9), drawn);
    }

    #[test]
    fn middle_lines_are_omitted_if_the_output_is_taller_than_the_terminal() {
        let drawn = |text, rows| render_screen(text, 10, rows).replace("\u{1b}[K", "");
        assert_eq!(drawn("a\nb\nc", 4), "\u{1b}[Ha\nb\nc\n\u{1b}[J");
        let cut = "\u{1b}[Ha\n... 2 lines ...\nd\n\u{1b}[J";
        assert_eq!(drawn("a\nb\nc\nd", 4), cut);
        // A line of 11 characters takes two rows, colours take none.
        assert_eq!(drawn("a\n12345678901\nc\nd", 4), cut);
        assert_eq!(visible_width("\u{1b}[1mNODE\u{1b}[0m  a"), 7);
    }
}
