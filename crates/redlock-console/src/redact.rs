//! Masking of passwords in command-line arguments that messages quote.

/// The placeholder for a masked password.
const HIDDEN: &str = "***";
/// The name suffix of the settings and options that hold passwords.
const PASSWORD: &str = "password";

/// Masks the passwords in an argument or option value, both in URLs and in `password=...`.
pub fn mask_passwords(text: &str) -> String {
    let value = text
        .match_indices(PASSWORD)
        .map(|(at, name)| at + name.len());
    let value = value
        .into_iter()
        .find(|at| text[*at..].starts_with(['=', ':', ' ']));
    let Some(at) = value else {
        return mask_logins(text);
    };
    // If an `@` follows, the word "password" may itself be part of a URL's credentials. In that
    // case mask everything after the `://`.
    let scheme = text[..at].rfind("://").filter(|_| text[at..].contains('@'));
    let shown = scheme.map_or(at + 1, |scheme| scheme + "://".len());
    mask_logins(&text[..shown]) + HIDDEN
}

/// Masks the user and password of each URL.
pub fn mask_logins(text: &str) -> String {
    let mut parts = text.split("://");
    let mut shown = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        shown.push_str("://");
        match part.rsplit_once('@') {
            Some((_, address)) => shown.extend([HIDDEN, "@", address]),
            None => shown.push_str(part),
        }
    }
    shown
}

#[cfg(test)]
mod tests;
