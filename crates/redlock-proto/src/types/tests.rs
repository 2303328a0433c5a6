use std::time::Duration;

use super::keys::PREFIX_BYTES_MAX;
use super::*;

#[test]
fn keys_begin_with_the_prefix_and_invalid_prefixes_are_rejected() {
    let prefix = KeyPrefix::parse("größe:").unwrap();
    let resource = Resource::parse(&prefix, "job").unwrap();
    assert_eq!((resource.name(), resource.key()), ("job", "größe:job"));
    for good in ["", "redlock:", "redlock:app:"] {
        assert!(KeyPrefix::parse(good).is_some(), "{good:?}");
    }
    for bad in [
        "a\n",
        "redlock-quorum:",
        "redlock-quorum:x",
        &"x".repeat(PREFIX_BYTES_MAX + 1),
    ] {
        assert_eq!(KeyPrefix::parse(bad), None, "{bad:?}");
    }
}

#[test]
fn a_ttl_is_rounded_down_to_whole_milliseconds() {
    assert_eq!(
        Ttl::from_duration(Duration::from_micros(10_999)).as_millis(),
        10
    );
}

#[test]
fn moments_within_one_grid_step_are_aligned_to_its_start() {
    let grid = Duration::from_nanos(16);
    let aligned = [31, 32, 47, 48].map(|at| Moment::from_nanos(at).align_down(grid).as_nanos());
    assert_eq!(aligned, [16, 32, 32, 48]);
}

#[test]
fn a_channel_name_has_the_internal_prefix_and_includes_its_owner_only_if_printable() {
    let channel = Channel::new(7, "host:12");
    assert!(channel.as_str().starts_with("redlock-quorum:wake:"));
    assert_eq!(Channel::owner_of(channel.as_str()), Some("host:12"));
    assert_eq!(Channel::owner_of(Channel::new(7, "a\n").as_str()), None);
    assert_eq!(Channel::owner_of("other:7:host"), None);
}

#[test]
fn only_lock_and_slot_keys_with_our_prefix_map_to_a_lock_name() {
    let prefix = KeyPrefix::parse("app:").unwrap();
    for (key, name) in [
        ("app:job", Some("job")),
        ("redlock-quorum:slot:1:app:job", Some("job")),
        ("app:", None),
        ("other:job", None),
    ] {
        assert_eq!(name_of_key(key, &prefix), name, "{key}");
    }
    let internal = internal_key("node");
    assert_eq!(name_of_key(&internal, &KeyPrefix::default()), None);
}
