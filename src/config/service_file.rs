//! A service's own file, in which only the `[redlock]` table is read, and the keys outside that table
//! that may be meant as settings.
//!
//! Such a key is never an error, because a service's own `key_prefix` looks exactly like ours.

use std::fmt;
use std::ops::Range;

use toml::de::{DeTable, DeValue};

use super::origins::SettingOrigins;
use super::redact::{QUOTED_CHARS_MAX, redact_rejected};
use super::{REQUIREMENTS, Setting};
use crate::error::{SettingOrigin, SettingsError};

/// The table that has the settings in a service's own file.
pub(super) const SERVICE_TABLE: &str = "redlock";

/// The settings that are reported in any table, because ignoring them can give a lock two holders. A
/// line that is appended to a file ends up in its last table. So are the requirements, whose check
/// would pass without them. Other settings are reported only at the top level and under `[retry]`,
/// because many tables have a `ttl` or a `connect_timeout` of their own.
const REPORTED_ANYWHERE: [&str; 6] = [
    "key_prefix",
    "quorum",
    "next_nodes",
    "next_quorum",
    "clock_drift_factor",
    "clock_drift_floor",
];

/// Common names whose warning a service could not end by writing the default into the table. The same
/// holds for the login and TLS settings, without which a client fails to connect anyway.
const NEVER_REPORTED: [&str; 3] = ["owner", "retry.attempts", "retry.delay"];

/// A key outside the top-level `[redlock]` table that may be meant for locks. Displays as a warning.
#[derive(Clone, Debug)]
pub(crate) struct StrayKey {
    /// The key with the names of its tables, which are redacted.
    path: String,
    kind: StrayKind,
    origin: SettingOrigin,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StrayKind {
    /// The key has the name of this setting.
    Setting(&'static str),
    /// A `redlock` table inside another table, such as `[default.redlock]`.
    NestedTable,
}

/// Returns the first `limit` stray keys of a file. `origin` locates a key.
pub(super) fn stray_keys(
    document: &DeTable<'_>,
    limit: usize,
    origin: impl Fn(&Range<usize>) -> SettingOrigin,
) -> Vec<StrayKey> {
    let mut found = Vec::new();
    let mut tables = vec![(String::new(), document)];
    while let Some((prefix, table)) = tables.pop() {
        for (key, value) in table {
            let name = key.get_ref();
            let path = format!("{prefix}{:.QUOTED_CHARS_MAX$}", redact_rejected(name));
            if path == SERVICE_TABLE {
                continue;
            }
            if let Some(kind) = StrayKind::of(&path, name, value.get_ref()) {
                found.push((key.span(), path, kind));
            } else {
                tables.extend(tables_in(value.get_ref()).map(|inner| (format!("{path}."), inner)));
            }
        }
    }
    found.sort_by_key(|(span, ..)| span.start);
    let first = found.into_iter().take(limit);
    first
        .map(|(span, path, kind)| StrayKey {
            path,
            kind,
            origin: origin(&span),
        })
        .collect()
}

/// Returns the value if it is a table, or its tables if it is a list.
fn tables_in<'a, 'i>(value: &'a DeValue<'i>) -> impl Iterator<Item = &'a DeTable<'i>> {
    let elements = value.as_array().into_iter().flatten();
    let listed = elements.filter_map(|element| element.get_ref().as_table());
    value.as_table().into_iter().chain(listed)
}

impl StrayKind {
    fn of(path: &str, name: &str, value: &DeValue<'_>) -> Option<Self> {
        if name == SERVICE_TABLE
            && let Some(table) = value.as_table()
        {
            let mut names = table.keys().map(|key| key.get_ref());
            let has_setting =
                names.any(|name| name == "retry" || Setting::find_by_name(name).is_some());
            return has_setting.then_some(Self::NestedTable);
        }
        let is_reported_anywhere =
            REPORTED_ANYWHERE.contains(&name) || REQUIREMENTS.contains(&name);
        let setting = Setting::find_by_name(if is_reported_anywhere { name } else { path });
        // Our own header `[retry]` ends the table, and takes the settings below it along.
        let setting = setting.or_else(|| Setting::find_by_name(path.strip_prefix("retry.")?))?;
        let is_reported = !setting.is_per_node() && !NEVER_REPORTED.contains(&setting.name());
        is_reported.then_some(Self::Setting(setting.name()))
    }
}

impl StrayKey {
    /// Returns the error for a nested table in a file that has no top-level one.
    pub(super) fn nested_table_error(&self) -> Option<SettingsError> {
        let name = self.path.clone();
        let error = SettingsError::NestedTable { name }.with_origin(&self.origin);
        (self.kind == StrayKind::NestedTable).then_some(error)
    }

    /// Whether another place has set the key's setting, so that the key is not meant for locks.
    pub(super) fn is_superseded(&self, origins: &SettingOrigins) -> bool {
        match self.kind {
            StrayKind::Setting(setting) => origins.is_set_explicitly(setting),
            StrayKind::NestedTable => false,
        }
    }
}

impl fmt::Display for StrayKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { path, kind, origin } = self;
        write!(
            f,
            "{origin}: {path} is outside the top-level [{SERVICE_TABLE}] table, so locks ignore it. "
        )?;
        match kind {
            StrayKind::Setting("key_prefix") => f.write_str(
                "Do not move it there in a rolling deploy, which gives a lock two holders; see \
                 docs/change-nodes.md, \"Move locks\". To end this warning, set key_prefix in that \
                 table to the prefix that this client uses now, or to \"\" for none",
            ),
            StrayKind::Setting("nodes" | "next_nodes" | "next_quorum") | StrayKind::NestedTable => {
                f.write_str(
                    "Do not change the nodes or the key_prefix of that table in a rolling deploy, \
                 which can give a lock two holders; see docs/configuration.md, \"Your service's \
                 own file\"",
                )
            }
            StrayKind::Setting(setting) => write!(
                f,
                "If it is meant for locks, move it there. If it is your service's own, set \
                 {setting} in that table too, to the value that locks use now"
            ),
        }
    }
}
