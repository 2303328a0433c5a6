//! Formatting of results for stdout: coloured tables on a terminal, tab-separated lines elsewhere,
//! and JSON on request. Also formats durations for display, for settings files and for JSON.

use std::fmt::Write as _;
use std::io::{self, IsTerminal, Write as _};
use std::time::Duration;

use crossterm::style::Stylize as _;
use crossterm::terminal;

use crate::failure::Failure;

/// The width that is assumed if the terminal does not report one.
const WIDTH: usize = 80;
/// The number of spaces between two columns.
const GAP: usize = 2;
/// The indentation of continuation lines.
const INDENT: usize = 4;

/// The kind of destination that output is written to, which determines its formatting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Medium {
    /// A terminal: lines are wrapped, and may be coloured.
    Terminal {
        /// The terminal's width, in characters.
        width: usize,
        /// Whether text may have colours.
        colours: Colours,
    },
    /// A file or another program: no wrapping and no colours.
    Pipe,
}

/// Whether the user wants coloured output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Colours {
    /// Text is coloured according to its [`Tone`].
    Shown,
    /// No colours and no other decoration.
    Unwanted,
}

impl Colours {
    /// Reads the preference from the environment. Colours are disabled by `NO_COLOR`
    /// (no-color.org), and by `TERM=dumb`, because such terminals would print the escape codes.
    fn of_environment() -> Self {
        let is_unwanted = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        let is_dumb = std::env::var_os("TERM").is_some_and(|value| value == "dumb");
        if is_unwanted || is_dumb {
            Self::Unwanted
        } else {
            Self::Shown
        }
    }
}

/// The semantic style of a piece of text, which determines its colour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tone {
    /// Ordinary text, without a style.
    Plain,
    /// Secondary information, shown dimmed.
    Faint,
    /// Important information, shown in bold.
    Strong,
    /// A healthy state, shown in green.
    Good,
    /// A warning, shown in yellow.
    Doubtful,
    /// An error, shown in red.
    Bad,
}

impl Medium {
    /// Detects the medium of stdout, which receives results.
    pub fn of_stdout() -> Self {
        Self::of(&io::stdout())
    }

    /// Detects the medium of stderr, which receives messages and prompts.
    pub fn of_stderr() -> Self {
        Self::of(&io::stderr())
    }

    fn of(stream: &impl IsTerminal) -> Self {
        if !stream.is_terminal() {
            return Self::Pipe;
        }
        Self::Terminal {
            width: width_or_default(terminal::size().map_or(0, |(columns, _)| columns)),
            colours: Colours::of_environment(),
        }
    }

    /// Whether text may have colours.
    pub fn has_colours(self) -> bool {
        match self {
            Self::Terminal { colours, .. } => colours == Colours::Shown,
            Self::Pipe => false,
        }
    }

    /// Returns `text` in the colour of `tone`, or unchanged if colours are off.
    pub fn paint(self, text: &str, tone: Tone) -> String {
        if !self.has_colours() {
            return text.to_owned();
        }
        match tone {
            Tone::Plain => text.to_owned(),
            Tone::Faint => text.dim().to_string(),
            Tone::Strong => text.bold().to_string(),
            Tone::Good => text.green().to_string(),
            Tone::Doubtful => text.yellow().to_string(),
            Tone::Bad => text.red().to_string(),
        }
    }

    /// Formats a wrapped paragraph `word: text`, with `word` in the colour of `tone`.
    pub fn paragraph(self, word: &str, tone: Tone, text: &str) -> String {
        let filled = self.fill(&format!("{word}: "), text);
        let rest = filled.strip_prefix(word).unwrap_or_default();
        format!("{}{rest}", self.paint(word, tone))
    }

    /// Wraps each line of `text` separately. The first line is prefixed with `head`, and the other
    /// lines keep their indentation.
    pub fn lines(self, head: &str, text: &str) -> String {
        let filled = text.lines().enumerate().map(|(i, line)| {
            let unindented = line.trim_start();
            let indent = &line[..line.len() - unindented.len()];
            self.fill(if i == 0 { head } else { indent }, unindented)
        });
        filled.collect::<Vec<_>>().join("\n")
    }

