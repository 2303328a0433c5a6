use super::*;

#[test]
fn labels_are_escaped_in_attributes() {
    let svg = Picture::default().end_in_page("chart", 1.0, 1.0, "\"a\" <b>");
    assert!(
        svg.contains("aria-label=\"&quot;a&quot; &lt;b&gt;\">"),
        "{svg}"
    );
}
