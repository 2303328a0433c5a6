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
