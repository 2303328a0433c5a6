use std::time::Duration;

use super::keys::PREFIX_BYTES_MAX;
use super::*;

#[test]
fn keys_begin_with_the_prefix() {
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
fn ttl_rounds_down() {
    assert_eq!(
        Ttl::from_duration(Duration::from_micros(10_999)).as_millis(),
        10
    );
}
