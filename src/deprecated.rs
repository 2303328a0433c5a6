//! Names that items had before their present ones, for programs that use them. Each is the item that its note
//! names.
//!
//! The testing kit has a file like this one. A setting and a metric have earlier names as well: `in-turn` in
//! `config/table.rs`, `redlock_healed_total` in `counts/meters.rs`.

use std::collections::BTreeSet;

use crate::config::Settings;
use crate::eligibility::OtherClients;
use crate::error::{NodeFailure, SettingOrigin, SettingsError, Votes};
use crate::monitoring::{KeyContent, NodeInspection, NodeResult, NodeStatus, Removal};
use crate::protocol::Retry;

/// [`NodeResult`] of a removal.
#[deprecated(note = "is `NodeResult<Removal>`")]
pub type Broken = NodeResult<Removal>;

/// [`OtherClients`].
#[deprecated(note = "is `OtherClients`")]
pub type Others = OtherClients;

/// [`SettingOrigin`].
#[deprecated(note = "is `SettingOrigin`")]
pub type Place = SettingOrigin;

/// [`KeyContent`].
#[deprecated(note = "is `KeyContent`")]
pub type Under = KeyContent;

impl NodeFailure {
    /// [`NodeFailure::NotObserved`].
    #[allow(
        non_upper_case_globals,
        reason = "stands for a variant, also in patterns"
    )]
    #[deprecated(note = "is `NotObserved`")]
    pub const NotLookedAt: Self = Self::NotObserved;
}

impl NodeInspection {
    /// [`content`](Self::content).
    #[must_use]
    #[deprecated(note = "is `content`")]
    pub fn under(&self) -> Option<KeyContent> {
        self.content()
    }
}

impl NodeResult<Removal> {
    /// [`result`](Self::result), by value.
    ///
    /// # Errors
    ///
    /// As [`result`](Self::result).
    #[deprecated(note = "is `result`")]
    pub fn removal(&self) -> Result<Removal, &NodeFailure> {
        self.result().copied()
    }
}

impl NodeStatus {
    /// [`other_clients`](Self::other_clients).
    #[must_use]
    #[deprecated(note = "is `other_clients`")]
    pub fn others(&self) -> &OtherClients {
        self.other_clients()
    }
}

impl Retry {
    /// [`fifo`](Self::fifo).
    #[must_use]
    #[deprecated(note = "is `fifo`")]
    pub const fn in_turn() -> Self {
        Self::fifo()
    }
}

impl Settings {
    /// [`tolerated_failures`](Self::tolerated_failures).
    #[must_use]
    #[deprecated(note = "is `tolerated_failures`")]
    pub fn losses_survived(&self) -> usize {
        self.tolerated_failures()
    }
}

impl SettingsError {
    /// [`origin`](Self::origin).
    #[must_use]
    #[deprecated(note = "is `origin`")]
    pub fn place(&self) -> Option<&SettingOrigin> {
        self.origin()
    }
}

impl Votes {
    /// [`advice`](Self::advice) for nodes in quarantine, as a set.
    #[must_use]
    #[deprecated(note = "is `advice`")]
    pub fn quarantine_advice(&self) -> BTreeSet<&'static str> {
        let failures = self.failures().map(|(_, failure)| failure);
        failures
            .filter(|failure| matches!(failure, NodeFailure::Quarantined { .. }))
            .map(NodeFailure::advice)
            .collect()
    }
}
