//! Writing of proposals into a settings file, preserving its comments and formatting.

use std::fs::File;
use std::io::{Seek as _, Write as _};
use std::path::Path;
use std::{fs, io};

use redlock_console::Failure;
use toml_edit::{DocumentMut, TomlError, value};

use super::proposals::{Proposal, Value};

/// Checks that the file is writable and is valid TOML. Called before the measurement starts.
pub(super) fn check_writable_toml(path: &Path) -> Result<(), Failure> {
    File::options()
        .write(true)
        .open(path)
        .map_err(Failure::refused("write the settings file"))?;
    read(path).map(drop)
}

pub(super) fn read(path: &Path) -> Result<DocumentMut, Failure> {
    fs::read_to_string(path)
        .and_then(|text| parse(&text))
        .map_err(Failure::refused("read the settings file"))
}

/// Parses a settings file. An error names its line, but does not quote it as the parser would,
/// because the line may contain a password.
fn parse(text: &str) -> io::Result<DocumentMut> {
    text.parse().map_err(|error: TomlError| {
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

/// The byte order mark that some editors write. The TOML parser drops it, so it has to be restored
/// after an edit, like CRLF line endings.
const BYTE_ORDER_MARK: &str = "\u{feff}";

fn apply_to_toml<'a>(
    text: &str,
    values: impl Iterator<Item = (&'a str, Value)>,
) -> io::Result<String> {
    let mut document = parse(text)?;
    for (setting, new) in values {
        let mut new = match new {
            Value::Time(_) => value(new.to_string()),
            Value::Share(share) => value(share),
        };
        // Keep the value's "decor", which holds its trailing comment.
        if let (Some(old), Some(new)) = (
            document.get(setting).and_then(|old| old.as_value()),
            new.as_value_mut(),
        ) {
            *new.decor_mut() = old.decor().clone();
        }
        document[setting] = new;
    }
    let mark = if text.starts_with(BYTE_ORDER_MARK) {
        BYTE_ORDER_MARK
    } else {
        ""
    };
    Ok(format!(
        "{mark}{}",
        restore_line_endings(
            text.trim_start_matches(BYTE_ORDER_MARK),
            document.to_string().trim_start_matches(BYTE_ORDER_MARK)
        )
    ))
}

/// Restores the line endings of `before` in `edited`, because the parser normalizes them. A new
/// line gets the ending of the line above it.
fn restore_line_endings(before: &str, edited: &str) -> String {
    // Match lines by their key, which an edit does not change.
    let name = |line: &str| line.split('=').next().unwrap_or_default().trim().to_owned();
    let end = |line: &str| if line.ends_with("\r\n") { "\r\n" } else { "\n" };
    let mut known = before.split_inclusive('\n');
    let mut text = String::with_capacity(before.len());
    let mut last = before.split_inclusive('\n').next().map_or("\n", end);
    for line in edited.split_inclusive('\n') {
        let mut ahead = known.clone();
        if let Some(same) = ahead.find(|known| name(known) == name(line)) {
            (known, last) = (ahead, end(same));
        }
        match line.strip_suffix('\n') {
            Some(line) => text.extend([line.trim_end_matches('\r'), last]),
            None => text.push_str(line),
        }
    }
    text
}

#[cfg(test)]
mod tests;
