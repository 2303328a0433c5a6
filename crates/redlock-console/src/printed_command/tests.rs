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
