//! Masking of a node's URL that was given in the wrong place, such as a file name or the value of
//! another setting. Such a URL may contain a password.

use crate::error::{SettingOrigin, SettingsError};

/// Masks every URL that the error quotes. The quoted text may be truncated, so it is not possible
/// to tell whether the URL has a password.
pub(super) fn mask_urls_in_error(error: &mut SettingsError) {
    if let SettingsError::At { origin, mistake } = error {
        if let SettingOrigin::Flag { flag } = origin {
            *flag = mask_url(flag).into();
        }
        mask_urls_in_error(mistake);
    } else if let SettingsError::OutOfRange { value: text, .. }
    | SettingsError::Malformed { value: text, .. }
    | SettingsError::File { path: text, .. }
    | SettingsError::Unknown { name: text, .. } = error
    {
        *text = mask_url(text);
    }
}

/// Masks a valid value for display, if it is a URL with credentials.
pub(super) fn mask_url_with_password(text: &str) -> String {
    let (_, rest) = split_after_scheme(text).unwrap_or_default();
    if rest.contains('@') || rest.contains("pass=") {
        mask_url(text)
    } else {
        text.to_owned()
    }
}

/// Replaces everything after the scheme of the first URL, except for a closing quote.
fn mask_url(text: &str) -> String {
    let Some((scheme, _)) = split_after_scheme(text) else {
        return text.to_owned();
    };
    let quote = if scheme.starts_with('"') { "\"" } else { "" };
    format!("{scheme}***{quote}")
}

/// Splits `text` after the first `://`, or after the `unix:/` of a socket's short URL.
fn split_after_scheme(text: &str) -> Option<(&str, &str)> {
    let lowercase = text.to_ascii_lowercase();
    lowercase.match_indices(":/").find_map(|(at, _)| {
        if text[at..].starts_with("://") {
            return Some(text.split_at(at + "://".len()));
        }
        let is_socket = lowercase[..at].ends_with("unix");
        is_socket.then(|| text.split_at(at + ":/".len()))
    })
}
