use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use super::*;

#[test]
fn empty_overlong_and_reserved_names_and_control_characters_are_rejected() {
    let longest = "x".repeat(RESOURCE_BYTES_MAX);
    for good in [
        "a",
        "invoice:42",
        "größe/7",
        " ",
        "redlock:x",
        "Redlock-quorum:x",
        longest.as_str(),
    ] {
        assert!(
            Resource::parse(&KeyPrefix::default(), good).is_ok(),
            "{good:?}"
        );
    }
    let too_long = "x".repeat(RESOURCE_BYTES_MAX + 1);
    for bad in ["", "a\nb", "\0", "redlock-quorum:node", too_long.as_str()] {
        assert!(
            Resource::parse(&KeyPrefix::default(), bad).is_err(),
            "{bad:?}"
        );
    }
}

#[test]
fn prefix_and_name_cannot_form_an_internal_key() {
    for (prefix, name) in [
        ("redlock-", "quorum:node"),
        ("r", "edlock-quorum:"),
        ("redlock-quorum", ":x"),
    ] {
        assert!(
            Resource::parse(&KeyPrefix::parse(prefix).unwrap(), name).is_err(),
            "{prefix:?} {name:?}"
        );
    }
    for (prefix, name) in [
        ("redlock-", "x"),
        ("redlock:", "redlock:x"),
        ("redlock-quorum", "x:"),
    ] {
        assert!(
            Resource::parse(&KeyPrefix::parse(prefix).unwrap(), name).is_ok(),
            "{prefix:?} {name:?}"
        );
    }
}

#[test]
fn a_semaphore_has_a_key_for_each_slot() {
    let prefix = KeyPrefix::parse("app:").unwrap();
    let plain = Resource::parse(&prefix, "a:1").unwrap();
    let semaphore = plain.to_semaphore(0..2);
    assert_eq!(
        (semaphore.name(), semaphore.key()),
        ("a:1", "redlock-quorum:semaphore:app:a:1")
    );
    let slot = semaphore.slot(1);
    assert_eq!(
        (slot.name(), slot.key()),
        ("a:1", "redlock-quorum:slot:1:app:a:1")
    );
    assert_eq!(parse_slot_key(slot.key()), Some((1, plain.key())));
    for other in [
        plain.key(),
        semaphore.key(),
        "redlock-quorum:slot:x:a",
        "redlock-quorum:slot:1",
    ] {
        assert_eq!(parse_slot_key(other), None, "{other}");
    }
    assert_eq!(
        semaphore,
        plain.to_semaphore(0..9),
        "one wait queue, whatever each client says"
    );
    assert_ne!(semaphore, plain);
}

/// The wait queues of a client are a hash map by resource.
#[test]
fn resources_are_hashed_by_their_keys() {
    let hash = |resource| BuildHasherDefault::<DefaultHasher>::default().hash_one(resource);
    let prefixed = Resource::parse(&KeyPrefix::parse("app:").unwrap(), "a").unwrap();
    assert_eq!(hash(prefixed), hash(Resource::named("app:a")));
    assert_ne!(hash(Resource::named("a")), hash(Resource::named("b")));
}
