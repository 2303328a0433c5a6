//! The configuration of a simulated server.

use std::collections::{BTreeMap, BTreeSet};

use crate::version::Version;

/// When a write reaches the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Persistence {
    /// Writes are persisted before the reply: `appendonly yes`, `appendfsync always`.
    Always,
    /// Writes are persisted within a second: `appendfsync everysec`.
    EverySec,
    /// Writes are never persisted.
    None,
}

/// The configuration of a simulated server.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The server software to imitate; Redis 7.0 by default.
    pub version: Version,
    /// The persistence mode; [`Persistence::Always`] by default.
    pub persistence: Persistence,
    /// `maxmemory` in bytes; the default 0 means no limit. Memory usage is not tracked: see
    /// [`Server::set_full`](crate::Server::set_full).
    pub max_memory: u64,
    /// `maxmemory-policy`; `noeviction` by default.
    pub max_memory_policy: String,
    /// The ACL users by name. By default there is only `default`, with all permissions.
    pub users: BTreeMap<String, User>,
    /// The passwords that the server refuses. It accepts all others.
    pub refused_passwords: BTreeSet<Vec<u8>>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            version: Version::Redis7,
            persistence: Persistence::Always,
            max_memory: 0,
            max_memory_policy: "noeviction".into(),
            users: BTreeMap::from([(DEFAULT_USER.to_owned(), User::default())]),
            refused_passwords: BTreeSet::new(),
        }
    }
}

/// The user of connections that do not authenticate.
pub(crate) const DEFAULT_USER: &str = "default";

/// An ACL user.
#[derive(Clone, Debug, Default)]
pub struct User {
    /// The commands that the user may not run, in lowercase, such as `pttl` or `config`.
    pub denied: BTreeSet<String>,
}
