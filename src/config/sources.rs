//! Settings from files, the environment and flags, in layers: a later source wins over an earlier one.

use std::ffi::OsString;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use toml::Spanned;
use toml::de::{DeTable, DeValue};
use tracing::warn;

use super::nodes::for_all;
use super::origins::value_of;
use super::registry::{PREFIX, Setting};
use super::secret_files::{Rereadable, SECRET_BYTES_MAX, read_text, without_line_end};
use super::settings::SHOWN_CHARS;
use super::{NodeOptions, Password, RedlockBuilder, check};
use crate::error::{SettingOrigin, SettingsError};
use crate::types::Secret;

/// Variables with this prefix that are no settings: the tool's settings file, the variables that
/// `redlock run` sets for its command, and those of this project's docker nodes and tests.
const OTHERS: [&str; 10] = [
    "REDLOCK_CONFIG",
    "REDLOCK_RESOURCE",
    "REDLOCK_FENCING_TOKEN",
    "REDLOCK_HELD",
    "REDLOCK_SLOT",
    "REDLOCK_NODE_IMAGE",
    "REDLOCK_NODE_NET",
    "REDLOCK_NODE_PORTS",
    "REDLOCK_NODE_USER",
    "REDLOCK_TEST_SEED",
];

impl RedlockBuilder {
    /// Reads settings from a TOML file; `redlock.example.toml` lists them all. Settings that the file does
    /// not name stay unchanged.
    ///
    /// The file is read at once, which blocks. Mistakes are collected, and returned by
    /// [`connect`](RedlockBuilder::connect) or [`settings`](RedlockBuilder::settings) with file, line and
    /// column.
    pub fn file(mut self, path: impl AsRef<Path>) -> Self {
        read(&mut self, path.as_ref());
        self
    }

    /// Reads settings from the environment: `REDLOCK_TTL` sets `ttl`, `REDLOCK_RETRY__FIRST` sets
    /// `retry.first`, `REDLOCK_NODES` is a list with commas. An empty variable counts as not set.
    ///
    /// Any other variable that begins with `REDLOCK_` is a mistake if its name resembles that of a setting;
    /// else it is ignored, with a warning in the log. There is no warning about `REDLOCK_CONFIG`, the
    /// variables that `redlock run` sets for its command, those of this project's docker nodes and tests, and
    /// those that Kubernetes adds for services.
    pub fn environment(self) -> Self {
        self.environment_with_prefix(PREFIX)
    }

    /// As [`environment`](Self::environment), with variables that begin with this in the place of `REDLOCK_`:
    /// `BILLING_LOCK_` lets `BILLING_LOCK_TTL` set `ttl`.
    pub fn environment_with_prefix(mut self, prefix: &str) -> Self {
        let bound = "one character or more, because other variables have names of settings";
        let checked = check(
            "prefix of the environment",
            prefix,
            !prefix.is_empty(),
            bound,
        );
        if let Err(mistake) = checked {
            self.mistakes.push(mistake);
            return self;
        }
        self.variables(prefix, std::env::vars_os())
    }

