//! The environment variables through which the user's commands get the nodes and the settings.

use redlock_quorum::internal::has_plain_prefix;
use redlock_quorum::{Setting, SettingOrigin, Settings};
use tokio::process::Command;

use crate::chaos::target_nodes::NodeSource;

/// The value that [`Settings::effective`] shows in place of a password.
const MASKED: &str = "***";

/// Changes to the environment that a command inherits. Has no `Debug`, because URLs hold passwords.
#[derive(Clone, Default)]
pub(crate) struct Environment {
    removed: Vec<String>,
    added: Vec<(String, String)>,
    /// Whether the run has started the nodes, which then have neither a login nor TLS.
    are_nodes_ours: bool,
}

impl Environment {
    /// Creates an environment with exactly those settings of the run that are not defaults.
    ///
    /// All other settings are removed, and so is `REDLOCK_CONFIG`, because they may lead to the
    /// nodes of a real service. A password cannot be read from `settings`, so it is only inherited.
    pub(crate) fn of(settings: &Settings, nodes: &NodeSource) -> Self {
        let mut removed: Vec<String> = Setting::all().map(Setting::variable).collect();
        removed.push("REDLOCK_CONFIG".to_owned());
        let mut added = Vec::new();
        for (setting, value, origin) in settings.effective() {
            if value == MASKED {
                removed.retain(|variable| *variable != setting.variable());
            } else if *origin != SettingOrigin::Default {
                added.push((setting.variable(), value));
            }
        }
        // The library would refuse the variable, so the service must have this prefix in its file.
        if !has_plain_prefix(settings) {
            added.retain(|(variable, _)| variable != "REDLOCK_KEY_PREFIX");
        }
        Self {
            removed,
            added,
            are_nodes_ours: nodes.is_ours(),
        }
    }

    /// Returns the name of a password setting that commands do not get, because it does not come
    /// from the environment.
    pub(crate) fn withheld_password(settings: &Settings) -> Option<&'static str> {
        settings.effective().find_map(|(setting, value, origin)| {
            let is_inherited = matches!(origin, SettingOrigin::Environment { .. });
            (value == MASKED && !is_inherited).then(|| setting.name())
        })
    }

    /// Returns a copy in which `variable` has this value.
    pub(crate) fn with(&self, variable: &str, value: impl Into<String>) -> Self {
        let mut copy = self.clone();
        copy.added.push((variable.to_owned(), value.into()));
        copy
    }

    /// Returns a copy that leads to the nodes at these URLs.
    pub(crate) fn with_nodes(&self, urls: &[String]) -> Self {
        let urls = urls.join(",");
        let copy = self.with("REDLOCK_NODES", &urls);
        if !self.are_nodes_ours {
            return copy;
        }
        // The library then ignores the login and the TLS settings of the service's own file.
        copy.with("REDLOCK_CHAOS_URLS", urls)
    }

    /// Restores the defaults of the settings with the selected names.
    pub(crate) fn remove_settings(&mut self, is_selected: fn(&str) -> bool) {
        for setting in Setting::all().filter(|setting| is_selected(setting.name())) {
            self.added.retain(|(name, _)| *name != setting.variable());
        }
    }

    pub(super) fn apply_to(&self, command: &mut Command) {
        for variable in &self.removed {
            command.env_remove(variable);
        }
        command.envs(self.added.iter().cloned());
    }
}

#[cfg(test)]
mod tests {
    use redlock_quorum::Redlock;

    use super::*;

    #[test]
    fn a_prefix_that_the_library_would_refuse_is_not_passed_as_a_variable() {
        for (prefix, is_passed) in [("app:", true), ("\"app:\"", false), ("app: ", false)] {
            let builder = Redlock::builder().nodes(["redis://127.0.0.1:1"]);
            let settings = builder.key_prefix(prefix).settings().unwrap();
            let variable = ("REDLOCK_KEY_PREFIX".to_owned(), prefix.to_owned());
            let environment = Environment::of(&settings, &NodeSource::Local);
            assert_eq!(environment.added.contains(&variable), is_passed, "{prefix}");
        }
    }
}
