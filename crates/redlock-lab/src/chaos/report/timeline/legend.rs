//! The legend of the timeline, which explains only what the timeline shows.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use redlock_console::output::escaped;

/// An entry of the legend: the CSS classes of a shape, and its meaning.
pub(super) type Entry<'a> = (&'a str, &'a str);

pub(super) const INSTANCES: [Entry<'_>; 9] = [
    ("paused", "paused"),
    ("cut", "partitioned"),
    ("down", "killed"),
    ("way cut", "partitioned from nodes"),
    ("way link", "degraded network"),
    ("mark lost", "exited"),
    ("successor", "lock expired and was taken over"),
    ("stall", "stalled"),
    ("mark damage", "time that the check names"),
];

pub(super) const NODES: [Entry<'_>; 13] = [
    ("up", "up"),
    ("down", "down"),
    ("paused", "paused"),
    ("cut", "partitioned"),
    ("link", "degraded network"),
    ("memory", "out of memory"),
    ("clock", "clock drift"),
    ("quarantined", "in quarantine"),
    ("command", "your command"),
    ("mark restarted", "restart"),
    ("mark other", "script flush"),
    ("mark clock", "clock jump"),
    ("mark flushed", "FLUSHALL"),
];

pub(super) const CLIENTS: [Entry<'_>; 10] = [
    ("holding", "holding"),
    ("waiting", "waiting"),
    ("mark lost", "lease lost"),
    ("paused", "paused"),
    ("cut", "partitioned"),
    ("down", "killed"),
    ("way cut", "partitioned from nodes"),
    ("way link", "degraded network"),
    ("overlap", "overlap"),
    ("violation", "violation"),
];

/// A legend under construction, with one line for each group of lanes.
#[derive(Default)]
pub(super) struct Legend {
    /// The classes of the shapes that were drawn since the last line.
    drawn: BTreeSet<String>,
    html: String,
}

impl Legend {
    pub(super) fn handle_drawn(&mut self, class: &str) {
        self.drawn.insert(class.to_owned());
    }

    /// Adds a line with those of `entries` that were drawn since the last line, if there are any.
    pub(super) fn add_line(&mut self, title: &str, entries: &[Entry<'_>]) {
        let drawn = std::mem::take(&mut self.drawn);
        let mut line = String::new();
        for (class, meaning) in entries.iter().filter(|(class, _)| drawn.contains(*class)) {
            let meaning = escaped(meaning);
            let _ = write!(line, " <span><i class=\"{class}\"></i>{meaning}</span>");
        }
        if !line.is_empty() {
            let _ = write!(self.html, "<p class=\"legend\"><b>{title}</b>{line}</p>");
        }
    }

    pub(super) fn into_html(self) -> String {
        self.html
    }
}