    fn variables(
        mut self,
        prefix: &str,
        variables: impl Iterator<Item = (OsString, OsString)>,
    ) -> Self {
        let mut ours: Vec<_> = variables
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value)))
            .filter(|(name, value)| name.starts_with(prefix) && !value.is_empty())
            .filter(|(name, _)| !OTHERS.contains(&name.as_str()) && !is_service(name))
            .collect();
        ours.sort();
        let mut given = Vec::new();
        for (variable, value) in ours {
            let Some(setting) = self.setting_of(prefix, &variable) else {
                continue;
            };
            let origin = SettingOrigin::Environment {
                variable: variable.into(),
            };
            given.push((setting.name(), origin.clone()));
            let value = value.to_str().map(plain);
            self.give(setting, value.as_ref(), Path::new(""), origin);
        }
        self.mistakes.extend(conflict(&given));
        self
    }

    /// The setting that a variable gives, by its exact name.
    fn setting_of(&mut self, prefix: &str, variable: &str) -> Option<&'static Setting> {
        let name = variable[prefix.len()..].to_ascii_lowercase();
        let name = name.replace("__", ".");
        let setting = Setting::find(&name);
        if setting.is_some_and(|setting| setting.variable_with(prefix) == variable) {
            return setting;
        }
        if let Some(nearest) = nearest(&name) {
            self.mistakes.push(SettingsError::Unknown {
                name: variable.to_owned(),
                nearest: Some(nearest.variable_with(prefix)),
            });
        } else {
            // A later version, or another program, may know the variable.
            warn!("the environment variable {variable} is no setting, and is ignored");
        }
        None
    }

    /// Takes a setting from a command line. `flag` is the program's name for it, shown in messages; `setting`
    /// and `value` are written as in a file, but without quotes.
    pub fn flag(mut self, flag: &str, setting: &str, value: &str) -> Self {
        let origin = SettingOrigin::Flag { flag: flag.into() };
        match Setting::find(setting) {
            Some(setting) => self.give(setting, Some(&plain(value)), Path::new(""), origin),
            None => self.mistakes.push(unknown(setting).at(&origin)),
        }
        self
    }

    /// Sets a value, as [`Given`] describes it.
    fn give(
        &mut self,
        setting: &'static Setting,
        value: Option<&DeValue<'_>>,
        base: &Path,
        origin: SettingOrigin,
    ) {
        let given = Given {
            setting: setting.name(),
            value,
            base,
        };
        match setting.set(self, &given) {
            Ok(()) => {
                for node in self.list(setting).into_iter().flatten() {
                    node.origin = origin.clone();
                }
                self.origins.set(setting.name(), origin);
            }
            Err(mistake) => self.mistakes.push(mistake.at(&origin)),
        }
    }

    /// The nodes that the setting lists, if it does.
    fn list(&mut self, setting: &Setting) -> Option<&mut Vec<NodeOptions>> {
        match setting.name() {
            "nodes" => Some(&mut self.nodes),
            "next_nodes" => Some(&mut self.next_nodes),
            _ => None,
        }
    }
}

/// Text from the environment or a command line, without a line end that came along with it.
fn plain(text: &str) -> DeValue<'_> {
    DeValue::String(without_line_end(text).into())
}

/// Whether Kubernetes sets the variable: each container gets such variables for the services around it, and a
/// service named `redlock-a` is a likely node.
fn is_service(variable: &str) -> bool {
    variable.ends_with("_PORT")
        || ["_SERVICE_HOST", "_SERVICE_PORT", "_PORT_"]
            .iter()
            .any(|part| variable.contains(part))
}

fn unknown(name: &str) -> SettingsError {
    let nearest = nearest(name).map(|setting| setting.name().to_owned());
    SettingsError::Unknown {
        name: name.to_owned(),
        nearest: misplaced(name).or(nearest),
    }
}

/// Where a setting belongs that stands in a file behind the beginning of a table, as one does that was added
/// at the end.
fn misplaced(name: &str) -> Option<String> {
    let (table, own) = name.rsplit_once('.')?;
    Setting::find(own).map(|_| format!("{own}, before the line of [{table}]"))
}

fn nearest(name: &str) -> Option<&'static Setting> {
    nearest_of(name, Setting::all().map(Setting::name)).and_then(Setting::find)
}

