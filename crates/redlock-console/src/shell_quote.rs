//! Shell quoting for the command lines that messages suggest.

/// Quotes a word for a POSIX shell, zsh and fish, if it needs quoting.
pub fn quote(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_=+:,./@%".contains(c);
    // zsh expands `=ls`, and fish expands `%self`.
    if !word.is_empty() && word.chars().all(is_plain) && !word.starts_with(['=', '%']) {
        return word.to_owned();
    }
    let mut quoted = String::from("'");
    for character in word.chars() {
        match character {
            // These are escaped outside of the quotes. Within them, fish treats a backslash as an
            // escape, and a bare backtick would end the command in the message that prints it.
            '\'' | '\\' | '`' => quoted.extend(['\'', '\\', character, '\'']),
            _ => quoted.push(character),
        }
    }
    quoted + "'"
}

#[cfg(test)]
mod tests;
