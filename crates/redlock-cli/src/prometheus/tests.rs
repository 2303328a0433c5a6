use super::*;

#[test]
fn a_label_may_have_any_name() {
    assert_eq!(escape_label_value("a\"b\\c\nd:1"), r#"a\"b\\c\nd:1"#);
}
