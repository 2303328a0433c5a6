use super::*;

#[test]
fn each_key_has_a_digit_of_its_own() {
    let fits = |shape: ReplyShape, digits: &str| shape.accepts(&Value::BulkString(digits.into()));
    assert!(fits(ReplyShape::Digits(2), "10") && fits(ReplyShape::OneOrDigits(2), "30"));
    for wrong in ["1", "111", "1-", "14", ""] {
        assert!(
            !fits(ReplyShape::Digits(2), wrong) && !fits(ReplyShape::OneOrDigits(2), wrong),
            "{wrong}"
        );
    }
    assert!(
        !fits(ReplyShape::Digits(2), "12"),
        "an extension notifies nobody"
    );
}
