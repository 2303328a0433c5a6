use std::time::Duration;

use super::*;

#[test]
fn writing_settings_preserves_the_rest_of_the_file() {
    let before = "# Ours.\nttl = \"1m\"  # why\n\n# max_ttl = \"20s\"\n\n[retry]\nfirst = '5ms' # kept\n\n[[nodes]]\n\
                      url = \"redis://a\"\n";
    let values = [
        ("ttl", Value::Time(Duration::from_secs(10))),
        ("clock_drift_factor", Value::Share(0.01)),
        ("quorum", Value::Count(2)),
    ];
    let after = apply_to_toml(before, values.into_iter()).unwrap();
    let expected = "# Ours.\nttl = \"10s\"  # why\nclock_drift_factor = 0.01\nquorum = 2\n\n# max_ttl = \"20s\"\n\n\
                        [retry]\nfirst = '5ms' # kept\n\n[[nodes]]\nurl = \"redis://a\"\n";
    assert_eq!(after, expected);
    assert!(apply_to_toml("ttl = ", [].into_iter()).is_err());
    let of_windows = |text: &str| format!("{BYTE_ORDER_MARK}{}", text.replace('\n', "\r\n"));
    assert_eq!(
        apply_to_toml(&of_windows(before), values.into_iter()).unwrap(),
        of_windows(expected)
    );
    // The bug: one CRLF line ending converted all other lines to CRLF.
    let mixed = |text: &str| {
        text.replace("# Ours.\n", "# Ours.\r\n")
            .replace("# kept\n", "# kept\r\n")
    };
    assert_eq!(
        apply_to_toml(&mixed(before), values.into_iter()).unwrap(),
        mixed(expected)
    );
}
