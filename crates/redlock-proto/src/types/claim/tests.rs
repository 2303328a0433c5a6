use super::*;

fn resources(names: &[&str]) -> Vec<Resource> {
    names.iter().map(|name| Resource::named(name)).collect()
}

#[test]
fn several_resources_are_sorted() {
    let claim = Claim::many(resources(&["c", "a", "b"]));
    assert_eq!(claim, Claim::many(resources(&["b", "c", "a"])));
    assert_eq!(
        (claim.name(), claim.first_resource().name()),
        ("a, b, c", "a")
    );
}

#[test]
fn a_key_set_selects_resources_by_index_up_to_the_maximum_number_of_keys() {
    let all = KeySet::first_n(KEYS_MAX);
    assert_eq!(all.iter().count(), KEYS_MAX);
    let some: KeySet = [0, 7, KEYS_MAX - 1].into_iter().collect();
    assert_eq!(some.iter().collect::<Vec<_>>(), [0, 7, KEYS_MAX - 1]);
    assert!(!all.without(some).contains(7) && all.without(some).contains(8));
    assert!(some.without(all).is_empty());
    let names: Vec<String> = (0..KEYS_MAX).map(|i| format!("{i:02}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let claim = Claim::many(resources(&names));
    assert_eq!(
        claim
            .resources_in(some)
            .map(Resource::name)
            .collect::<Vec<_>>(),
        ["00", "07", "63"]
    );
    assert_eq!(claim.all_keys(), all);
}
