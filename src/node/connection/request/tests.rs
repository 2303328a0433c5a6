use super::*;

#[test]
fn each_key_has_a_digit_of_its_own() {
    let fits = |shape: Shape, digits: &str| shape.fits(&Value::BulkString(digits.into()));
    assert!(fits(Shape::Digits(2), "10") && fits(Shape::OneOrDigits(2), "30"));
    for wrong in ["1", "111", "1-", "14", ""] {
        assert!(
            !fits(Shape::Digits(2), wrong) && !fits(Shape::OneOrDigits(2), wrong),
            "{wrong}"
        );
    }
    assert!(
        !fits(Shape::Digits(2), "12"),
        "an extension notifies nobody"
    );
}
