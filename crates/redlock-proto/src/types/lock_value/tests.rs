use super::*;
use crate::types::Token;

#[test]
fn owner_request_time_and_custom_value_are_parsed_from_a_lock_value() {
    let owner = |value: &[u8]| LockValue::new(value).readable_owner();
    assert_eq!(owner(Token::new("host:12", 7).as_bytes()), "host:12");
    let leader = crate::types::format_leader_label(7, 8, "host:80");
    assert_eq!(owner(Token::new(&leader, 7).as_bytes()), "host:80");
    let since = |value: &[u8]| LockValue::new(value).requested_at_ms();
    assert_eq!(
        since(Token::with_timestamp("host:12", 1_795_633_816_801_107, u128::MAX).as_bytes()),
        Some(1_795_633_816_801)
    );
    assert_eq!(
        (
            since(Token::new("host:12", 7).as_bytes()),
            since(b"somebody else")
        ),
        (None, None)
    );
    let valued =
        LockValue::new(Token::with_value("a:b", 1_795_633_816_801_107, u128::MAX).as_bytes());
    assert_eq!(
        (valued.custom_value(), valued.requested_at_ms()),
        (Some("a:b"), Some(1_795_633_816_801))
    );
    assert_eq!(
        LockValue::new(Token::with_timestamp("a:b", 7, 7).as_bytes()).custom_value(),
        None
    );
    assert_eq!(owner(b"somebody else"), "somebody else");
    assert_eq!(owner(b"a:b"), "a:b");
    assert_eq!(owner(br"C:\jobs"), r"C:\jobs");
    assert_eq!(owner("größe".as_bytes()), "größe");
    assert_eq!(owner(b""), "");
}

#[test]
fn unprintable_characters_are_escaped() {
    let owner = |value: &[u8]| LockValue::new(value).readable_owner();
    assert_eq!(owner(b"\xff\xfe"), r"\xff\xfe");
    assert_eq!(
        owner("ä\u{1b}[2J\u{9b}\0\n\\".as_bytes()),
        r"ä\u{1b}[2J\u{9b}\0\n\\"
    );
    assert_eq!(
        owner(b"job\xc3"),
        r"job\xc3",
        "cut in the middle of a letter"
    );
    assert!(
        !owner(&(0..=255).collect::<Vec<u8>>())
            .chars()
            .any(char::is_control)
    );
}

/// Clients of 0.1.0 write 32 random digits, which may happen to have the version of a UUID.
#[test]
fn a_request_time_is_parsed_only_from_a_plausible_version_7_uuid() {
    for (value, time) in [
        ("a:00000000000570008000000000000000", Some(5)),
        ("a:00000000000570000000000000000000", None),
        ("a:ffffffffffff70008000000000000000", None),
    ] {
        let found = LockValue::new(value.as_bytes()).requested_at_ms();
        assert_eq!(found, time, "{value}");
    }
}

#[test]
fn a_value_preserves_binary_bytes() {
    assert_eq!(LockValue::new(b"\xff\0a").as_bytes(), b"\xff\0a");
}
