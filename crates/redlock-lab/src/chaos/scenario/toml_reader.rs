//! A reader for the TOML tables of a scenario file. It tracks the line and column of each value,
//! and collects errors so that all of them can be reported at once.

use std::cell::RefCell;
use std::fmt;
use std::ops::Range as Bytes;
use std::rc::Rc;

use redlock_quorum::redact_rejected;
use toml::Spanned;
use toml::de::{DeArray, DeTable, DeValue};

/// The maximum length of a word for which a spelling suggestion is computed. The comparison takes
/// quadratic time.
const COMPARED_BYTES_MAX: usize = 64;

/// The maximum number of reported errors. A file that was named by mistake has an error in every
/// line.
pub(super) const ERRORS_MAX: usize = 100;

/// A position in a file: the file's name, a line and a column.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    file: String,
    /// The line number. Lines and columns are counted from 1, and columns count characters.
    line: usize,
    column: usize,
}

impl Position {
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

/// An error in a scenario file, with its position.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ScenarioError {
    pub(super) position: Position,
    pub(super) text: String,
}

impl fmt::Display for ScenarioError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.position, self.text)
    }
}

/// The name and lines of a scenario file, and the errors found in it so far.
#[derive(Debug)]
pub(super) struct SourceFile<'a> {
    file: &'a str,
    /// The offset at which each line begins.
    line_starts: Vec<usize>,
    /// The offsets of the bytes that continue a character, and so do not count as columns.
    continuation_bytes: Vec<usize>,
    errors: RefCell<Vec<ScenarioError>>,
}

impl<'a> SourceFile<'a> {
    pub(super) fn new(file: &'a str, text: &str) -> Rc<Self> {
        let mut line_starts = vec![0];
        line_starts.extend(text.match_indices('\n').map(|(at, _)| at + 1));
        let continuations = (0..text.len()).filter(|at| !text.is_char_boundary(*at));
        Rc::new(Self {
            file,
            line_starts,
            continuation_bytes: continuations.collect(),
            errors: RefCell::default(),
        })
    }

    pub(super) fn position(&self, span: &Bytes<usize>) -> Position {
        let line = self.line_starts.partition_point(|at| *at <= span.start);
        let line_start = self.line_starts[line - 1];
        Position {
            file: self.file.to_owned(),
            line,
            column: self.chars_before(span.start) - self.chars_before(line_start) + 1,
        }
    }

    fn chars_before(&self, offset: usize) -> usize {
        offset - self.continuation_bytes.partition_point(|at| *at < offset)
    }

    pub(super) fn add_error(&self, position: Position, text: impl fmt::Display) {
        self.errors.borrow_mut().push(ScenarioError {
            position,
            text: text.to_string(),
        });
    }

    /// Takes the recorded errors, and returns the first [`ERRORS_MAX`] by position, and a note if there
    /// are more.
    pub(super) fn take_errors(&self) -> Vec<ScenarioError> {
        let mut mistakes = self.errors.take();
        mistakes.sort();
        mistakes.dedup();
        mistakes.truncate(ERRORS_MAX + 1);
        if let Some(first_omitted) = mistakes.get_mut(ERRORS_MAX) {
            first_omitted.text =
                format!("stopped after {ERRORS_MAX} errors; is this a scenario file?");
        }
        mistakes
    }
}

/// A reader for one TOML table. It tracks the fields that have not been consumed yet.
pub(super) struct TableReader<'a, 'v> {
    pub(super) source: Rc<SourceFile<'a>>,
    /// The position of the table itself.
    pub(super) position: Position,
    /// The table's name followed by a dot, for error messages. Empty for the top level.
    prefix: &'static str,
    unread: Vec<(&'v str, Position, &'v Spanned<DeValue<'v>>)>,
    /// The field names that the parser has requested so far, for spelling suggestions.
    known: Vec<&'static str>,
}

impl<'a, 'v> TableReader<'a, 'v> {
    pub(super) fn new(
        source: &Rc<SourceFile<'a>>,
        prefix: &'static str,
        span: &Bytes<usize>,
        table: &'v DeTable<'v>,
    ) -> Self {
        let field = |(key, value): (&'v Spanned<_>, _)| {
            let name: &'v std::borrow::Cow<'v, str> = key.get_ref();
            (name.as_ref(), source.position(&key.span()), value)
        };
        let left = table.iter().map(field).collect();
        Self {
            source: Rc::clone(source),
            position: source.position(span),
            prefix,
            unread: left,
            known: Vec::new(),
        }
    }

    /// Consumes a field and returns its unparsed value.
    pub(super) fn take_raw(&mut self, name: &'static str) -> Option<&'v Spanned<DeValue<'v>>> {
        self.known.push(name);
        let at = self.unread.iter().position(|(field, ..)| *field == name)?;
        Some(self.unread.swap_remove(at).2)
    }

