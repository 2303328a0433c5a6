use super::*;

#[test]
fn terms_that_add_up_to_an_overflow_are_an_error() {
    for text in [
        "18446744073709551615s 1000000000ns",
        "18446744073709551615s500ms500ms",
        "1000ms 18446744073709551615s x",
        "18446744073709551615.5s 0.5s",
        "18446744073709551615s 1000000µs",
    ] {
        assert!(parse_duration_text(text).is_err(), "{text}");
    }
    let longest = "18446744073709551615s 999999999ns";
    assert_eq!(parse_duration_text(longest), Ok(Duration::MAX));
    assert_eq!(parse_duration_text("1m 30s"), Ok(Duration::from_secs(90)));
}
