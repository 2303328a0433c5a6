//! Parts of a command line as messages repeat them: without passwords.

/// What stands in place of a password.
const HIDDEN: &str = "***";
/// The end of the names of settings and options that are passwords.
const PASSWORD: &str = "password";

/// Returns an argument, or the value of one, without the passwords in it: of URLs, and of `password=...`.
pub fn mask_passwords(text: &str) -> String {
    let value = text
        .match_indices(PASSWORD)
        .map(|(at, name)| at + name.len());
    let value = value
        .into_iter()
        .find(|at| text[*at..].starts_with(['=', ':', ' ']));
    if let Some(at) = value {
        return format!("{}{HIDDEN}", &text[..=at]);
    }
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