    /// Consumes and parses a field, and returns its value and position. Returns `None` if the field
    /// is absent or invalid. An invalid value is also recorded as an error.
    pub(super) fn read_optional<T>(
        &mut self,
        name: &'static str,
        read: impl FnOnce(&DeValue<'_>) -> Result<T, String>,
    ) -> Option<(T, Position)> {
        let value = self.take_raw(name)?;
        let position = self.source.position(&value.span());
        match read(value.get_ref()) {
            Ok(read) => Some((read, position)),
            Err(expected) => {
                let text = format!(
                    "{}{name}: {}; {expected}",
                    self.prefix,
                    format_value(value.get_ref())
                );
                self.source.add_error(position, text);
                None
            }
        }
    }

    /// Consumes a field like [`read_optional`](Self::read_optional), and returns its value or
    /// `default`.
    pub(super) fn read_or_default<T>(
        &mut self,
        name: &'static str,
        default: T,
        read: impl FnOnce(&DeValue<'_>) -> Result<T, String>,
    ) -> T {
        self.read_optional(name, read)
            .map_or(default, |(value, _)| value)
    }

    /// Consumes a field like [`read_optional`](Self::read_optional), but records an error if the
    /// field is absent.
    pub(super) fn read_required<T>(
        &mut self,
        name: &'static str,
        what: &str,
        read: impl FnOnce(&DeValue<'_>) -> Result<T, String>,
    ) -> Option<(T, Position)> {
        if !self.unread.iter().any(|(field, ..)| *field == name) {
            self.add_error(format_args!("{what} needs {name}"));
        }
        self.read_optional(name, read)
    }

    /// Consumes a field like [`read_required`](Self::read_required), and stores its value in
    /// `place`.
    pub(super) fn read_into<T>(
        &mut self,
        name: &'static str,
        what: &str,
        place: &mut T,
        read: impl FnOnce(&DeValue<'_>) -> Result<T, String>,
    ) {
        if let Some((value, _)) = self.read_required(name, what, read) {
            *place = value;
        }
    }

    /// Consumes a field that must be a table, and returns a reader for that table.
    pub(super) fn read_table(
        &mut self,
        name: &'static str,
        prefix: &'static str,
    ) -> Option<TableReader<'a, 'v>> {
        let value = self.take_raw(name)?;
        let Some(table) = value.get_ref().as_table() else {
            let text = format!(
                "{}{name}: {}; must be a table",
                self.prefix,
                format_value(value.get_ref())
            );
            self.source
                .add_error(self.source.position(&value.span()), text);
            return None;
        };
        Some(TableReader::new(&self.source, prefix, &value.span(), table))
    }

    /// Consumes the array of tables `[[name]]`, and returns a reader for each table.
    pub(super) fn read_table_array(
        &mut self,
        name: &'static str,
        prefix: &'static str,
    ) -> Vec<TableReader<'a, 'v>> {
        let Some(value) = self.take_raw(name) else {
            return Vec::new();
        };
        let tables = value
            .get_ref()
            .as_array()
            .and_then(|items| items.iter().map(as_spanned_table).collect());
        let Some(tables): Option<Vec<_>> = tables else {
            let text = format!(
                "{}{name}: must be an array of tables, written as [[{}{name}]]",
                self.prefix, self.prefix
            );
            self.source
                .add_error(self.source.position(&value.span()), text);
            return Vec::new();
        };
        tables
            .into_iter()
            .map(|(span, table)| TableReader::new(&self.source, prefix, &span, table))
            .collect()
    }

    /// Records an error at the position of the table itself.
    pub(super) fn add_error(&self, text: impl fmt::Display) {
        self.source.add_error(self.position.clone(), text);
    }

    /// Records an error for each unknown field, that is, each field that was not consumed.
    pub(super) fn reject_unknown_fields(self) {
        self.reject_unread_fields_with(&[], |_| None);
    }

    /// Like [`reject_unknown_fields`](Self::reject_unknown_fields), but also treats the names in
    /// `more` as known. `why` is called for each field that is known but was not consumed. It
    /// returns an error message, or `None` to accept the field.
    pub(super) fn reject_unread_fields_with(
        mut self,
        more: &[&'static str],
        why: impl Fn(&str) -> Option<String>,
    ) {
        self.known.extend(more);
        for (name, position, _) in &self.unread {
            let unknown = || {
                let meant = spelling_suggestion(name, self.known.iter().copied());
                let name = redact_rejected(name);
                Some(format!("{}{name}: no such field{meant}", self.prefix))
            };
            let text = if self.known.contains(name) {
                why(name)
            } else {
                unknown()
            };
            text.into_iter()
                .for_each(|text| self.source.add_error(position.clone(), text));
        }
    }
}

fn as_spanned_table<'v>(item: &'v Spanned<DeValue<'v>>) -> Option<(Bytes<usize>, &'v DeTable<'v>)> {
    Some((item.span(), item.get_ref().as_table()?))
}

/// Formats a TOML value for an error message.
pub(super) fn format_value(value: &DeValue<'_>) -> String {
    match value {
        DeValue::String(text) => format!("{:?}", redact_rejected(text)),
        DeValue::Integer(number) => number.as_str().to_owned(),
        DeValue::Float(number) => number.as_str().to_owned(),
        DeValue::Boolean(is) => is.to_string(),
        DeValue::Datetime(date) => date.to_string(),
        DeValue::Array(items) => format_array(items),
        DeValue::Table(_) => "a table".to_owned(),
    }
}

fn format_array(items: &DeArray<'_>) -> String {
    let items: Vec<String> = items
        .iter()
        .map(|item| format_value(item.get_ref()))
        .collect();
    format!("[{}]", items.join(", "))
}

/// Returns "; did you mean ...?" with the known word closest to `word`, or an empty string if none
/// is close. The edit distance may be at most a third of the known word's length.
pub(super) fn spelling_suggestion<'k>(word: &str, known: impl Iterator<Item = &'k str>) -> String {
    if word.len() > COMPARED_BYTES_MAX {
        return String::new();
    }
    let distance =
        |known: &str| strsim::damerau_levenshtein(&word.to_lowercase(), &known.to_lowercase());
    let near = known.map(|known| (distance(known), known)).min();
    let near = near.filter(|(distance, known)| *distance <= known.len().div_ceil(3));
    near.map_or_else(String::new, |(_, known)| format!("; did you mean {known}?"))
}
