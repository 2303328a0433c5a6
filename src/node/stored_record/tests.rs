use super::*;

#[test]
fn only_known_fields_of_a_partial_record_are_listed_as_leftovers() {
    let text = |text: &str| Value::BulkString(text.into());
    let fields = ["declared", "ttl:5", "later"].map(|name| (text(name), text("1")));
    let stored = StoredRecord::parse(&Value::Map(fields.into())).unwrap();
    assert!(stored.is_declared);
    assert_eq!(
        stored.leftover_fields.into_keys().collect::<Vec<_>>(),
        ["declared", "ttl:5"]
    );
}
