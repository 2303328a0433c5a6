use super::*;

#[test]
fn reply_shape_requires_one_digit_per_key() {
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

#[test]
fn the_time_reply_shape_rejects_an_implausibly_small_timestamp() {
    let pair = |first| Value::Array(vec![Value::Int(first), Value::Int(0)]);
    assert!(ReplyShape::Time.accepts(&pair(1_800_000_000)));
    assert!(!ReplyShape::Time.accepts(&pair(1)));
}
