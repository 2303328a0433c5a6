//! Masking of passwords in the commands and output that a chaos report repeats.
//!
//! The commands must stay runnable, so only the most common notations are masked, and the manual
//! tells users to keep secrets in exported variables. Errors use the library's `redact_rejected`
//! instead, which needs no list of notations.

/// The placeholder for a masked password.
pub(crate) const HIDDEN: &str = "***";
/// The name suffix of the settings and options that hold passwords.
const PASSWORD: &str = "password";

/// Masks the passwords in an argument of a command, which follows the argument `previous`.
pub fn mask_passwords_in_argument(argument: &str, previous: &str) -> String {
    if announces_password(previous) {
        HIDDEN.to_owned()
    } else if previous == "-c" {
        mask_passwords_in_script(argument)
    } else {
        mask_passwords(argument)
    }
}

/// Whether the word after `word` is a password, as after `--password`.
fn announces_password(word: &str) -> bool {
    let option = word.trim_end_matches(':').to_ascii_lowercase();
    option.ends_with(PASSWORD) && !option.contains(['$', '='])
}

/// Masks the passwords in an argument or option value, both in URLs and in `password=...`, which
/// may be in capitals like the name of a variable.
fn mask_passwords(text: &str) -> String {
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

/// Masks the passwords in a shell command, and keeps the rest of the command runnable. A password
/// that comes from a variable, as in `PGPASSWORD=$SECRET`, needs no mask.
pub fn mask_passwords_in_script(script: &str) -> String {
    let mut shown = String::new();
    let mut previous = "";
    let mut rest = script;
    while let Some(start) = rest.find(|c| !separates_words(c)) {
        shown.push_str(&rest[..start]);
        let (length, _) = scan_word(&rest[start..]);
        let word = &rest[start..start + length];
        shown.push_str(&mask_word(word, previous));
        previous = word;
        rest = &rest[start + length..];
    }
    shown + rest
}

/// Masks one word of a shell command, which still has its quotes.
fn mask_word(word: &str, previous: &str) -> String {
    if announces_password(previous) && !is_variable(word) {
        return format!("'{HIDDEN}'");
    }
    for quote in ['\'', '"'] {
        let inner = word
            .strip_prefix(quote)
            .and_then(|rest| rest.strip_suffix(quote));
        if let Some(script) = inner.filter(|_| previous == "-c") {
            return format!("{quote}{}{quote}", mask_passwords_in_script(script));
        }
    }
    let mut masked = mask_passwords(word);
    let value = masked
        .strip_suffix(HIDDEN)
        .and_then(|name| word.strip_prefix(name));
    if masked == word || value.is_some_and(is_variable) {
        return word.to_owned();
    }
    let (_, unclosed) = scan_word(&masked);
    masked.extend(unclosed.iter().rev());
    masked
}

/// Returns the length of the shell word with which `text` begins, and the characters that would
/// close its open quotes and substitutions.
fn scan_word(text: &str) -> (usize, Vec<char>) {
    let mut unclosed = Vec::new();
    let mut characters = text.char_indices();
    while let Some((at, character)) = characters.next() {
        match (unclosed.last(), character) {
            (Some(end), _) if *end == character => drop(unclosed.pop()),
            (Some('\''), _) => {}
            (_, '\\') => drop(characters.next()),
            (_, '(') if text[..at].ends_with('$') => unclosed.push(')'),
            (Some('"'), _) => {}
            (_, '\'' | '"' | '`') => unclosed.push(character),
            (None, _) if separates_words(character) => return (at, unclosed),
            _ => {}
        }
    }
    (text.len(), unclosed)
}

fn separates_words(character: char) -> bool {
    character.is_whitespace() || character == ';'
}

/// Whether a shell word only expands a variable.
fn is_variable(word: &str) -> bool {
    let name = word.trim_matches('"').strip_prefix('$');
    let is_of_name = |c: char| c.is_ascii_alphanumeric() || "_{}".contains(c);
    name.is_some_and(|name| name.chars().all(is_of_name))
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
mod tests;
