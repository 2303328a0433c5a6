//! Writing of proposals into a settings file. The text is edited in place, because printing a parsed
//! document would reorder dotted keys and change line endings.

use std::fs::File;
use std::io::{Seek as _, Write as _};
use std::ops::Range;
use std::path::Path;
use std::{fs, io};

use redlock_console::Failure;
use toml_edit::{Document, Item, TomlError};

use super::proposals::{Proposal, Value};

/// The table that has the settings in a service's own file.
const SERVICE_TABLE: &str = "redlock";
/// The byte order mark that some editors write.
const BYTE_ORDER_MARK: &str = "\u{feff}";

/// Checks that the file is writable and is valid TOML. Called before the measurement starts.
pub(super) fn check_writable_toml(path: &Path) -> Result<(), Failure> {
    File::options()
        .write(true)
        .open(path)
        .map_err(Failure::refused("write the settings file"))?;
    read_setting_names(path).map(drop)
}

/// Returns the names of the settings that the file has.
pub(super) fn read_setting_names(path: &Path) -> Result<Vec<String>, Failure> {
    fs::read_to_string(path)
        .and_then(|text| setting_names(&text))
        .map_err(Failure::refused("read the settings file"))
}

fn setting_names(text: &str) -> io::Result<Vec<String>> {
    let document = parse(text)?;
    let table = service_table(&document).unwrap_or(document.as_item());
    let entries = table.as_table_like().into_iter().flat_map(|it| it.iter());
    Ok(entries.map(|(name, _)| name.to_owned()).collect())
}

fn service_table<'a>(document: &'a Document<&str>) -> Option<&'a Item> {
    document.get(SERVICE_TABLE).filter(|it| it.is_table_like())
}

/// Parses a settings file. An error names its line, but does not quote it as the parser would,
/// because the line may contain a password.
fn parse(text: &str) -> io::Result<Document<&str>> {
    Document::parse(text).map_err(|error: TomlError| {
        let before = error.span().and_then(|span| text.get(..span.start));
        let line = before.unwrap_or_default().matches('\n').count() + 1;
        io::Error::other(format!("line {line}: not TOML: {}", error.message()))
    })
}

pub(super) fn write_proposals(path: &Path, proposals: &[Proposal]) -> Result<(), Failure> {
    let text = read_and_edit(path, proposals)?;
    overwrite(path, text.as_bytes()).map_err(Failure::refused("write the settings file"))
}

/// Overwrites the file in place, which preserves its owner, mode and links. If the write fails, as
/// on a full disk, the old content is restored.
fn overwrite(path: &Path, text: &[u8]) -> io::Result<()> {
    let before = fs::read(path)?;
    let mut file = File::options().write(true).open(path)?;
    if let Err(error) = file.write_all(text) {
        file.rewind()?;
        file.write_all(&before)?;
        file.set_len(before.len() as u64)?;
        return Err(error);
    }
    file.set_len(text.len() as u64)
}

fn read_and_edit(path: &Path, proposals: &[Proposal]) -> Result<String, Failure> {
    let text = fs::read_to_string(path).map_err(Failure::refused("read the settings file"))?;
    let text = apply_to_toml(
        &text,
        proposals
            .iter()
            .map(|proposal| (proposal.setting, proposal.proposed_value())),
    );
    text.map_err(Failure::refused("change the settings file"))
}

fn apply_to_toml<'a>(
    text: &str,
    values: impl Iterator<Item = (&'a str, Value)>,
) -> io::Result<String> {
    let mut text = text.to_owned();
    for (setting, value) in values {
        let value = match value {
            Value::Time(_) => format!("\"{value}\""),
            Value::Share(share) => format!("{share:?}"),
        };
        let edit = plan_edit(&parse(&text)?, setting, value);
        text.replace_range(edit.range, &edit.text);
    }
    Ok(text)
}

/// The replacement of a part of a file.
struct Edit {
    range: Range<usize>,
    text: String,
}

/// Replaces the value of a setting, or else adds the setting after the last value of its table.
fn plan_edit(document: &Document<&str>, setting: &str, value: String) -> Edit {
    let text = document.raw();
    let service = service_table(document);
    let table = service.unwrap_or(document.as_item());
    if let Some(range) = table.get(setting).and_then(Item::span) {
        return Edit { range, text: value };
    }
    let assignment = format!("{setting} = {value}");
    let values = table.as_table_like().into_iter();
    let values = values.flat_map(|table| table.get_values());
    let last = values.filter_map(|(_, it)| Some(it.span()?.end)).max();
    let span = table.span().unwrap_or_default();
    match (service, last) {
        (Some(Item::Value(_)), Some(last)) => Edit::insert(last, format!(", {assignment}")),
        (Some(Item::Value(_)), None) => Edit::insert(span.start + "{".len(), assignment),
        (Some(Item::Table(table)), Some(last)) if table.is_dotted() => {
            Edit::add_lines(text, last, &[&format!("{SERVICE_TABLE}.{assignment}")])
        }
        (_, Some(last)) => Edit::add_lines(text, last, &[&assignment]),
        // Only headers such as `[redlock.retry]` name the table.
        (Some(Item::Table(table)), None) if table.is_implicit() => {
            let header = format!("[{SERVICE_TABLE}]");
            Edit::add_lines(text, text.trim_end().len(), &["", &header, &assignment])
        }
        (Some(_), None) => Edit::add_lines(text, span.end, &[&assignment]),
        (None, None) => {
            let start = text.len() - text.trim_start_matches(BYTE_ORDER_MARK).len();
            Edit::insert(start, assignment + line_ending(text))
        }
    }
}

