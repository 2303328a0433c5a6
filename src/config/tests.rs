use super::*;

const MS: fn(u64) -> Duration = Duration::from_millis;

fn three() -> RedlockBuilder {
    RedlockBuilder::new().nodes(["redis://a", "redis://b", "redis://c"])
}

#[test]
fn defaults_hold_together() {
    let settings = three().settings_or_first_error().unwrap();
    assert_eq!(
        (
            settings.quorum.node_count(),
            settings.quorum.smallest_quorum_size()
        ),
        (3, 2)
    );
    let terms = settings
        .lease_terms(settings.ttl.as_duration(), None)
        .unwrap();
    assert_eq!(terms.min_validity, MS(2500));
}

/// The bug: a builder in a log was a page of fields without the hosts.
#[test]
fn a_builder_in_a_log_is_one_line_with_its_hosts() {
    let named = NodeOptions::new("redis://c")
        .name("third")
        .password("hunter2");
    let builder = RedlockBuilder::new()
        .nodes([
            NodeOptions::new("redis://:hunter2@a:7001"),
            "rediss://b/hunter2".into(),
            named,
        ])
        .password("hunter2");
    let shown = r#"{ nodes: ["a:7001", invalid URL, "third"], .. }"#;
    assert_eq!(format!("{builder:?}"), format!("RedlockBuilder {shown}"));
    let settings = three().settings_or_first_error().unwrap();
    assert_eq!(
        format!("{settings:?}"),
        r#"Settings { nodes: ["a:6379", "b:6379", "c:6379"], .. }"#
    );
}
