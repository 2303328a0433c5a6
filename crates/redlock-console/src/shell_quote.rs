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
mod tests {
    use super::*;

    #[test]
    fn only_what_a_shell_would_change_is_quoted() {
        let table = [
            ("a-b=c,d:/e.f@1%", "a-b=c,d:/e.f@1%"),
            ("", "''"),
            ("exit 3", "'exit 3'"),
            ("it's", r"'it'\''s'"),
            // Within single quotes, fish would read `\'` as an apostrophe, and then run `b`.
            (r"a\';b", r"'a'\\''\'';b'"),
            ("a`b", r"'a'\`'b'"),
            ("=ls", "'=ls'"),
            ("%self", "'%self'"),
        ];
        for (word, expected) in table {
            assert_eq!(quote(word), expected);
        }
    }
}