/// The known name that was probably meant: at most a third of its letters differ.
fn nearest_of(name: &str, known: impl Iterator<Item = &'static str>) -> Option<&'static str> {
    // A longer name resembles no known one, and the time of the comparison grows with the square of the
    // length.
    const COMPARED_BYTES_MAX: usize = 64;
    if name.len() > COMPARED_BYTES_MAX {
        return None;
    }
    let name = name.to_ascii_lowercase();
    let known = known.map(|known| (strsim::damerau_levenshtein(&name, known), known));
    let (distance, nearest) = known.min_by_key(|(distance, _)| *distance)?;
    (distance <= nearest.len().div_ceil(3)).then_some(nearest)
}

/// The mistake of one source that gives a password in two ways. `given` are its settings.
fn conflict(given: &[(&'static str, SettingOrigin)]) -> Option<SettingsError> {
    given.iter().enumerate().find_map(|(i, (setting, origin))| {
        let (other, _) = given[..i]
            .iter()
            .find(|(other, _)| value_of(other) == value_of(setting))?;
        Some(SettingsError::Conflict { setting, other }.at(origin))
    })
}

/// Largest settings file in bytes. A larger file is not a settings file.
const FILE_BYTES_MAX: u64 = 1 << 20;

const NODES_KIND: &str = "a list of URLs or of tables with a url";

/// Applies the file's settings to the builder, and records the file's mistakes.
fn read(builder: &mut RedlockBuilder, path: &Path) {
    let shown = path.display().to_string();
    match read_text(path, FILE_BYTES_MAX) {
        Ok(text) => {
            let base = path.parent().unwrap_or(Path::new(""));
            parse(builder, &shown, base, &text);
        }
        Err(error) => builder.mistakes.push(SettingsError::File {
            setting: "file",
            path: shown,
            problem: error.to_string(),
        }),
    }
}

/// As [`read`], from text. `base` is the directory that relative paths in the file start from.
fn parse(builder: &mut RedlockBuilder, path: &str, base: &Path, text: &str) {
    let typed = as_typed(text);
    // What is TOML already stays as it is.
    let text = if DeTable::parse(text).is_ok() {
        text
    } else {
        &typed
    };
    let (document, errors) = DeTable::parse_recoverable(text);
    let source = Source {
        path: Some(path.into()),
        text,
        base,
    };
    if errors.is_empty() {
        source.table(builder, "", document.get_ref());
    }
    // The settings of a file that is not TOML are ignored: the recovered rest may lack any of them, which
    // would be reported as further mistakes.
    builder.mistakes.extend(errors.iter().map(|error| {
        let span = error.span().unwrap_or(0..0);
        let rest = text.get(span.start..).unwrap_or_default();
        let problem = match rest.chars().next() {
            Some('“' | '”' | '„' | '‘' | '’') => {
                "a typographic quote; write \" in its place"
            }
            // The parser takes `fifo` for `false`, which begins alike.
            Some('A'..='Z' | 'a'..='z')
                if ["invalid boolean", "invalid float"]
                    .iter()
                    .any(|kind| error.message().starts_with(kind)) =>
            {
                "write a text in quotes, and true or false in small letters"
            }
            Some(_) | None => error.message(),
        };
        SettingsError::Syntax {
            problem: problem.to_owned(),
        }
        .at(&source.origin(&span))
    }));
}

/// As [`parse`], from a table that is TOML for certain, and part of something else.
#[cfg(feature = "serde")]
pub(super) fn read_inside(text: &str) -> RedlockBuilder {
    let mut builder = RedlockBuilder::new();
    let (document, _) = DeTable::parse_recoverable(text);
    Source {
        path: None,
        text,
        base: Path::new(""),
    }
    .table(&mut builder, "", document.get_ref());
    // Only a warning, unlike elsewhere, so that an upgrade stops no program that has such a setting.
    let (unused, strategy) = super::settings::unused(builder.values.retry.strategy);
    for setting in unused {
        if builder.origins.is_given(setting) {
            warn!("{setting} has no effect unless retry.strategy is {strategy}");
        }
    }
    builder
}

/// The text without what comes along when it is pasted from a page: fences of Markdown, and no-break spaces
/// between words. Every line keeps its number.
fn as_typed(text: &str) -> String {
    let mut typed = String::with_capacity(text.len());
    for line in text.split_inclusive('\n') {
        if line.trim_start().starts_with("```") {
            typed.push('#');
        }
        let mut quote = None;
        typed.extend(line.chars().map(|c| match (c, quote) {
            ('\u{a0}', None) => ' ',
            ('"' | '\'', None) => {
                quote = Some(c);
                c
            }
            _ => {
                quote = quote.filter(|quote| *quote != c);
                c
            }
        }));
    }
    typed
}

struct Source<'a> {
    /// `None` for a part of something else, of which only the caller knows the lines.
    path: Option<Arc<str>>,
    text: &'a str,
    base: &'a Path,
}

impl Source<'_> {
    fn origin(&self, span: &Range<usize>) -> SettingOrigin {
        let Some(path) = &self.path else {
            return SettingOrigin::Code;
        };
        let before = self.text.get(..span.start).unwrap_or(self.text);
        let line = before.rfind('\n').map_or(0, |newline| newline + 1);
        SettingOrigin::File {
            path: Arc::clone(path),
            line: before.matches('\n').count() + 1,
            column: before[line..].chars().count() + 1,
        }
    }

    /// `prefix` is the table's own name and a dot; empty for the whole document.
    fn table(&self, builder: &mut RedlockBuilder, prefix: &str, table: &DeTable<'_>) {
        let mut given = Vec::new();
        for (key, value) in table {
            let name = format!("{prefix}{}", key.get_ref());
            let origin = self.origin(&value.span());
            match (Setting::find(&name), value.get_ref()) {
                (Some(setting), DeValue::Array(list)) if builder.list(setting).is_some() => {
                    let nodes = list.iter();
                    let nodes = nodes
                        .filter_map(|node| self.node(&mut builder.mistakes, node))
                        .collect();
                    if let Some(given) = builder.list(setting) {
                        *given = nodes;
                    }
                    builder.origins.set(setting.name(), origin);
                }
                (Some(setting), value) => {
                    given.push((setting.name(), origin.clone()));
                    builder.give(setting, Some(value), self.base, origin);
                }
                (None, DeValue::Table(inner)) if is_table(&name) => {
                    self.table(builder, &format!("{name}."), inner);
                }
                (None, DeValue::Table(inner))
                    if prefix.is_empty()
                        && inner
                            .keys()
                            .any(|key| Setting::find(key.get_ref()).is_some()) =>
                {
                    let nearest = Some(format!("its settings, without the line of [{name}]"));
                    let mistake = SettingsError::Unknown { name, nearest };
                    builder.mistakes.push(mistake.at(&self.origin(&key.span())));
                }
                (None, _) => builder
                    .mistakes
                    .push(unknown(&name).at(&self.origin(&key.span()))),
            }
        }
        builder.mistakes.extend(conflict(&given));
    }

    /// Returns `None` for a node without a URL.
    fn node(
        &self,
        mistakes: &mut Vec<SettingsError>,
        node: &Spanned<DeValue<'_>>,
    ) -> Option<NodeOptions> {
        let origin = self.origin(&node.span());
        let mut options = NodeOptions {
            origin: origin.clone(),
            ..NodeOptions::new("")
        };
        let url = if let DeValue::Table(table) = node.get_ref() {
            self.options(mistakes, &mut options, table);
            table.get("url")
        } else {
            Some(node).filter(|node| node.get_ref().is_str())
        };
        let url = match url {
            Some(url) => {
                let text = self.given("nodes.url", url.get_ref()).text();
                text.map_err(|mistake| mistake.at(&self.origin(&url.span())))
            }
            None => Err(self
                .given("nodes", node.get_ref())
                .must_be(NODES_KIND)
                .at(&origin)),
        };
        options.url = Secret::new(
            url.map_err(|mistake| mistakes.push(mistake))
                .ok()?
                .to_owned(),
        );
        Some(options)
    }

    /// Reads the fields of a node's table, except for its URL.
    fn options(
        &self,
        mistakes: &mut Vec<SettingsError>,
        options: &mut NodeOptions,
        table: &DeTable<'_>,
    ) {
        let mut given = Vec::new();
        for (key, value) in table.iter().filter(|(key, _)| key.get_ref() != "url") {
            let origin = self.origin(&value.span());
            let key_origin = self.origin(&key.span());
            let key = key.get_ref();
            let value = value.get_ref();
            let found = Setting::of_nodes().find(|(own, _)| for_all(own) == key);
            let set = if let Some((own, field)) = found {
                given.push((for_all(own), origin.clone()));
                field.set(&mut options.own, &self.given(own, value))
            } else if key == "name" {
                let name = self.given("nodes.name", value).text();
                name.map(|name| options.name = Some(name.to_owned()))
            } else {
                let known = ["name", "url"]
                    .into_iter()
                    .chain(Setting::of_nodes().map(|(own, _)| for_all(own)));
                let nearest = nearest_of(key, known).map(|known| format!("nodes.{known}"));
                let name = format!("nodes.{key}");
                Err(SettingsError::Unknown {
                    nearest: misplaced(&name).or(nearest),
                    name,
                }
                .at(&key_origin))
            };
            mistakes.extend(set.err().map(|mistake| mistake.at(&origin)));
        }
        mistakes.extend(conflict(&given));
    }

    fn given<'v>(&'v self, setting: &'static str, value: &'v DeValue<'_>) -> Given<'v> {
        Given {
            setting,
            value: Some(value),
            base: self.base,
        }
    }
}

/// Whether `name` is a table of settings, such as `retry`.
fn is_table(name: &str) -> bool {
    let mut tables = Setting::all().filter_map(|setting| setting.name().split_once('.'));
    tables.any(|(table, _)| table == name)
}

/// A value for a setting.
#[derive(Clone, Copy, Debug)]
pub(super) struct Given<'a> {
    setting: &'static str,
    /// `None` for text that is not UTF-8, which no setting has. Other text may stand for a value of any kind.
    value: Option<&'a DeValue<'a>>,
    /// The directory that relative paths start from.
    base: &'a Path,
}

