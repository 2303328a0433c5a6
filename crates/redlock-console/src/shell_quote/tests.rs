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
