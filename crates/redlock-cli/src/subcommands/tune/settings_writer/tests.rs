use std::time::Duration;

use super::*;

#[test]
fn writing_settings_preserves_the_rest_of_the_file() {
    let before = "# Ours.\nttl = \"1m\"  # why\n\n# max_ttl = \"20s\"\n\n[retry]\nfirst = '5ms' # kept\n\n[[nodes]]\n\
                      url = \"redis://a\"\n";
    let values = [
        ("ttl", Value::Time(Duration::from_secs(10))),
        ("clock_drift_factor", Value::Share(0.01)),
    ];
    let after = apply_to_toml(before, values.into_iter()).unwrap();
    let expected = "# Ours.\nttl = \"10s\"  # why\nclock_drift_factor = 0.01\n\n# max_ttl = \"20s\"\n\n\
                        [retry]\nfirst = '5ms' # kept\n\n[[nodes]]\nurl = \"redis://a\"\n";
    assert_eq!(after, expected);
    assert!(apply_to_toml("ttl = ", values.into_iter()).is_err());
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

/// Each text shows the edit as `«old|new»`.
#[test]
fn only_the_redlock_table_of_a_services_file_is_edited() {
    let own = "ttl = 5\nlog.level = 1\nmotd = '''\n[redlock]\n'''\nlog . file = 2\n";
    for table in [
        "[redlock]\n  ttl = «'1s'|\"10s\"» # why\n[cache]\nttl = 1\n",
        "[redlock]\nnodes = [\n  'a',\n] # why«|\nttl = \"10s\"»\n\n[cache]\n",
        "[redlock] # why«|\nttl = \"10s\"»\n[redlock.retry]\nfirst = '1ms'",
        "[redlock]\nretry.first = '1ms'«|\nttl = \"10s\"»",
        "redlock.ttl = «'1s'|\"10s\"»\n",
        "redlock.quorum = 2«|\nredlock.ttl = \"10s\"»\nport = 80\n",
        "redlock = { ttl = «'1s'|\"10s\"» }\n",
        "redlock = { quorum = 2«|, ttl = \"10s\"» }\n",
        "redlock = {«|ttl = \"10s\"»}\n",
        "[[redlock.nodes]]\nurl = 'a' # why«|\n\n[redlock]\nttl = \"10s\"»\n",
    ] {
        assert_ttl_edit(&format!("{own}{table}"));
    }
    assert_ttl_edit("«|ttl = \"10s\"\n»# Ours.\n[[nodes]]\nurl = 'a'\n");
    let names = setting_names(&format!("{own}[redlock]\nquorum = 2")).unwrap();
    assert_eq!(names, ["quorum"]);
}

#[track_caller]
fn assert_ttl_edit(text: &str) {
    let of_windows = format!("{BYTE_ORDER_MARK}{}", text.replace('\n', "\r\n"));
    for text in [text, &of_windows] {
        let parts: Vec<_> = text.split(['«', '|', '»']).collect();
        let [before, after] = [1, 2].map(|part| [parts[0], parts[part], parts[3]].concat());
        let ttl = [("ttl", Value::Time(Duration::from_secs(10)))];
        assert_eq!(apply_to_toml(&before, ttl.into_iter()).unwrap(), after);
    }
}
