//! The choice to validate settings where their secrets are not available, as in CI.

use std::collections::BTreeSet;
use std::future::ready;

use super::Password;
use super::nodes::common_setting_name;
use crate::error::SettingsError;

/// What an error expects of a user that is a setting of its own.
pub(super) const WITH_A_PASSWORD: &str = "given together with a password";
/// What is wrong with a node whose own user has no password.
pub(super) const URL_WITHOUT_PASSWORD: &str = "a user needs a password; to give only a password, put a \
                                               colon before it, as in redis://:password@host";
/// The same for the URL of a socket.
pub(super) const SOCKET_WITHOUT_PASSWORD: &str =
    "a user needs a password, as in ?user=name&pass=password";
/// Why a node whose secret was skipped cannot be connected.
pub(super) const SKIPPED: &str = "the settings were validated without their secrets";

/// How validation treats the passwords and TLS files that settings refer to.
#[derive(Clone, Debug)]
pub(crate) enum Secrets {
    Read,
    /// They are neither read nor required. Holds the names of the settings that this has affected.
    Skipped(BTreeSet<&'static str>),
}

impl Secrets {
    /// Returns a password that fails every login, if the password of `setting` is skipped.
    pub(super) fn skip_password(&mut self, setting: &'static str) -> Option<Password> {
        let Self::Skipped(settings) = self else {
            return None;
        };
        settings.insert(common_setting_name(setting));
        Some(Password::from_provider(|_| ready(Err(SKIPPED))))
    }

    /// The names of the settings whose secrets were skipped.
    pub(crate) fn skipped(&self) -> Vec<&'static str> {
        match self {
            Self::Read => Vec::new(),
            Self::Skipped(settings) => settings.iter().copied().collect(),
        }
    }
}

/// Whether skipping the secrets would avoid this error.
pub fn is_about_a_secret(error: &SettingsError) -> bool {
    match error.reason() {
        SettingsError::File { setting, .. } => *setting != "file",
        SettingsError::Variable { .. } => true,
        SettingsError::Malformed { expected, .. } => *expected == WITH_A_PASSWORD,
        SettingsError::NodeUrl { problem, .. } => {
            [URL_WITHOUT_PASSWORD, SOCKET_WITHOUT_PASSWORD].contains(&problem.as_str())
        }
        SettingsError::NoNodes
        | SettingsError::TooManyNodes { .. }
        | SettingsError::DuplicateNode { .. }
        | SettingsError::Quorum { .. }
        | SettingsError::OutOfRange { .. }
        | SettingsError::MissedRequirement { .. }
        | SettingsError::Unknown { .. }
        | SettingsError::NestedTable { .. }
        | SettingsError::Misplaced { .. }
        | SettingsError::Conflict { .. }
        | SettingsError::FeatureMissing { .. }
        | SettingsError::NoCryptoProvider
        | SettingsError::Syntax { .. }
        | SettingsError::Runtime { .. }
        | SettingsError::Resource { .. }
        | SettingsError::At { .. } => false,
    }
}

#[cfg(test)]
#[cfg(all(feature = "config", feature = "tls"))]
mod tests {
    use super::*;
    use crate::config::Transport;
    use crate::internal::builder_without_secrets;
    use crate::{Redlock, RedlockBuilder, Settings};

    /// Validates `text` as a settings file, in a directory that also has the file `present`.
    fn validate(builder: RedlockBuilder, text: &str) -> Result<Settings, Vec<SettingsError>> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("r.toml");
        std::fs::write(&path, text).unwrap();
        std::fs::write(directory.path().join("present"), "secret").unwrap();
        builder.file(path).settings()
    }

    #[test]
    fn exactly_the_errors_about_secrets_are_skipped() {
        #[rustfmt::skip]
        let table = [
            ("nodes = ['redis://a']\npassword_file = 'absent'", Ok("password_file")),
            ("nodes = ['redis://a']\npassword_env = 'hunter2'", Ok("password_env")),
            ("nodes = [{ url = 'redis://a', password_file = 'absent' }]", Ok("password_file")),
            ("nodes = [{ url = 'rediss://a', tls_ca_file = 'present' }]", Ok("tls_ca_file")),
            ("nodes = ['rediss://a']\ntls_cert_file = 'a'\ntls_key_file = 'b'", Ok("tls_cert_file tls_key_file")),
            ("nodes = ['redis://a']\nusername = 'locks'", Ok("password")),
            ("nodes = [{ url = 'redis://a', username = 'locks' }]", Ok("password")),
            ("nodes = ['redis://locks@a']", Ok("password")),
            ("nodes = ['unix:///socket?user=locks']", Ok("password")),
            ("nodes = ['redis+sentinel://a/b']\nsentinel_username = 'locks'", Ok("sentinel_password")),
            ("nodes = ['redis+sentinel://a/b']\nsentinel_password_env = 'ABSENT'", Ok("sentinel_password_env")),
            ("nodes = ['redis://a']\nnext_nodes = [{ url = 'rediss://b', tls_ca_file = 'absent' }]", Ok("tls_ca_file")),
            ("nodes = ['redis://a']\ntls_ca_file = 'absent'", Err("tls_ca_file")),
            ("nodes = ['rediss://a']\ntls_cert_file = 'absent'", Err("tls_cert_file")),
            ("nodes = ['redis://a']\npassword = 'x'\npassword_env = 'PATH'", Err("password_env")),
            ("nodes = ['redis://a']\npassword_file = 3", Err("password_file")),
            ("nodes = ['redis://a']\nsentinel_password_file = 'present'", Err("sentinel_password")),
            ("nodes = [{ url = 'redis://:x@a', password_file = 'present' }]", Err("nodes")),
        ];
        for (text, expected) in table {
            let errors = validate(Redlock::builder(), text).unwrap_err();
            assert_eq!(is_about_a_secret(&errors[0]), expected.is_ok(), "{text}");
            let verdict = match validate(builder_without_secrets(), text) {
                Ok(settings) => Ok(settings.secrets.skipped().join(" ")),
                Err(errors) => Err(errors[0].setting().to_owned()),
            };
            let verdict = verdict.as_deref().map_err(String::as_str);
            assert_eq!(verdict, expected, "{text}");
        }
        let errors = builder_without_secrets().file("absent").settings();
        assert!(!is_about_a_secret(&errors.unwrap_err()[0]));
    }

    #[test]
    fn the_warnings_are_those_of_settings_with_their_secrets() {
        for text in [
            "nodes = ['rediss://a']\ndangerous_skip_tls_verification = true",
            "nodes = ['redis://a']\npassword = 'x'",
            "nodes = ['redis://a']\npassword_file = 'present'",
        ] {
            let expected = validate(Redlock::builder(), text).unwrap().warnings();
            assert_eq!(expected.len(), 2, "{expected:?}");
            for text in [text, &text.replace("present", "absent")] {
                let settings = validate(builder_without_secrets(), text).unwrap();
                assert_eq!(settings.warnings(), expected, "{text}");
            }
        }
    }

    #[tokio::test]
    async fn a_node_whose_secrets_are_skipped_gets_no_login_and_no_tls() {
        let text = "nodes = ['rediss://a']\npassword_file = 'present'";
        let settings = validate(builder_without_secrets(), text).unwrap();
        let node = &settings.nodes[0];
        let (Some(Password::Provided(provider)), Transport::Tls(tls)) =
            (&node.credentials.password, &node.transport)
        else {
            panic!("the password was read, or TLS was dropped");
        };
        assert!(provider.0("a".into()).await.is_err());
        assert!(tls.files.load_config().is_err());
    }
}
