use super::*;

#[test]
fn label_values_are_escaped() {
    assert_eq!(escape_label_value("a\"b\\c\nd:1"), r#"a\"b\\c\nd:1"#);
}