    /// Wraps `text` to the terminal's width. The first line is prefixed with `head`, and the others
    /// are indented. Text in backticks stays on one line, so that a command can be copied.
    pub fn fill(self, head: &str, text: &str) -> String {
        let Self::Terminal { width, .. } = self else {
            return format!("{head}{text}");
        };
        let mut filled = head.to_owned();
        let mut column = head.chars().count();
        for (i, word) in unbreakable_words(text).enumerate() {
            let length = word.chars().count();
            if i > 0 && column + 1 + length > width {
                let _ = write!(filled, "\n{:INDENT$}", "");
                column = INDENT;
            } else if i > 0 {
                filled.push(' ');
                column += 1;
            }
            filled.push_str(word);
            column += length;
        }
        filled
    }
}

/// Splits `text` at its spaces, except for those in code. A backtick at the start of a word always
/// begins code, so that a stray one in another client's label cannot affect a later command. Any
/// other backtick ends code, unless it is escaped.
fn unbreakable_words(text: &str) -> impl Iterator<Item = &str> {
    let mut is_code = false;
    let mut previous = ' ';
    text.split(move |character| {
        if character == '`' && previous != '\\' {
            is_code = previous == ' ';
        }
        previous = character;
        character == ' ' && !is_code
    })
}

/// Returns the terminal's width, or a default if the terminal reports 0. It reports 0 if its size
/// was never set, for example under `script`, or under `docker run -t` without a client.
fn width_or_default(columns: u16) -> usize {
    if columns == 0 {
        WIDTH
    } else {
        usize::from(columns)
    }
}

/// Prints a result to stdout. A broken pipe is not an error.
pub fn print(text: &str) -> Result<(), Failure> {
    print_on(text).map(drop)
}

/// Prints a result like [`print()`], and returns `false` if the reader has closed the pipe.
pub fn print_on(text: &str) -> Result<bool, Failure> {
    let mut stdout = io::stdout();
    match stdout
        .write_all(text.as_bytes())
        .and_then(|()| stdout.flush())
    {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        result => result
            .map(|()| true)
            .map_err(Failure::refused("print the result")),
    }
}

/// Prints one JSON value, indented for readability.
pub fn print_json(value: &serde_json::Value) -> Result<(), Failure> {
    print(&format!("{value:#}\n"))
}

/// For whom a result is printed.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Format {
    /// Print the result as one JSON object.
    #[arg(long)]
    json: bool,
}

impl Format {
    /// Whether `--json` was given.
    pub fn is_json(self) -> bool {
        self.json
    }

    /// Prints a result: `value` with `--json`, and `text` otherwise.
    pub fn print(
        self,
        value: impl FnOnce() -> serde_json::Value,
        text: impl FnOnce(Medium) -> String,
    ) -> Result<(), Failure> {
        if self.json {
            print_json(&value())
        } else {
            print(&text(Medium::of_stdout()))
        }
    }
}

/// Returns an unstyled table cell.
pub fn plain(text: &(impl ToString + ?Sized)) -> (String, Tone) {
    (text.to_string(), Tone::Plain)
}

/// Returns a table cell for an optional value, with a dimmed `-` for `None`.
pub fn known(text: Option<String>) -> (String, Tone) {
    match text {
        Some(text) => (text, Tone::Plain),
        None => ("-".to_owned(), Tone::Faint),
    }
}

/// A table with a header.
pub struct Table {
    header: Vec<&'static str>,
    rows: Vec<Vec<(String, Tone)>>,
}