impl<'a> Given<'a> {
    fn any_text(&self) -> Option<&'a str> {
        self.value.and_then(DeValue::as_str)
    }

    pub(super) fn duration(&self) -> Result<Duration, SettingsError> {
        let text = self.any_text();
        let duration = text.and_then(|text| humantime::parse_duration(text).ok());
        if duration.is_some() && text.is_some_and(|text| text.contains('M')) {
            let setting = self.setting;
            warn!(
                "{setting}: M stands for months: write months if you mean them, and m for minutes"
            );
        }
        duration
            .ok_or_else(|| self.must_be("a duration with its unit, such as 10s, 250ms or 1m30s"))
    }

    pub(super) fn count(&self) -> Result<usize, SettingsError> {
        let count = match self.value.and_then(DeValue::as_integer) {
            Some(number) => usize::from_str_radix(number.as_str(), number.radix()).ok(),
            None => self.any_text().and_then(|text| text.parse().ok()),
        };
        count.ok_or_else(|| self.must_be("a whole number"))
    }

    pub(super) fn ratio(&self) -> Result<f64, SettingsError> {
        let text = match self.value {
            Some(DeValue::Float(number)) => Some(number.as_str()),
            Some(DeValue::Integer(number)) => Some(number.as_str()),
            _ => self.any_text(),
        };
        let ratio = text.and_then(|text| text.parse().ok());
        ratio.ok_or_else(|| self.must_be("a number, such as 0.01"))
    }

    pub(super) fn yes(&self) -> Result<bool, SettingsError> {
        let yes = match self.value {
            Some(DeValue::Boolean(yes)) => Some(*yes),
            _ => self
                .any_text()
                .and_then(|text| text.to_ascii_lowercase().parse().ok()),
        };
        yes.ok_or_else(|| self.must_be("true or false"))
    }

    pub(super) fn text(&self) -> Result<&'a str, SettingsError> {
        self.any_text().ok_or_else(|| self.must_be("a text"))
    }

    /// A list of URLs with commas or ends of lines between them, as variables have it; a configuration may be made of
    /// variables.
    pub(super) fn nodes(&self) -> Result<Vec<NodeOptions>, SettingsError> {
        let text = self.any_text().ok_or_else(|| self.must_be(NODES_KIND))?;
        if text.trim_start().starts_with(['"', '\'']) {
            return Err(self.must_be(
                "URLs without quotes around them, which the option --env-file of Docker would keep",
            ));
        }
        let mut urls: Vec<String> = Vec::new();
        let lines = text.lines().map(|line| line.trim().trim_matches(','));
        for part in lines.flat_map(|line| line.split(',')) {
            match urls.last_mut() {
                // Between the hosts of one URL are commas as well.
                Some(url) if !part.contains("://") => *url += &format!(",{part}"),
                Some(_) | None => urls.push(part.to_owned()),
            }
        }
        // A comma before, between or behind the URLs may be one too many.
        let urls = urls
            .iter()
            .map(|url| url.trim_end_matches([',', ' ']).trim());
        Ok(urls
            .filter(|url| !url.is_empty())
            .map(NodeOptions::from)
            .collect())
    }

    pub(super) fn path(&self) -> Result<PathBuf, SettingsError> {
        Ok(self.base.join(self.text()?))
    }

    /// The password itself, or the content of the file or of the environment variable that the value names.
    pub(super) fn password(&self) -> Result<Password, SettingsError> {
        let setting = self.setting;
        let text = self.text()?;
        if setting.ends_with("_file") {
            let file = Rereadable::open(setting, text.to_owned(), &self.path()?, SECRET_BYTES_MAX)?;
            return file.secret().map(|_| Password::InFile(file));
        }
        if !setting.ends_with("_env") {
            return Ok(Password::known(text));
        }
        // The user may have written the password here.
        let is_name = |c: char| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_';
        let variable = if text.chars().all(is_name) {
            text
        } else {
            "*** (hidden, as it may be the password itself; give the name of a variable)"
        };
        let problem = match std::env::var(text) {
            Ok(secret) => return Ok(Password::known(without_line_end(&secret))),
            Err(std::env::VarError::NotPresent) => "not set",
            Err(std::env::VarError::NotUnicode(_)) => "not UTF-8",
        };
        Err(SettingsError::Variable {
            setting,
            variable: variable.to_owned(),
            problem,
        })
    }

    /// The mistake of a value of another kind than `expected`.
    pub(super) fn must_be(&self, expected: &'static str) -> SettingsError {
        let setting = self.setting;
        // A text in place of a list of nodes is a URL.
        let is_secret = setting.ends_with("password")
            || setting.ends_with("url")
            || setting.ends_with("nodes") && self.any_text().is_some();
        let value = match self.value {
            None => "not UTF-8".to_owned(),
            Some(_) if is_secret => "***".to_owned(),
            Some(DeValue::String(text)) => {
                format!("{:?}", text.chars().take(SHOWN_CHARS).collect::<String>())
            }
            Some(DeValue::Integer(number)) => i64::from_str_radix(number.as_str(), number.radix())
                .map_or_else(
                    |_| "not a number of 64 bits".to_owned(),
                    |number| number.to_string(),
                ),
            Some(DeValue::Float(number)) => number.to_string(),
            Some(DeValue::Boolean(yes)) => yes.to_string(),
            Some(DeValue::Datetime(_)) => "a date".to_owned(),
            Some(DeValue::Array(_)) => "a list".to_owned(),
            Some(DeValue::Table(_)) => "a table".to_owned(),
        };
        SettingsError::Malformed {
            setting,
            value,
            expected,
        }
    }
}

#[cfg(test)]
mod tests;
