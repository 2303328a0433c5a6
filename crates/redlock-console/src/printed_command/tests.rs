use super::*;

#[test]
fn only_a_login_or_the_parameter_pass_counts_as_a_password() {
    for (urls, expected) in [
        ("redis://a,redis://b?protocol=3", false),
        ("unix:///a&b?db=1&user=cron&protocol=3,unix:///c", false),
        ("redis://a?,redis://b?protocol=3&", false),
        ("redis://a,redis://:secret@b", true),
        ("unix:///a?db=1&pass=secret", true),
        ("unix:///a?db=1,unix:///b?%70ass=secret", true),
    ] {
        assert_eq!(may_have_password(urls), expected, "{urls}");
    }
}

#[test]
fn a_node_list_of_several_lines_is_joined_without_empty_entries() {
    for (lines, expected) in [
        ("redis://a\nredis://b", "redis://a,redis://b"),
        ("redis://a,\r\n\nredis://b,\n", "redis://a,redis://b"),
        ("redis+sentinel://a,\n  b/main", "redis+sentinel://a,b/main"),
    ] {
        assert_eq!(one_line(lines), expected);
    }
}