impl Table {
    /// Creates an empty table with the given column headings.
    pub fn new(header: &[&'static str]) -> Self {
        Self {
            header: header.to_vec(),
            rows: Vec::new(),
        }
    }

    /// Adds a row with one cell for each column. Trailing cells may be omitted.
    pub fn row(&mut self, cells: Vec<(String, Tone)>) {
        debug_assert!(cells.len() <= self.header.len());
        self.rows.push(cells);
    }

    /// Renders the table. Columns that do not fit into the terminal's width go into further blocks
    /// below, each of which repeats the first column.
    pub fn render(&self, medium: Medium) -> String {
        let Medium::Terminal { width, .. } = medium else {
            return self.as_tab_separated();
        };
        let widths: Vec<usize> = (0..self.header.len())
            .map(|column| self.column_width(column))
            .collect();
        let blocks = split_into_blocks(&widths, width);
        // Balance the blocks of columns: find the narrowest width that needs no additional block.
        let narrowest = (1..width)
            .find(|narrower| self::split_into_blocks(&widths, *narrower).len() == blocks.len());
        let blocks = narrowest.map_or(blocks, |narrower| {
            self::split_into_blocks(&widths, narrower)
        });
        let mut text = String::new();
        for (i, columns) in blocks.iter().enumerate() {
            if i > 0 {
                text.push('\n');
            }
            self.write_block(&mut text, medium, columns, &widths);
        }
        text
    }

    fn write_block(&self, text: &mut String, medium: Medium, columns: &[usize], widths: &[usize]) {
        let header: Vec<_> = self
            .header
            .iter()
            .map(|name| ((*name).to_owned(), Tone::Strong))
            .collect();
        for row in std::iter::once(&header).chain(&self.rows) {
            for (i, column) in columns.iter().enumerate() {
                let Some((cell, tone)) = row.get(*column) else {
                    break;
                };
                text.push_str(&medium.paint(cell, *tone));
                if i + 1 < columns.len() {
                    let padding = widths[*column] - cell.chars().count() + GAP;
                    let _ = write!(text, "{:padding$}", "");
                }
            }
            text.push('\n');
        }
    }

    fn column_width(&self, column: usize) -> usize {
        let cells = self.rows.iter().filter_map(|row| row.get(column));
        cells
            .map(|(cell, _)| cell.as_str())
            .chain([self.header[column]])
            .map(|cell| cell.chars().count())
            .max()
            .unwrap_or(0)
    }

    /// Renders the table as tab-separated lines, for `cut` and `awk`.
    fn as_tab_separated(&self) -> String {
        let mut text = self.header.join("\t") + "\n";
        for row in &self.rows {
            let cells: Vec<_> = row
                .iter()
                .map(|(cell, _)| cell.replace(['\t', '\n'], " "))
                .collect();
            let _ = writeln!(text, "{}", cells.join("\t"));
        }
        text
    }
}

/// Splits the columns into blocks that fit into `width`, and returns the column indices of each
/// block. Every block begins with the first column.
fn split_into_blocks(widths: &[usize], width: usize) -> Vec<Vec<usize>> {
    let first = widths.first().copied().unwrap_or(0);
    let mut blocks = vec![vec![0]];
    let mut used = first;
    for (column, needed) in widths.iter().enumerate().skip(1) {
        let is_empty = blocks.last().is_none_or(|block| block.len() == 1);
        if !is_empty && used + GAP + needed > width {
            blocks.push(vec![0]);
            used = first;
        }
        used += GAP + needed;
        if let Some(block) = blocks.last_mut() {
            block.push(column);
        }
    }
    blocks
}

/// Formats a measured duration with a suitable unit and two or three significant digits.
pub fn short(duration: Duration) -> String {
    let seconds = duration.as_secs_f64();
    let digits = |value: f64| {
        if value < 10.0 {
            2
        } else {
            usize::from(value < 100.0)
        }
    };
    match seconds {
        0.0 => "0 s".to_owned(),
        _ if seconds >= 60.0 => {
            humantime::format_duration(Duration::from_secs(duration.as_secs())).to_string()
        }
        _ if seconds >= 1.0 => format!("{seconds:.1} s"),
        _ if seconds >= 1e-3 => format!("{:.*} ms", digits(seconds * 1e3), seconds * 1e3),
        _ => format!("{:.0} µs", seconds * 1e6),
    }
}

/// Formats a duration in the syntax of the settings, such as `1m 30s`.
pub fn setting(duration: Duration) -> String {
    humantime::format_duration(duration).to_string()
}

/// Converts a duration to fractional milliseconds, for JSON.
pub fn millis(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}

/// Returns the `percent`-th percentile by the nearest-rank method, or `None` if `durations` is
/// empty.
pub fn percentile(
    durations: impl IntoIterator<Item = Duration>,
    percent: usize,
) -> Option<Duration> {
    let mut durations: Vec<Duration> = durations.into_iter().collect();
    durations.sort_unstable();
    let rank = (durations.len() * percent).div_ceil(100);
    durations.get(rank.saturating_sub(1)).copied()
}

/// Escapes text for elements and attributes of HTML, SVG and XML. Control characters become spaces,
/// because XML forbids most of them.
pub fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '"' => escaped.push_str("&quot;"),
            // XML forbids these characters, even as references.
            '\u{fffe}' | '\u{ffff}' => escaped.push(' '),
            c if c.is_control() => escaped.push(' '),
            c => escaped.push(c),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table() -> Table {
        let mut table = Table::new(&["NODE", "ROLE", "CLOCK"]);
        for node in ["a:1", "bbbbb:22"] {
            let cells = [node, "master", "+1 ms"].map(|cell| (cell.to_owned(), Tone::Plain));
            table.row(cells.to_vec());
        }
        table
    }

