//! Masking of passwords in the settings and the output that a chaos report repeats. Errors use the
//! library's `redact_rejected` instead.

/// The placeholder for a masked password.
pub(crate) const HIDDEN: &str = "***";
/// The name suffix of the settings that hold passwords.
const PASSWORD: &str = "password";

/// Masks the passwords in a `SETTING=VALUE`, both in URLs and in `password=...`, which may be in
/// capitals.
pub fn mask_passwords(text: &str) -> String {
    let lowercase = text.to_ascii_lowercase();
    let value = lowercase
        .match_indices(PASSWORD)
        .map(|(at, name)| at + name.len());
    let value = value
        .into_iter()
        .find(|at| text[*at..].starts_with(['=', ':', ' ']));
    let parameter = find_password_parameter(text).map(|value| value - "=".len());
    let Some(at) = value.into_iter().chain(parameter).min() else {
        return mask_logins(text);
    };
    // If an `@` follows, the name that was found may itself be part of a URL's credentials. In
    // that case mask everything after the `://`.
    let scheme = text[..at].rfind("://").filter(|_| text[at..].contains('@'));
    let shown = scheme.map_or(at + 1, |scheme| scheme + "://".len());
    mask_logins(&text[..shown]) + HIDDEN
}

/// Masks the user and password of each well-formed URL in a line of a program's output. An `@`
/// after the end of a URL's host, as in a mail address, belongs to no login.
pub fn mask_logins_in_output(line: &str) -> String {
    let ends_host = |c: char| c.is_whitespace() || matches!(c, '/' | '?' | '#' | '"');
    let line = mask_logins_before(line, ends_host);
    let mut rest = line.as_str();
    let mut shown = String::new();
    while let Some(value) = find_password_parameter(rest) {
        shown.extend([&rest[..value], HIDDEN]);
        let ends_value = |c: char| c.is_whitespace() || matches!(c, '&' | '"');
        rest = rest[value..].trim_start_matches(|c| !ends_value(c));
    }
    shown + rest
}

/// Returns the position at which the value of the first `pass` parameter begins.
fn find_password_parameter(text: &str) -> Option<usize> {
    let mut end = 0;
    text.split_inclusive('=').find_map(|part| {
        end += part.len();
        let (_, name) = part.strip_suffix('=')?.rsplit_once(['?', '&'])?;
        name.eq_ignore_ascii_case("pass").then_some(end)
    })
}

/// Masks the user and password of each URL, even if they contain characters that need escaping.
fn mask_logins(text: &str) -> String {
    mask_logins_before(text, |_| false)
}

/// Masks the text between each `://` and the last `@` before the first character that `is_end`.
fn mask_logins_before(text: &str, is_end: impl Fn(char) -> bool) -> String {
    let mut parts = text.split("://");
    let mut shown = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        shown.push_str("://");
        let end = part.find(&is_end).unwrap_or(part.len());
        match part[..end].rfind('@') {
            Some(at) => shown.extend([HIDDEN, &part[at..]]),
            None => shown.push_str(part),
        }
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_masked_and_nothing_else() {
        let table = [
            ("redis://u:p@a:1/2", "redis://***@a:1/2"),
            ("--node=redis://:p@x#y@a", "--node=redis://***@a"),
            (
                "redis://a,rediss://u:p@b,redis+sentinel://:p@c,d/s",
                "redis://a,rediss://***@b,redis+sentinel://***@c,d/s",
            ),
            ("redis://u:p@a?password=q", "redis://***@a?password=***"),
            ("redis://u:my password:1@a", "redis://***"),
            ("redis://u:p&pass=q@a", "redis://***"),
            ("unix:///r.sock?pass=p&q", "unix:///r.sock?pass=***"),
            (
                "redis://:p@a,unix:///r.sock?db=1&pass=p",
                "redis://***@a,unix:///r.sock?db=1&pass=***",
            ),
            ("password=p=q", "password=***"),
            ("--set=sentinel_password=p", "--set=sentinel_password=***"),
            ("PGPASSWORD=p psql", "PGPASSWORD=***"),
            ("password:p", "password:***"),
            ("password_file=password", "password_file=password"),
            ("redis://a", "redis://a"),
            ("me@a", "me@a"),
            ("", ""),
        ];
        for (text, expected) in table {
            assert_eq!(mask_passwords(text), expected);
        }
    }

    #[test]
    fn only_url_credentials_are_masked_in_output() {
        assert_eq!(
            mask_logins_in_output("nodes redis://:p%2F@a:1,redis://u:p@b/2 of me@a"),
            "nodes redis://***@a:1,redis://***@b/2 of me@a"
        );
        assert_eq!(
            mask_logins_in_output("unix:///a?pass=p&db=1 and unix:///b?db=1&pass=q are down"),
            "unix:///a?pass=***&db=1 and unix:///b?db=1&pass=*** are down"
        );
        for line in [
            "GET https://shop.test/cart for bob@example.com",
            "redis://a is down, tell bob@example.com",
            r#"{"url":"https://shop.test","to":"bob@example.com"}"#,
        ] {
            assert_eq!(mask_logins_in_output(line), line);
        }
    }
}
