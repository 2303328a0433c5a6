//! Messages for syntax errors in TOML files. The parser does not know the common causes.

const NO_BREAK_SPACE: char = '\u{a0}';

/// Returns the offset and the description of a syntax error in `text`. The description never quotes
/// the text, which may contain a password.
///
/// All errors in a line with a Markdown fence or a no-break space get the same result.
pub fn describe_syntax_error<'a>(text: &str, error: &'a toml::de::Error) -> (usize, &'a str) {
    let offset = error.span().map_or(0, |span| span.start);
    let (before, rest) = text.split_at_checked(offset).unwrap_or((text, ""));
    let line_start = before.rfind('\n').map_or(0, |newline| newline + 1);
    let line = text[line_start..].lines().next().unwrap_or_default();
    if line.trim_start().starts_with("```") {
        return (line_start, "a Markdown fence; delete this line");
    }
    if let Some(column) = line.find(NO_BREAK_SPACE) {
        let problem = "a no-break space (U+00A0); replace it with a plain space";
        return (line_start + column, problem);
    }
    let problem = match rest.chars().next() {
        Some('“' | '”' | '„' | '‘' | '’') => "a typographic quote; replace it with \"",
        // The likely mistake is a string without quotes. The parser's own message would mislead:
        // it takes an unquoted `fifo` for a misspelt `false`.
        Some('A'..='Z' | 'a'..='z')
            if ["invalid boolean", "invalid float"]
                .iter()
                .any(|kind| error.message().starts_with(kind)) =>
        {
            "put strings in quotes, and write true and false in lower case"
        }
        Some(_) | None => error.message(),
    };
    (offset, problem)
}
