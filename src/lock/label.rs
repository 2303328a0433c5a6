//! The label of a lock, which tells other clients who holds it.

use std::sync::Arc;

use crate::config::{check_lock_owner, ensure_in_range};
use crate::error::SettingsError;
use crate::lease::TokenLabel;

/// Maximum length of a leader's value in bytes. The value is part of the leader's token, and so is
/// sent with each of its commands.
const LEADER_VALUE_BYTES_MAX: usize = 256;

/// The text that identifies a lock's holder to other clients.
#[derive(Clone)]
pub(super) enum Label {
    /// The client's owner label.
    Client,
    /// An owner label for this lock alone.
    Owner(Arc<str>),
    /// The value that a candidate of an election publishes as leader.
    Leader(Arc<str>),
}

impl Label {
    /// Replaces the text. The label of an election stays that of a leader.
    pub(super) fn set_text(&mut self, text: &str) {
        *self = match self {
            Self::Client | Self::Owner(_) => Self::Owner(text.into()),
            Self::Leader(_) => Self::Leader(text.into()),
        };
    }

    /// Checks the bounds of the text, and returns the label for a lock request.
    pub(super) fn validate(&self) -> Result<TokenLabel<'_>, SettingsError> {
        match self {
            Self::Client => Ok(TokenLabel::Client),
            Self::Owner(owner) => check_lock_owner(owner).map(|()| TokenLabel::Owner(owner)),
            Self::Leader(value) => {
                ensure_in_range(
                    "value of a leader",
                    format_args!("{} bytes", value.len()),
                    value.len() <= LEADER_VALUE_BYTES_MAX,
                    format_args!("at most {LEADER_VALUE_BYTES_MAX} bytes"),
                )?;
                Ok(TokenLabel::Leader(value))
            }
        }
    }
}
