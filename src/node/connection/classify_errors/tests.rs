use super::*;

/// Texts of real servers. The first words are how redis-rs displays an error without a code of its
/// own.
#[test]
fn errors_without_a_code_are_classified_by_text() {
    let kind_of = |said: &str| from_generic_error(said).kind();
    let table = [
        ("max number of clients reached", "too many clients"),
        (
            "max number of clients + cluster connections reached",
            "too many clients",
        ),
        (
            "Error running script (call to f_ab): @user_script:1: @user_script: 1: The user executing the script \
                 can't run this command or subcommand",
            "permission missing",
        ),
        (
            "The user executing the script can't run this command or subcommand script: ab",
            "permission missing",
        ),
        (
            "ACL failure in script: User locks has no permissions to run the 'pttl' command script: ab, on \
                 @user_script:1.",
            "permission missing",
        ),
        (
            "Error running script (call to f_ab): @user_script:17: @user_script: 17: -OOM command not allowed when \
                 used memory > 'maxmemory'.",
            "out of memory",
        ),
        (
            "Error running script (call to f_ab): @user_script:1: @user_script: 1: -READONLY You can't write \
                 against a read only replica.",
            "read-only",
        ),
        (
            "Error running script (call to f_ab): @user_script:1: @user_script: 1: -NOREPLICAS Not enough good \
                 replicas to write.",
            "refused",
        ),
        (
            "Error running script (call to f_ab): @user_script:1: attempt to index - a nil value",
            "refused",
        ),
    ];
    for (said, kind) in table {
        assert_eq!(kind_of(said), kind, "{said}");
    }
    // The bug: the error quoted the first lines of our script, and did not mention
    // `rename-command`.
    let renamed = from_generic_error(
        "unknown command 'EVAL', with args beginning with: 'local function refuses(reply)' ",
    );
    assert_eq!(renamed.to_string(), "refused: unknown command 'EVAL'");
    assert_eq!(renamed.cause(), Some(FailureCause::UnknownCommand));
}

#[test]
fn first_bytes_are_a_failure_only_for_a_connection_refusal_or_a_tls_alert() {
    let kind = |bytes: &[u8]| from_first_bytes(bytes).map(|failure| failure.kind());
    assert_eq!(
        kind(b"-ERR max number of clients reached\r\n"),
        Some("too many clients")
    );
    assert_eq!(
        kind(b"-DENIED Redis is running in protected mode because ...\r\n"),
        Some("refused")
    );
    assert_eq!(kind(&[0x15, 3, 1, 0, 2, 2, 50]), Some("TLS failed"));
    for answer in [
        &b"%7\r\n+server\r\n"[..],
        b"-ERR unknown command 'HELLO'\r\n",
        b"-NOAUTH ...\r\n",
        b"",
        b"-",
    ] {
        assert_eq!(kind(answer), None, "{answer:?}");
    }
}
