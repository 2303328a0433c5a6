//! Tracking of where each setting was set, and collection of errors with these origins.

use std::collections::BTreeMap;

use crate::error::{SettingOrigin, SettingsError};

/// Where each explicitly set value came from (file, variable, flag or code). Each entry also names
/// the setting that supplied the value, such as `password_file` for `password`.
#[derive(Clone, Debug, Default)]
pub(crate) struct SettingOrigins(BTreeMap<&'static str, (&'static str, SettingOrigin)>);

/// Returns the name of the value that a setting supplies: `password`, `password_file` and
/// `password_env` all supply `password`. Among such settings, the last one set wins.
pub(super) fn base_setting_name(setting: &str) -> &str {
    setting.trim_end_matches("_file").trim_end_matches("_env")
}

/// For each setting, lists its dependencies: the other settings that determine its bounds.
///
/// If a dependency is invalid, errors in the dependent setting are not reported. A valid dependency
/// can still put the setting's default out of bounds. The error then points to where the dependency
/// was set.
const DEPENDENCIES: [(&str, &[&str]); 6] = [
    ("quorum", &["nodes"]),
    ("next_quorum", &["next_nodes"]),
    ("ttl", &["max_ttl"]),
    ("clock_drift_floor", &["ttl", "clock_drift_factor"]),
    (
        "min_validity",
        &["ttl", "clock_drift_factor", "clock_drift_floor"],
    ),
    ("node_timeout", &["ttl"]),
];

impl SettingOrigins {
    pub(super) fn set(&mut self, setting: &'static str, origin: SettingOrigin) {
        self.0.insert(base_setting_name(setting), (setting, origin));
    }

    #[cfg(feature = "config")]
    pub(super) fn remove(&mut self, setting: &str) {
        self.0.remove(base_setting_name(setting));
    }

    #[cfg(feature = "config")]
    pub(super) fn is_set_explicitly(&self, setting: &str) -> bool {
        self.0
            .get(base_setting_name(setting))
            .is_some_and(|(given, _)| *given == setting)
    }

    pub(super) fn origin_of(&self, setting: &str) -> &SettingOrigin {
        self.0
            .get(base_setting_name(setting))
            .map_or(&SettingOrigin::Default, |(_, origin)| origin)
    }

    /// Adds to an error the place where the invalid value was set. A default has no such place, but
    /// another setting can put it out of bounds. The error then points to that setting.
    pub(super) fn attach_origin(&self, mut error: SettingsError) -> SettingsError {
        let own = self.origin_of(error.setting());
        if *own != SettingOrigin::Default {
            return error.with_origin(own);
        }
        let others = bound_dependencies(error.setting()).iter();
        let mut causes = others.map(|other| self.origin_of(other));
        let Some(cause) = causes.find(|origin| **origin != SettingOrigin::Default) else {
            return error;
        };
        // Say that the invalid value is a default. The error points to where another setting was
        // set, and the user would not find this value there.
        if let SettingsError::OutOfRange { value, .. } = &mut error {
            value.push_str(" (the default)");
        }
        error.with_origin(cause)
    }
}

fn is_about_a_whole_file(error: &SettingsError) -> bool {
    matches!(
        error.reason(),
        SettingsError::Syntax { .. }
            | SettingsError::NestedTable { .. }
            | SettingsError::File {
                setting: "file",
                ..
            }
    )
}

fn bound_dependencies(setting: &str) -> &'static [&'static str] {
    DEPENDENCIES
        .iter()
        .find(|(name, _)| *name == setting)
        .map_or(&[], |(_, others)| others)
}

/// A collector of settings errors, which drops errors that only follow from earlier ones.
#[derive(Debug)]
pub(super) struct ErrorCollector<'a> {
    pub(super) origins: &'a SettingOrigins,
    pub(super) errors: Vec<SettingsError>,
}

impl ErrorCollector<'_> {
    /// Returns the value, or records the error and returns `None`.
    pub(super) fn ok_or_record<T>(&mut self, result: Result<T, SettingsError>) -> Option<T> {
        result.map_err(|error| self.record(error)).ok()
    }

    pub(super) fn record(&mut self, error: SettingsError) {
        let setting = error.setting();
        if error == SettingsError::NoNodes && self.errors.iter().any(is_about_a_whole_file) {
            // Do not report missing nodes: they may be listed in the settings file that could not
            // be read or parsed.
            return;
        }
        let mut others = bound_dependencies(setting).iter();
        if !self.has_error_for(setting) && !others.any(|other| self.has_error_for(other)) {
            self.errors.push(self.origins.attach_origin(error));
        }
    }

    /// Whether an error is already recorded for `setting`. For `nodes`, errors in a node's fields
    /// count too.
    fn has_error_for(&self, setting: &str) -> bool {
        self.errors.iter().map(SettingsError::setting).any(|found| {
            base_setting_name(found) == base_setting_name(setting)
                || setting == "nodes" && found.starts_with("nodes.")
        })
    }

    /// Returns the errors in file order. Errors without a line number come last.
    pub(super) fn into_sorted(mut self) -> Vec<SettingsError> {
        self.errors.sort_by_key(|error| {
            let Some(SettingOrigin::File { line, column, .. }) = error.origin() else {
                return (usize::MAX, 0);
            };
            (*line, *column)
        });
        self.errors
    }
}
