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
