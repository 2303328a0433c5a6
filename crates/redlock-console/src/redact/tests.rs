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
        ("password=p=q", "password=***"),
        ("--set=sentinel_password=p", "--set=sentinel_password=***"),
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
