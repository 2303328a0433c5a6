//! Gauges in the text format of Prometheus, as its node exporter reads them from a file.

use std::fmt::Write as _;

/// Begins a gauge, whose values follow.
pub(crate) fn begin(text: &mut String, name: &str, help: &str) {
    let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} gauge");
}

/// The value of a label.
pub(crate) fn escaped(label: &str) -> String {
    label
        .replace('\\', r"\\")
        .replace('"', "\\\"")
        .replace('\n', r"\n")
}

#[cfg(test)]
mod tests;
