use super::*;

#[test]
fn a_label_cannot_end_its_attribute() {
    let svg = Picture::default().end_in_page("chart", 1.0, 1.0, "\"a\" <b>");
    assert!(
        svg.contains("aria-label=\"&quot;a&quot; &lt;b&gt;\">"),
        "{svg}"
    );
}
