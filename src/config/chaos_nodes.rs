//! The settings that a client discards on the nodes that `redlock chaos` has started, so that a
//! service can read its production file during a run.

use tracing::warn;

use super::nodes::{ConnectOptions, common_setting_name};
use super::{NodeOptions, RedlockBuilder, Setting, Settings};
use crate::error::SettingsError;

/// The variable in which `redlock chaos` lists the URLs of the nodes that it has started.
pub(super) const CHAOS_URLS_VARIABLE: &str = "REDLOCK_CHAOS_URLS";

impl RedlockBuilder {
    /// Discards the logins and TLS settings that have been given for all nodes, with their errors.
    pub(crate) fn without_login_and_tls(mut self) -> Self {
        self.common = ConnectOptions {
            allows_lost_writes: self.common.allows_lost_writes,
            ..ConnectOptions::default()
        };
        for name in login_and_tls_settings() {
            self.origins.remove(name);
            self.errors
                .retain(|error| common_setting_name(error.setting()) != name);
        }
        self
    }

    /// Discards what the nodes of `redlock chaos` lack, if this client has no other nodes: logins, TLS
    /// and a migration. The final list of nodes decides, so the variable cannot weaken the connection
    /// to any other node.
    pub(super) fn adapt_to_chaos_nodes(mut self) -> Self {
        let Some(listed) = self.chaos_urls.take() else {
            return self;
        };
        let urls = self.nodes.iter().map(|node| node.url.reveal());
        let is_plain = urls.clone().all(|url| url.starts_with("redis://"));
        if !is_plain || !urls.eq(listed.reveal().split(',')) {
            return self;
        }
        let mut ignored: Vec<_> = login_and_tls_settings()
            .filter(|name| self.was_given(name))
            .collect();
        if !self.next_nodes.is_empty() {
            ignored.push("next_nodes");
        }
        self.ignored_for_chaos = ignored;
        self.without_login_and_tls()
            .next_nodes([] as [NodeOptions; 0])
    }

    /// Whether a source has this setting, even with an invalid value.
    fn was_given(&self, setting: &str) -> bool {
        let mut invalid = self.errors.iter().map(SettingsError::setting);
        self.origins.is_set_explicitly(setting) || invalid.any(|name| name == setting)
    }
}

impl Settings {
    /// Logs the discarded settings, if there are any.
    pub(crate) fn log_ignored_for_chaos(&self) {
        if !self.ignored_for_chaos.is_empty() {
            warn!(
                "REDLOCK_CHAOS_URLS marks the nodes as those of a test, so these settings are \
                 ignored: {}. Outside `redlock chaos`, unset that variable",
                self.ignored_for_chaos.join(", ")
            );
        }
    }
}

fn login_and_tls_settings() -> impl Iterator<Item = &'static str> {
    let names = Setting::per_node_settings().map(|(name, _)| common_setting_name(name));
    names.filter(|name| *name != "dangerous_allow_lost_writes")
}
