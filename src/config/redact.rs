//! Redaction of the user's text in messages, because a secret may be given in the wrong place.
//!
//! An error calls [`redact_rejected`] or [`redact_secret_path`] where it is built. A later pass could
//! not tell the user's text from our own. Neither function knows how passwords are written, so both
//! also hide a password in another client's notation.

use std::fmt;
use std::path::Path;

const HIDDEN: &str = "***";

/// The maximum number of characters of an invalid value that an error message quotes.
pub(super) const QUOTED_CHARS_MAX: usize = 64;

/// The length up to which a rejected text is repeated whole. Most typos are this short, such as
/// `0,01` or `localhost:99999`, and few texts that contain a generated password are.
const WHOLE_CHARS_MAX: usize = 16;

/// The endings of the files that settings name. Their paths often contain spaces or punctuation.
const FILE_ENDINGS: [&str; 4] = [".toml", ".pem", ".crt", ".key"];

/// Returns what an error may repeat of a rejected text: all of it if it is short or names a file,
/// and has no sign of a login. Of any other text, only the first word remains.
pub fn redact_rejected(text: &str) -> String {
    let is_short = text.chars().count() <= WHOLE_CHARS_MAX;
    let is_file = has_file_ending(text) || is_wrapped_path(text);
    let may_have_login = text.contains(['@', '=']) || text.contains("://");
    if (is_short || is_file) && !may_have_login {
        return text.to_owned();
    }
    match end_of_first_word(text) {
        None => text.to_owned(),
        Some((at, ':' | '=' | ' ')) => format!("{}{HIDDEN}", &text[..=at]),
        // The word does not end like a label, so it may be the password, as in `secret@host`.
        Some(_) => HIDDEN.to_owned(),
    }
}

/// Whether `text` is a path apart from surrounding quotes or white space, which are then the mistake
/// that the user must see. Secrets from an environment file get the same wrappings, and can contain
/// a slash. So the text must begin or end like a path.
fn is_wrapped_path(text: &str) -> bool {
    let bare = text.trim().trim_matches(['"', '\'']);
    let is_anchored = ["/", "./", "../", "~/"]
        .iter()
        .any(|start| bare.starts_with(start));
    looks_like_path(bare) && (is_anchored || has_drive(bare) || has_file_ending(bare))
}

fn has_drive(text: &str) -> bool {
    text.get(1..3) == Some(r":\")
}

fn has_file_ending(text: &str) -> bool {
    FILE_ENDINGS.iter().any(|ending| text.ends_with(ending))
}

/// Returns what an error may repeat of the path of a password or key file: all of it or nothing,
/// because the user may have given the file's content instead. A relative path begins at `base`.
pub fn redact_secret_path(base: &Path, path: &Path) -> String {
    let text = path.to_string_lossy();
    // The root, a drive and `..` always exist, so only a name shows that the text is a path.
    let named = path.ancestors().filter(|part| part.file_name().is_some());
    let first_name = named.last();
    let is_on_disk = first_name.is_some_and(|name| base.join(name).exists());
    // A template such as `/run/secrets/$VARIABLE` can put a URL behind a directory that exists.
    if is_on_disk && split_after_scheme(&text).is_none() || looks_like_path(&text) {
        text.into_owned()
    } else {
        HIDDEN.to_owned()
    }
}

/// Whether `text` is one word with a slash or a dot. Base64 has slashes too, but it also has capitals
/// within its words.
fn looks_like_path(text: &str) -> bool {
    let mut pairs = text.as_bytes().array_windows();
    let has_inner_capital =
        pairs.any(|[one, next]| one.is_ascii_alphanumeric() && next.is_ascii_uppercase());
    text.contains(['/', '\\', '.']) && !has_inner_capital && end_of_first_word(text).is_none()
}

/// Returns the offset and value of the first character that belongs to no plain name or path.
fn end_of_first_word(text: &str) -> Option<(usize, char)> {
    text.char_indices().find(|&(at, character)| {
        let is_plain = character.is_alphanumeric() || r"-_./\~".contains(character);
        !(is_plain || at == 1 && has_drive(text))
    })
}

/// A rejected string value, whose `Debug` output is redacted, shortened and quoted.
pub(super) struct Rejected<'a>(pub(super) &'a str);

impl fmt::Debug for Rejected<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let redacted = redact_rejected(self.0);
        let shortened: String = redacted.chars().take(QUOTED_CHARS_MAX).collect();
        write!(f, "{shortened:?}")
    }
}

/// Masks an accepted value for display, if it is a URL with credentials. Any other value stays
/// unchanged, because programs read the effective settings.
pub(super) fn mask_url_with_password(text: &str) -> String {
    match split_after_scheme(text) {
        Some((scheme, rest)) if rest.contains('@') || rest.contains("pass=") => {
            format!("{scheme}{HIDDEN}")
        }
        Some(_) | None => text.to_owned(),
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn typos_and_paths_stay_whole_and_other_text_keeps_its_first_word() {
        for whole in [
            "",
            "0,01",
            "redis.local:6379",
            "dangerous_no_restart_gard",
            "/etc/redlock/größe.tom",
            r"C:\redlock\settings.tom",
            "/srv/my app (1)/redlock.toml",
        ] {
            assert_eq!(redact_rejected(whole), whole);
        }
        for (text, expected) in [
            ("redis.local:63790", "redis.local:***"),
            ("redis://:p@a", "redis:***"),
            ("https://a/b.toml", "https:***"),
            ("password=p", "password=***"),
            ("mysql -pWintry-Falcon7", "mysql ***"),
            ("secret@host", "***"),
            ("host,password=a.key", "***"),
        ] {
            assert_eq!(redact_rejected(text), expected);
        }
    }

    #[test]
    fn quotes_and_line_breaks_hide_no_path_and_reveal_no_secret() {
        for wrapping in ["\"TEXT\"", "'TEXT'", "TEXT\r", "\"TEXT\"\r\n", " TEXT "] {
            for path in ["/usr/local/bin/nightly-report", "production-locks.toml"] {
                let wrapped = wrapping.replace("TEXT", path);
                assert_eq!(redact_rejected(&wrapped), wrapped);
            }
            for secret in [
                "wintry.falcon.seven",
                "wintry/falcon/seven",
                "/q3Zr/x8Lw/p0Tt5kQe",
            ] {
                let redacted = redact_rejected(&wrapping.replace("TEXT", secret));
                assert_eq!(redacted.trim(), HIDDEN, "{wrapping:?}");
            }
        }
    }

    #[test]
    fn the_path_of_a_secret_is_shown_only_if_it_cannot_be_the_secret() {
        let directory = tempfile::tempdir().unwrap();
        let base = directory.path();
        std::fs::create_dir(base.join("My Secrets")).unwrap();
        for path in [
            "My Secrets/PASSWORD",
            "/unmounted/password",
            "client.key",
            r"C:\secrets\password",
        ] {
            assert_eq!(redact_secret_path(base, Path::new(path)), path);
        }
        for secret in [
            "hunter2",
            "/q3Zr/x8Lw",
            "../q3Zr",
            "a.b c",
            "My Secrets/redis://:p@a",
            "My Secrets/unix:/s?pass=p",
        ] {
            assert_eq!(redact_secret_path(base, Path::new(secret)), HIDDEN);
        }
    }
}
