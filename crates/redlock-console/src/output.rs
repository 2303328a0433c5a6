//! Results on stdout: coloured tables on a terminal, tab-separated lines elsewhere, JSON on request.
//! Durations as people, settings and JSON read them.

use std::fmt::Write as _;
use std::io::{self, IsTerminal, Write as _};
use std::time::Duration;

use crossterm::style::Stylize as _;
use crossterm::terminal;

use crate::failure::Failure;

/// Width of a terminal that does not report one.
const WIDTH: usize = 80;
/// Blanks between two columns.
const GAP: usize = 2;
/// Indentation of continued lines.
const INDENT: usize = 4;

/// The kind of output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Medium {
    /// Colours, and lines that are wrapped.
    Terminal {
        /// In characters.
        width: usize,
        /// Whether text may have colours.
        colours: Colours,
    },
    /// A file or another program: no decoration.
    Pipe,
}

/// What the user wants to see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Colours {
    /// The colour of each text's tone.
    Shown,
    /// No colours and no other decoration.
    Unwanted,
}

impl Colours {
    /// By `NO_COLOR` (no-color.org), and by `TERM=dumb` of terminals that would print the codes.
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

/// The meaning of a piece of text, from which its colour follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tone {
    /// Nothing special.
    Plain,
    /// Unimportant as long as all is well.
    Faint,
    /// To be read first.
    Strong,
    /// As it should be.
    Good,
    /// To be looked at.
    Doubtful,
    /// Wrong.
    Bad,
}

impl Medium {
    /// That of results.
    pub fn of_stdout() -> Self {
        Self::of(&io::stdout())
    }

    /// That of messages and questions.
    pub fn of_stderr() -> Self {
        Self::of(&io::stderr())
    }

    fn of(stream: &impl IsTerminal) -> Self {
        if !stream.is_terminal() {
            return Self::Pipe;
        }
        Self::Terminal {
            width: width(terminal::size().map_or(0, |(columns, _)| columns)),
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

    /// Text in the colour of its tone.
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

    /// A paragraph of wrapped lines behind a coloured `word`.
    pub fn paragraph(self, word: &str, tone: Tone, text: &str) -> String {
        let filled = self.fill(&format!("{word}: "), text);
        let rest = filled.strip_prefix(word).unwrap_or_default();
        format!("{}{rest}", self.paint(word, tone))
    }

    /// Text of several lines, each with its own indentation, the first behind `head`.
    pub fn lines(self, head: &str, text: &str) -> String {
        let filled = text.lines().enumerate().map(|(i, line)| {
            let unindented = line.trim_start();
            let indent = &line[..line.len() - unindented.len()];
            self.fill(if i == 0 { head } else { indent }, unindented)
        });
        filled.collect::<Vec<_>>().join("\n")
    }

    /// Text wrapped to the width, the first line behind `head` and all others indented.
    pub fn fill(self, head: &str, text: &str) -> String {
        let Self::Terminal { width, .. } = self else {
            return format!("{head}{text}");
        };
        let mut filled = head.to_owned();
        let mut column = head.chars().count();
        for (i, word) in text.split(' ').enumerate() {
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

/// A terminal whose size was never set reports 0, as under `script` or `docker run -t` without a client.
fn width(columns: u16) -> usize {
    if columns == 0 {
        WIDTH
    } else {
        usize::from(columns)
    }
}

/// Prints a result. A reader that closes the pipe early is no failure.
pub fn print(text: &str) -> Result<(), Failure> {
    print_on(text).map(drop)
}

/// As [`print()`], and returns whether anybody still reads.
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

/// Prints one JSON value, indented because people read it as well.
pub fn print_json(value: &serde_json::Value) -> Result<(), Failure> {
    print(&format!("{value:#}\n"))
}

/// For whom a result is printed.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Format {
    /// Print one JSON object instead.
    #[arg(long)]
    json: bool,
}

impl Format {
    /// Whether a program reads it.
    pub fn is_json(self) -> bool {
        self.json
    }

    /// Prints a result: `value` for programs, `text` for people.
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

/// The cell of a table with nothing special.
pub fn plain(text: &(impl ToString + ?Sized)) -> (String, Tone) {
    (text.to_string(), Tone::Plain)
}

/// The cell of a value that may not be known.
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
    /// A table without rows.
    pub fn new(header: &[&'static str]) -> Self {
        Self {
            header: header.to_vec(),
            rows: Vec::new(),
        }
    }

    /// Adds a row with a cell for each column. The last cells may be left out.
    pub fn row(&mut self, cells: Vec<(String, Tone)>) {
        debug_assert!(cells.len() <= self.header.len());
        self.rows.push(cells);
    }

    /// Renders the table. Where the table is wider than the terminal, the remaining columns follow below,
    /// with the first column repeated.
    pub fn render(&self, medium: Medium) -> String {
        let Medium::Terminal { width, .. } = medium else {
            return self.as_lines();
        };
        let widths: Vec<usize> = (0..self.header.len())
            .map(|column| self.width(column))
            .collect();
        let blocks = blocks(&widths, width);
        // As few blocks as possible, all about equally wide.
        let narrowest =
            (1..width).find(|narrower| self::blocks(&widths, *narrower).len() == blocks.len());
        let blocks = narrowest.map_or(blocks, |narrower| self::blocks(&widths, narrower));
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

    fn width(&self, column: usize) -> usize {
        let cells = self.rows.iter().filter_map(|row| row.get(column));
        cells
            .map(|(cell, _)| cell.as_str())
            .chain([self.header[column]])
            .map(|cell| cell.chars().count())
            .max()
            .unwrap_or(0)
    }

    /// Tab-separated, for `cut` and `awk`.
    fn as_lines(&self) -> String {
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

/// The columns of each block. Every block begins with the first column.
fn blocks(widths: &[usize], width: usize) -> Vec<Vec<usize>> {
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

/// A measured duration with a fitting unit and two or three digits.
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

/// A duration as settings write it.
pub fn setting(duration: Duration) -> String {
    humantime::format_duration(duration).to_string()
}

/// Milliseconds with their fraction, for JSON.
pub fn millis(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}

/// The smallest duration that is not exceeded by `percent` of a hundred; `None` if there are none.
pub fn percentile(
    durations: impl IntoIterator<Item = Duration>,
    percent: usize,
) -> Option<Duration> {
    let mut durations: Vec<Duration> = durations.into_iter().collect();
    durations.sort_unstable();
    let rank = (durations.len() * percent).div_ceil(100);
    durations.get(rank.saturating_sub(1)).copied()
}

/// A text for HTML, SVG and XML, in elements and attributes. XML allows no control characters at all.
pub fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '"' => escaped.push_str("&quot;"),
            c if c.is_control() => escaped.push(' '),
            c => escaped.push(c),
        }
    }
    escaped
}

#[cfg(test)]
mod tests;