impl Edit {
    fn insert(at: usize, text: String) -> Self {
        Self {
            range: at..at,
            text,
        }
    }

    /// Adds `lines` below the line of `text` that contains `offset`.
    fn add_lines(text: &str, offset: usize, lines: &[&str]) -> Self {
        let rest = &text[offset..];
        let end = offset + rest.find(['\r', '\n']).unwrap_or(rest.len());
        let ending = line_ending(if end < text.len() { rest } else { text });
        Self::insert(end, format!("{ending}{}", lines.join(ending)))
    }
}

/// Returns the ending of the first line.
fn line_ending(text: &str) -> &'static str {
    match text.split_once('\n') {
        Some((line, _)) if line.ends_with('\r') => "\r\n",
        Some(_) | None => "\n",
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn writing_settings_preserves_the_rest_of_the_file() {
        let before = "# Ours.\nttl = \"1m\"  # why\n\n# max_ttl = \"20s\"\n\n[retry]\nfirst = '5ms' # kept\n\n[[nodes]]\n\
                      url = \"redis://a\"\n";
        let values = [
            ("ttl", Value::Time(Duration::from_secs(10))),
            ("clock_drift_factor", Value::Share(0.01)),
        ];
        let after = apply_to_toml(before, values.into_iter()).unwrap();
        let expected = "# Ours.\nttl = \"10s\"  # why\nclock_drift_factor = 0.01\n\n# max_ttl = \"20s\"\n\n\
                        [retry]\nfirst = '5ms' # kept\n\n[[nodes]]\nurl = \"redis://a\"\n";
        assert_eq!(after, expected);
        assert!(apply_to_toml("ttl = ", values.into_iter()).is_err());
        let of_windows = |text: &str| format!("{BYTE_ORDER_MARK}{}", text.replace('\n', "\r\n"));
        assert_eq!(
            apply_to_toml(&of_windows(before), values.into_iter()).unwrap(),
            of_windows(expected)
        );
        // The bug: one CRLF line ending converted all other lines to CRLF.
        let mixed = |text: &str| {
            text.replace("# Ours.\n", "# Ours.\r\n")
                .replace("# kept\n", "# kept\r\n")
        };
        assert_eq!(
            apply_to_toml(&mixed(before), values.into_iter()).unwrap(),
            mixed(expected)
        );
    }

    /// Each text shows the edit as `«old|new»`.
    #[test]
    fn only_the_redlock_table_of_a_services_file_is_edited() {
        let own = "ttl = 5\nlog.level = 1\nmotd = '''\n[redlock]\n'''\nlog . file = 2\n";
        for table in [
            "[redlock]\n  ttl = «'1s'|\"10s\"» # why\n[cache]\nttl = 1\n",
            "[redlock]\nnodes = [\n  'a',\n] # why«|\nttl = \"10s\"»\n\n[cache]\n",
            "[redlock] # why«|\nttl = \"10s\"»\n[redlock.retry]\nfirst = '1ms'",
            "[redlock]\nretry.first = '1ms'«|\nttl = \"10s\"»",
            "redlock.ttl = «'1s'|\"10s\"»\n",
            "redlock.quorum = 2«|\nredlock.ttl = \"10s\"»\nport = 80\n",
            "redlock = { ttl = «'1s'|\"10s\"» }\n",
            "redlock = { quorum = 2«|, ttl = \"10s\"» }\n",
            "redlock = {«|ttl = \"10s\"»}\n",
            "[[redlock.nodes]]\nurl = 'a' # why«|\n\n[redlock]\nttl = \"10s\"»\n",
        ] {
            assert_ttl_edit(&format!("{own}{table}"));
        }
        assert_ttl_edit("«|ttl = \"10s\"\n»# Ours.\n[[nodes]]\nurl = 'a'\n");
        let names = setting_names(&format!("{own}[redlock]\nquorum = 2")).unwrap();
        assert_eq!(names, ["quorum"]);
    }

    #[track_caller]
    fn assert_ttl_edit(text: &str) {
        let of_windows = format!("{BYTE_ORDER_MARK}{}", text.replace('\n', "\r\n"));
        for text in [text, &of_windows] {
            let parts: Vec<_> = text.split(['«', '|', '»']).collect();
            let [before, after] = [1, 2].map(|part| [parts[0], parts[part], parts[3]].concat());
            let ttl = [("ttl", Value::Time(Duration::from_secs(10)))];
            assert_eq!(apply_to_toml(&before, ttl.into_iter()).unwrap(), after);
        }
    }
}
