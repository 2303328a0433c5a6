//! The text of a scenario file: positions in it, and errors that name them and hide secrets.

use std::fmt;
use std::ops::Range;

use redlock_quorum::internal::{describe_syntax_error, redact_rejected};
use serde::de::DeserializeOwned;
use toml::de::{DeTable, DeValue, Deserializer};
use toml::{Spanned, Value};

/// A field whose value is not validated yet, because its bounds can depend on other fields.
pub(super) type Field = Option<Spanned<Value>>;

/// A position in a file: the file's name, a line and a column.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Position {
    file: String,
    /// The line number. Lines and columns are counted from 1, and columns count characters.
    line: usize,
    column: usize,
}

/// An error in a scenario file, with its position.
#[derive(Debug)]
pub(super) struct ScenarioError {
    position: Position,
    text: String,
}

/// A scenario file.
pub(super) struct Source<'a> {
    file: &'a str,
    text: &'a str,
    /// The offset at which each line begins.
    line_starts: Vec<usize>,
}

impl Position {
    /// The position of a fault that no file describes.
    pub(super) const NONE: Self = Self {
        file: String::new(),
        line: 0,
        column: 0,
    };

    /// Whether the position is in a file that the user can open. The faults of the demo and of the
    /// built-in scenarios are not.
    pub(crate) fn is_in_file(&self) -> bool {
        !self.file.is_empty() && super::BUILT_IN.iter().all(|(name, _)| *name != self.file)
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.file, self.line, self.column)
    }
}

impl fmt::Display for ScenarioError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.position, self.text)
    }
}

impl<'a> Source<'a> {
    pub(super) fn new(file: &'a str, text: &'a str) -> Self {
        let mut line_starts = vec![0];
        line_starts.extend(text.match_indices('\n').map(|(at, _)| at + 1));
        Self {
            file,
            text,
            line_starts,
        }
    }

    /// Parses the text. The error never quotes it.
    pub(super) fn parse(&self) -> Result<Spanned<DeTable<'a>>, ScenarioError> {
        DeTable::parse(self.text).map_err(|error| {
            let (offset, problem) = describe_syntax_error(self.text, &error);
            self.error(&(offset..offset), format_args!("not TOML: {problem}"))
        })
    }

    pub(super) fn deserialize<T: DeserializeOwned>(
        &self,
        mut document: Spanned<DeTable<'_>>,
    ) -> Result<T, ScenarioError> {
        if let Ok(value) = T::deserialize(Deserializer::from(document.clone())) {
            return Ok(value);
        }
        // serde quotes an unknown key or a misplaced string, so the error is taken from a redacted
        // document. That has the same structure, and fails in the same place.
        redact_table(document.get_mut());
        T::deserialize(Deserializer::from(document))
            .map_err(|error| self.error(&error.span().unwrap_or_default(), error.message()))
    }

    /// Validates a field, if it is present. `parse` returns what the value must be.
    pub(super) fn read<T>(
        &self,
        name: &str,
        field: Field,
        parse: impl FnOnce(&Value) -> Result<T, String>,
    ) -> Result<Option<T>, ScenarioError> {
        let parsed = field.map(|value| self.read_value(name, &value, parse));
        parsed.transpose()
    }

    /// Like [`read`](Self::read), for a field that serde has required.
    pub(super) fn read_value<T>(
        &self,
        name: &str,
        value: &Spanned<Value>,
        parse: impl FnOnce(&Value) -> Result<T, String>,
    ) -> Result<T, ScenarioError> {
        parse(value.get_ref()).map_err(|expected| {
            let shown = format_value(value.get_ref());
            self.error(&value.span(), format_args!("{name}: {shown}; {expected}"))
        })
    }

    pub(super) fn error(&self, span: &Range<usize>, text: impl fmt::Display) -> ScenarioError {
        ScenarioError {
            position: self.position(span),
            text: text.to_string(),
        }
    }

    pub(super) fn position(&self, span: &Range<usize>) -> Position {
        let start = self.text.floor_char_boundary(span.start);
        let line = self.line_starts.partition_point(|at| *at <= start);
        Position {
            file: self.file.to_owned(),
            line,
            column: self.text[self.line_starts[line - 1]..start].chars().count() + 1,
        }
    }
}

/// Formats a value for an error message.
pub(super) fn format_value(value: &Value) -> String {
    match value {
        Value::String(text) => format!("{:?}", redact_rejected(text)),
        Value::Integer(number) => number.to_string(),
        Value::Float(number) => format!("{number:?}"),
        Value::Boolean(is) => is.to_string(),
        Value::Datetime(date) => date.to_string(),
        Value::Array(items) => {
            let items = Vec::from_iter(items.iter().map(format_value));
            format!("[{}]", items.join(", "))
        }
        Value::Table(_) => "a table".to_owned(),
    }
}

fn redact_table(table: &mut DeTable<'_>) {
    for (mut key, mut value) in std::mem::take(table) {
        *key.get_mut() = redact_rejected(key.get_ref()).into();
        redact_value(value.get_mut());
        table.insert(key, value);
    }
}

fn redact_value(value: &mut DeValue<'_>) {
    match value {
        DeValue::String(text) => *text = redact_rejected(text).into(),
        DeValue::Table(table) => redact_table(table),
        DeValue::Array(items) => items
            .iter_mut()
            .for_each(|item| redact_value(item.get_mut())),
        DeValue::Integer(_) | DeValue::Float(_) | DeValue::Boolean(_) | DeValue::Datetime(_) => {}
    }
}
