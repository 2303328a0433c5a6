use super::*;
use crate::error::SettingOrigin;

#[test]
fn settings_deserialize_from_json_and_all_invalid_values_are_reported() {
    let read =
        |text| serde_json::from_str::<RedlockBuilder>(text).map_err(|mistake| mistake.to_string());
    let settings = read(
        r#"{"nodes": ["redis://a", {"url": "redis://b", "name": "second"}, "redis://c"],
                "ttl": "5s", "clock_drift_factor": 0.02, "keep_alive": false, "retry": {"strategy": "fixed"}}"#,
    );
    let settings = settings.unwrap().settings().unwrap();
    let effective = |name| {
        let (_, value, origin) = settings
            .effective()
            .find(|(setting, ..)| setting.name() == name)
            .unwrap();
        assert_eq!(*origin, SettingOrigin::Code);
        value
    };
    let given = ["ttl", "clock_drift_factor", "keep_alive", "retry.strategy"].map(effective);
    assert_eq!(given, ["5s", "0.02", "false", "fixed"]);
    // All values are strings in a configuration built from variables, such as
    // `APP_LOCKS__NODES=redis://a,redis://b`.
    let settings =
        read(r#"{"nodes": "redis://a,redis://b,redis://c", "quorum": "3", "keep_alive": "false"}"#);
    let settings = settings.unwrap().settings().unwrap();
    assert_eq!((settings.nodes(), settings.quorum()), (3, 3));
    assert_eq!(
        read(r#"{"nodes": 3, "tll": "5s", "ttl": 5}"#).unwrap_err(),
        "nodes: 3; must be a list of URLs, or of tables that each have a url; tll: no such setting; did you mean ttl?; \
             ttl: 5; must be a duration with its unit, such as 10s, 250ms or 1m30s"
    );
}

#[test]
fn a_null_is_an_absent_setting_but_no_absent_node() {
    let read = |text| serde_json::from_str::<RedlockBuilder>(text).map(|it| format!("{it:?}"));
    let with_nulls = r#"{"nodes": [{"url": "redis://a", "password": null}], "ttl": null,
        "tls_ca_file": null, "retry": {"strategy": "fixed", "first": null}}"#;
    let without = r#"{"nodes": [{"url": "redis://a"}], "retry": {"strategy": "fixed"}}"#;
    assert_eq!(read(with_nulls).unwrap(), read(without).unwrap());
    let error = read(r#"{"nodes": ["redis://a", null]}"#).unwrap_err();
    assert!(error.to_string().contains("list of nodes"), "{error}");
    let error = read(r#"{"nodes": [{"url": "redis://a", "url": "redis://b"}]}"#).unwrap_err();
    assert!(error.to_string().contains("duplicate key"), "{error}");
}

/// YAML reads `{quorum:4}`, which lacks a space, as a key without a value.
#[test]
fn an_unknown_key_is_refused_even_if_it_is_null() {
    for (text, name) in [
        (r#"{"tll": null}"#, "tll"),
        (r#"{"url": null}"#, "url"),
        (r#"{"retry": {"ttl": null}}"#, "retry.ttl"),
        (
            r#"{"nodes": [{"url": "redis://a", "ttl": null}]}"#,
            "nodes.ttl",
        ),
        (r#"{"quorum:4": null}"#, "quorum:4"),
        (r#"{"password:a-secret": null}"#, "password:***"),
    ] {
        let error = serde_json::from_str::<RedlockBuilder>(text).unwrap_err();
        let expected = format!("{name}: no such setting");
        assert!(error.to_string().starts_with(&expected), "{error}");
    }
}

#[test]
fn a_retry_setting_that_the_strategy_does_not_use_is_refused() {
    let text = r#"{"nodes": ["redis://a"], "retry": {"attempts": 3}}"#;
    let builder = serde_json::from_str::<RedlockBuilder>(text).unwrap();
    let errors = builder.clone().settings().unwrap_err();
    assert_eq!(errors[0].setting(), "retry.attempts");
    let fixed = builder.clone().flag("--set", "retry.strategy", "fixed");
    assert!(fixed.settings().is_ok());
    assert!(builder.retry(crate::Retry::default()).settings().is_ok());
}
