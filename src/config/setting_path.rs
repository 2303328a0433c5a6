//! The path that a setting names.

use std::path::{Path, PathBuf};

use super::redact::{redact_rejected, redact_secret_path};

/// A path as the user gave it, and the directory at which it begins if it is relative. The two stay
/// apart, because after an existing directory even a password would pass for a path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SettingPath {
    base: PathBuf,
    given: PathBuf,
}

impl SettingPath {
    /// Creates a path that begins at the working directory if it is relative.
    pub(super) fn new(given: impl Into<PathBuf>) -> Self {
        Self::within(Path::new(""), given)
    }

    pub(super) fn within(base: &Path, given: impl Into<PathBuf>) -> Self {
        Self {
            base: base.to_owned(),
            given: given.into(),
        }
    }

    pub(super) fn resolved(&self) -> PathBuf {
        self.base.join(&self.given)
    }

    /// Returns what an error about `setting` may repeat of the path as it was given.
    pub(super) fn redacted(&self, setting: &str) -> String {
        let text = self.given.to_string_lossy();
        if self.resolved().exists() {
            text.into_owned()
        } else if setting.ends_with("password_file") || setting.ends_with("key_file") {
            redact_secret_path(&self.base, &self.given)
        } else {
            redact_rejected(&text)
        }
    }

    /// Like [`redacted`](Self::redacted), but with the directory of a relative path.
    pub(super) fn redacted_with_base(&self, setting: &str) -> String {
        self.base.join(self.redacted(setting)).display().to_string()
    }
}
