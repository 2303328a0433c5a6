//! A service's own file, in which only the `[redlock]` table is read, and the keys outside that table
//! that may be meant as settings.
//!
//! Such a *stray key* never stops a client, because a service's own `key_prefix` looks exactly like ours.

use std::collections::BTreeMap;
use std::ops::Range;

use toml::de::{DeTable, DeValue};

use super::redact::{QUOTED_CHARS_MAX, redact_rejected};
use super::{REQUIREMENTS, Setting};
use crate::error::{SettingOrigin, SettingsError};

/// The table that has the settings in a service's own file.
pub(super) const SERVICE_TABLE: &str = "redlock";

/// The settings that are reported in any table, because ignoring them can give a lock two holders, or
/// leave it to a hung holder. A line that is appended to a file ends up in its last table. So are the
/// requirements, whose check would pass without them. Other settings are reported only at the top level,
/// under `[retry]` and in a nested `redlock` table, because many tables have a `ttl` or a
/// `connect_timeout` of their own.
const REPORTED_ANYWHERE: [&str; 7] = [
    "key_prefix",
    "quorum",
    "next_nodes",
    "next_quorum",
    "clock_drift_factor",
    "clock_drift_floor",
    "max_hold",
];

/// Common names whose warning a service could not end by writing the default into the table. The same
/// holds for the login and TLS settings, without which a client fails to connect anyway.
const NEVER_REPORTED: [&str; 3] = ["owner", "retry.attempts", "retry.delay"];

/// A key outside the top-level `[redlock]` table.
struct OutsideKey<'a> {
    /// The key with the names of its tables, which are redacted.
    path: &'a str,
    /// The part of `path` after the innermost table that is named `redlock`.
    local_path: &'a str,
    name: &'a str,
    span: Range<usize>,
    value: &'a DeValue<'a>,
}

/// The keys of a file that have one name.
struct Occurrences {
    first_path: String,
    first: Range<usize>,
    last: Range<usize>,
    count: usize,
}

/// Returns a [`SettingsError::Misplaced`] for each setting that has stray keys, in the order of the
/// file. `origin` locates a key.
pub(super) fn stray_keys(
    document: &DeTable<'_>,
    origin: impl Fn(&Range<usize>) -> SettingOrigin,
) -> Vec<SettingsError> {
    let found = find_outside(document, |key| key.reported_setting());
    found
        .into_iter()
        .map(|(setting, keys)| keys.into_error(setting, advice_on(setting), &origin))
        .collect()
}

/// Returns the warning about the nodes of a profile, such as `[production.redlock]`, if there are any.
///
/// Unlike other stray keys, these are not superseded by the `[redlock]` table. They are certainly meant
/// for locks, and production may be running on the table's nodes for development.
pub(super) fn profile_nodes(
    document: &DeTable<'_>,
    origin: impl Fn(&Range<usize>) -> SettingOrigin,
) -> Option<SettingsError> {
    let mut found = find_outside(document, |key| key.is_profile_nodes().then_some("nodes"));
    let (setting, keys) = found.pop()?;
    let advice = "To end this warning, give each profile a file of its own, or pass the nodes in a \
                  variable. Do not change a client's nodes in a rolling deploy, which can give a lock \
                  two holders; see docs/change-nodes.md, \"Move locks\"";
    Some(keys.into_error(setting, advice.to_owned(), origin))
}

/// Returns the error for a `redlock` table with settings inside another table, such as
/// `[default.redlock]`, if there is one.
pub(super) fn nested_table_error(
    document: &DeTable<'_>,
    origin: impl Fn(&Range<usize>) -> SettingOrigin,
) -> Option<SettingsError> {
    let mut found = find_outside(document, |key| {
        key.is_nested_table().then_some(SERVICE_TABLE)
    });
    let (_, tables) = found.pop()?;
    let name = tables.first_path;
    Some(SettingsError::NestedTable { name }.with_origin(&origin(&tables.first)))
}

