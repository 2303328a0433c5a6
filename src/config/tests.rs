use super::*;

const MS: fn(u64) -> Duration = Duration::from_millis;

fn three() -> RedlockBuilder {
    RedlockBuilder::new().nodes(["redis://a", "redis://b", "redis://c"])
}

#[test]
fn three_nodes_default_to_a_quorum_of_two_and_a_min_validity_of_2500_ms() {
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
fn builder_debug_output_is_one_line_with_its_hosts() {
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

#[test]
fn a_ttl_beyond_the_quarantine_and_a_drift_that_prevents_renewal_get_warnings() {
    let seconds = std::time::Duration::from_secs;
    let warnings = |ttl, floor| {
        let builder = crate::Redlock::builder().nodes(["redis://a", "redis://b", "redis://c"]);
        let builder = builder.max_ttl(seconds(60)).ttl(seconds(ttl));
        let settings = builder.clock_drift_floor(seconds(floor)).settings();
        settings.unwrap().warnings().concat()
    };
    assert_eq!(warnings(20, 1), "");
    assert!(warnings(21, 1).starts_with("ttl: 21s is above the 20s"));
    assert_eq!(warnings(7, 4), "");
    assert!(warnings(7, 5).contains("lost before their renewal after 2.3s"));
}
