//! The settings that a client discards on the nodes that `redlock chaos` has started, so that a
//! service can read its production file during a run.

use super::nodes::{ConnectOptions, common_setting_name};
use super::{NodeOptions, RedlockBuilder, Setting};

/// The variable in which `redlock chaos` lists the URLs of the nodes that it has started.
pub(super) const CHAOS_URLS_VARIABLE: &str = "REDLOCK_CHAOS_URLS";

impl RedlockBuilder {
    /// Discards the logins and TLS settings that have been given for all nodes, with their errors.
    pub(crate) fn without_login_and_tls(mut self) -> Self {
        self.common = ConnectOptions {
            allows_lost_writes: self.common.allows_lost_writes,
            ..ConnectOptions::default()
        };
        let names = Setting::per_node_settings().map(|(name, _)| common_setting_name(name));
        for name in names.filter(|name| *name != "dangerous_allow_lost_writes") {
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
        self.without_login_and_tls()
            .next_nodes([] as [NodeOptions; 0])
    }
}
