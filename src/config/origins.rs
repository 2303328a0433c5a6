//! The origin of each value, and the origins that mistakes are reported with.

use std::collections::BTreeMap;

use crate::error::{SettingOrigin, SettingsError};

/// The origin of every value that is not at its default, with the name of the setting that gave the value.
#[derive(Clone, Debug, Default)]
pub(crate) struct SettingOrigins(BTreeMap<&'static str, (&'static str, SettingOrigin)>);

/// The value that a setting gives: `password_file` and `password_env` give the `password`, too. Of such
/// settings, the one that was given last counts.
pub(super) fn value_of(setting: &str) -> &str {
    setting.trim_end_matches("_file").trim_end_matches("_env")
}

/// Settings, each with the other settings on which its bound depends. A mistake in one of the others makes
/// the check of the setting worthless. A mistake in a setting that is at its default is reported at the
/// origin of the others.
const DEPENDS: [(&str, &[&str]); 6] = [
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
        self.0.insert(value_of(setting), (setting, origin));
    }

    #[cfg(feature = "config")]
    pub(super) fn is_given(&self, setting: &str) -> bool {
        self.0
            .get(value_of(setting))
            .is_some_and(|(given, _)| *given == setting)
    }

    pub(super) fn of(&self, setting: &str) -> &SettingOrigin {
        self.0
            .get(value_of(setting))
            .map_or(&SettingOrigin::Default, |(_, origin)| origin)
    }

    /// Adds to a mistake the origin of its value, or of the value that made a default wrong.
    fn locate(&self, mut mistake: SettingsError) -> SettingsError {
        let own = self.of(mistake.setting());
        if *own != SettingOrigin::Default {
            return mistake.at(own);
        }
        let others = dependencies(mistake.setting()).iter();
        let mut causes = others.map(|other| self.of(other));
        let Some(cause) = causes.find(|origin| **origin != SettingOrigin::Default) else {
            return mistake;
        };
        // The wrong value is the default, and not the value that is written at this origin.
        if let SettingsError::OutOfRange { value, .. } = &mut mistake {
            value.push_str(" (the default)");
        }
        mistake.at(cause)
    }
}

fn is_about_a_whole_file(mistake: &SettingsError) -> bool {
    matches!(
        mistake.reason(),
        SettingsError::Syntax { .. }
            | SettingsError::File {
                setting: "file",
                ..
            }
    )
}

fn dependencies(setting: &str) -> &'static [&'static str] {
    DEPENDS
        .iter()
        .find(|(name, _)| *name == setting)
        .map_or(&[], |(_, others)| others)
}

/// All mistakes, without those that only follow from others.
#[derive(Debug)]
pub(super) struct Mistakes<'a> {
    pub(super) origins: &'a SettingOrigins,
    pub(super) found: Vec<SettingsError>,
}

impl Mistakes<'_> {
    /// Returns the value, or records the mistake and returns `None`.
    pub(super) fn sift<T>(&mut self, result: Result<T, SettingsError>) -> Option<T> {
        result.map_err(|mistake| self.note(mistake)).ok()
    }

    pub(super) fn note(&mut self, mistake: SettingsError) {
        let setting = mistake.setting();
        if mistake == SettingsError::NoNodes && self.found.iter().any(is_about_a_whole_file) {
            // The file that cannot be used may name the nodes.
            return;
        }
        let mut others = dependencies(setting).iter();
        if !self.is_wrong(setting) && !others.any(|other| self.is_wrong(other)) {
            self.found.push(self.origins.locate(mistake));
        }
    }

    /// Whether a mistake is known in a setting, or in one of the fields of a node.
    fn is_wrong(&self, setting: &str) -> bool {
        self.found.iter().map(SettingsError::setting).any(|found| {
            value_of(found) == value_of(setting)
                || setting == "nodes" && found.starts_with("nodes.")
        })
    }

    /// The mistakes in the order of the file; those without a line come last.
    pub(super) fn into_sorted(mut self) -> Vec<SettingsError> {
        self.found.sort_by_key(|mistake| {
            let Some(SettingOrigin::File { line, column, .. }) = mistake.origin() else {
                return (usize::MAX, 0);
            };
            (*line, *column)
        });
        self.found
    }
}
