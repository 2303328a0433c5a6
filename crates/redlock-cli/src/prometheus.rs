//! Helpers for the Prometheus text format, as read by the node exporter's textfile collector.

use std::fmt::Write as _;

/// Appends the `HELP` and `TYPE` lines of a gauge. The caller appends the samples.
pub(crate) fn write_gauge_header(text: &mut String, name: &str, help: &str) {
    let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} gauge");
}

/// Escapes a label value.
pub(crate) fn escape_label_value(label: &str) -> String {
    label
        .replace('\\', r"\\")
        .replace('"', "\\\"")
        .replace('\n', r"\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_values_are_escaped() {
        assert_eq!(escape_label_value("a\"b\\c\nd:1"), r#"a\"b\\c\nd:1"#);
    }
}