/// Groups the keys outside the top-level `[redlock]` table by the name that `select` gives them.
fn find_outside(
    document: &DeTable<'_>,
    select: impl Fn(&OutsideKey<'_>) -> Option<&'static str>,
) -> Vec<(&'static str, Occurrences)> {
    let mut found = BTreeMap::new();
    visit_keys(document, "", 0, &mut |key| {
        if let Some(name) = select(key) {
            let keys = found.entry(name).or_insert_with(|| Occurrences::at(key));
            keys.add(key);
        }
    });
    let mut found = Vec::from_iter(found);
    found.sort_by_key(|(_, keys)| keys.first.start);
    found
}

/// Visits the keys of `table` and of the tables in it, whose depth the parser has limited. `prefix`
/// begins their paths, and their local paths begin at the offset `local_start`.
fn visit_keys(
    table: &DeTable<'_>,
    prefix: &str,
    local_start: usize,
    visit: &mut impl FnMut(&OutsideKey<'_>),
) {
    for (key, value) in table {
        let name = key.get_ref();
        let path = format!("{prefix}{:.QUOTED_CHARS_MAX$}", redact_rejected(name));
        if path == SERVICE_TABLE {
            continue;
        }
        visit(&OutsideKey {
            path: &path,
            local_path: &path[local_start..],
            name,
            span: key.span(),
            value: value.get_ref(),
        });
        let prefix = path + ".";
        let local_start = if name == SERVICE_TABLE {
            prefix.len()
        } else {
            local_start
        };
        for inner in tables_in(value.get_ref()) {
            visit_keys(inner, &prefix, local_start, visit);
        }
    }
}

/// Returns the value if it is a table, or its tables if it is a list.
fn tables_in<'a, 'i>(value: &'a DeValue<'i>) -> impl Iterator<Item = &'a DeTable<'i>> {
    let elements = value.as_array().into_iter().flatten();
    let listed = elements.filter_map(|element| element.get_ref().as_table());
    value.as_table().into_iter().chain(listed)
}

/// Whether `table` has a key with the name of a setting, or the table `retry`.
pub(super) fn has_settings(table: &DeTable<'_>) -> bool {
    table.iter().any(|(key, value)| {
        let name = key.get_ref();
        Setting::find_by_name(name).is_some() || name == "retry" && value.get_ref().is_table()
    })
}

impl OutsideKey<'_> {
    /// Returns the setting that the key may be meant as, if such a key is reported here.
    fn reported_setting(&self) -> Option<&'static str> {
        let Self {
            name, local_path, ..
        } = *self;
        let is_reported_anywhere =
            REPORTED_ANYWHERE.contains(&name) || REQUIREMENTS.contains(&name);
        let setting = Setting::find_by_name(if is_reported_anywhere {
            name
        } else {
            local_path
        });
        // Our own header `[retry]` ends the table, and takes the settings below it along.
        let setting =
            setting.or_else(|| Setting::find_by_name(local_path.strip_prefix("retry.")?))?;
        let is_reported = !setting.is_per_node() && !NEVER_REPORTED.contains(&setting.name());
        is_reported.then_some(setting.name())
    }

    fn is_profile_nodes(&self) -> bool {
        self.local_path == "nodes" && self.local_path != self.path
    }

    fn is_nested_table(&self) -> bool {
        self.name == SERVICE_TABLE && self.value.as_table().is_some_and(has_settings)
    }
}

impl Occurrences {
    /// Begins an empty group at the position of `key`.
    fn at(key: &OutsideKey<'_>) -> Self {
        Self {
            first_path: key.path.to_owned(),
            first: key.span.clone(),
            last: key.span.clone(),
            count: 0,
        }
    }

    fn add(&mut self, key: &OutsideKey<'_>) {
        self.count += 1;
        if key.span.start < self.first.start {
            self.first = key.span.clone();
            key.path.clone_into(&mut self.first_path);
        }
        if key.span.start > self.last.start {
            self.last = key.span.clone();
        }
    }

    fn into_error(
        self,
        setting: &'static str,
        mut advice: String,
        origin: impl Fn(&Range<usize>) -> SettingOrigin,
    ) -> SettingsError {
        if self.count > 1 {
            let last = origin(&self.last);
            advice += &format!(". {} keys have this name, the last at {last}", self.count);
        }
        let error = SettingsError::Misplaced {
            setting,
            name: self.first_path,
            advice,
        };
        error.with_origin(&origin(&self.first))
    }
}

/// Says what to do about a stray key, as sentences without a last full stop.
fn advice_on(setting: &str) -> String {
    let move_or_set = |value| {
        format!(
            "If it is meant for locks, move it there. If it is your service's own, set {setting} in \
             that table too, to {value}"
        )
    };
    match setting {
        "key_prefix" => {
            "Do not move it there in a rolling deploy, which gives a lock two holders; \
             see docs/change-nodes.md, \"Move locks\". To end this warning, set key_prefix in that \
             table to the prefix that this client uses now, or to \"\" for none"
                .to_owned()
        }
        // Reported only if there are no nodes, because any other list supersedes the key.
        "nodes" => {
            "No other nodes are given. If these are the nodes of your locks, move them there, \
             and write [[redlock.nodes]] for [[nodes]]"
                .to_owned()
        }
        "next_nodes" | "next_quorum" => {
            "Do not change the nodes of that table in a rolling deploy, \
             which can give a lock two holders; see docs/configuration.md, \"Your service's own \
             file\""
                .to_owned()
        }
        "max_takeover" | "tolerated_outage" => format!(
            "Move it into that table, so that the requirement is checked. If it is your service's \
             own, set {setting} in that table too, to what you require of locks"
        ),
        "tolerated_failures" => move_or_set("0"),
        "max_hold" => move_or_set("the limit that locks should have, or to \"365days\" for none"),
        _ => move_or_set("the value that locks use now"),
    }
}