    fn terminal(width: usize) -> Medium {
        Medium::Terminal {
            width,
            colours: Colours::Shown,
        }
    }

    /// Removes the colours from a text.
    fn bare(text: &str) -> String {
        let mut bare = String::new();
        let mut parts = text.split("\u{1b}[");
        bare.push_str(parts.next().unwrap_or_default());
        parts.for_each(|part| bare.push_str(part.split_once('m').map_or_default(|(_, rest)| rest)));
        bare
    }

    #[test]
    fn a_table_is_aligned_on_a_terminal_and_tab_separated_elsewhere() {
        let wide = table().render(terminal(80));
        assert_eq!(
            bare(&wide),
            "NODE      ROLE    CLOCK\na:1       master  +1 ms\nbbbbb:22  master  +1 ms\n"
        );
        assert!(wide.contains('\u{1b}'), "with a header that stands out");
        assert_eq!(
            table().render(Medium::Pipe),
            "NODE\tROLE\tCLOCK\na:1\tmaster\t+1 ms\nbbbbb:22\tmaster\t+1 ms\n"
        );
    }

    #[test]
    fn a_table_that_is_too_wide_is_split_and_repeats_its_first_column() {
        let narrow = bare(&table().render(terminal(20)));
        let expected = "NODE      ROLE\na:1       master\nbbbbb:22  master\n\n\
                        NODE      CLOCK\na:1       +1 ms\nbbbbb:22  +1 ms\n";
        assert_eq!(narrow, expected);
        // On a terminal narrower than any column everything is still shown.
        assert_eq!(bare(&table().render(terminal(1))), expected);
    }

    /// The bug: each line contained one word.
    #[test]
    fn unknown_terminal_size_uses_a_default() {
        assert_eq!(
            (
                width_or_default(0),
                width_or_default(1),
                width_or_default(132)
            ),
            (80, 1, 132)
        );
    }

    #[test]
    fn text_is_wrapped_only_on_a_terminal() {
        let filled = terminal(14).fill("- ", "one two three four");
        assert_eq!(filled, "- one two\n    three four");
        assert_eq!(
            Medium::Pipe.fill("- ", "one two three four"),
            "- one two three four"
        );
        let lines = terminal(14).lines("it: ", "one two three\n  four five six\nseven");
        assert_eq!(lines, "it: one two\n    three\n  four five\n    six\nseven");
        assert_eq!(Medium::Pipe.lines("it: ", "one\n  two"), "it: one\n  two");
    }

    /// A command that is cut after `env` prints the environment, and its rest acts on other nodes.
    #[test]
    fn backticks_in_an_owner_or_a_name_do_not_let_a_command_be_wrapped() {
        for text in ["a b", "a `b", "a` b", "a `", r"a b\"] {
            let command = format!("`env A= redlock break {} --yes`", crate::quote(text));
            let filled = terminal(10).fill("", &format!("{text} holds it; {command} removes it"));
            assert!(
                filled.ends_with(&format!("{command}\n    removes\n    it")),
                "{filled}"
            );
        }
    }

    #[test]
    fn percentiles_use_the_nearest_rank_without_interpolation() {
        let values = || (1..=200).rev().map(Duration::from_millis);
        for (percent, millis) in [(0, 1), (50, 100), (99, 198), (100, 200)] {
            assert_eq!(
                percentile(values(), percent),
                Some(Duration::from_millis(millis)),
                "{percent}"
            );
        }
        assert_eq!(percentile([], 50), None);
    }

    #[test]
    fn markup_in_element_text_is_escaped() {
        assert_eq!(
            escaped("\"a\" < b & c\u{1b}\n"),
            "&quot;a&quot; &lt; b &amp; c  "
        );
    }

    #[test]
    fn durations_are_formatted_with_a_unit_that_fits_their_magnitude() {
        let table = [
            (Duration::ZERO, "0 s"),
            (Duration::from_nanos(180_400), "180 µs"),
            (Duration::from_micros(1_234), "1.23 ms"),
            (Duration::from_micros(12_340), "12.3 ms"),
            (Duration::from_micros(123_400), "123 ms"),
            (Duration::from_millis(18_240), "18.2 s"),
            (Duration::from_millis(3_723_900), "1h 2m 3s"),
        ];
        for (duration, text) in table {
            assert_eq!(short(duration), text);
        }
    }
}
