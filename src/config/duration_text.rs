//! A duration that is written as text, such as `1m30s`.

use std::time::Duration;

use humantime::DurationError;

/// Parses a duration.
///
/// # Errors
///
/// The text is no duration, or is too large.
pub fn parse_duration_text(text: &str) -> Result<Duration, String> {
    // humantime panics if its terms add up to exactly 2^64 seconds.
    let ends_term =
        |last: &u8, next: &u8| last.is_ascii_alphabetic() && !next.is_ascii_alphabetic();
    let terms = text
        .as_bytes()
        .chunk_by(|last, next| !ends_term(last, next));
    let mut terms =
        terms.filter_map(|term| humantime::parse_duration(str::from_utf8(term).ok()?).ok());
    let parsed = match terms.try_fold(Duration::ZERO, Duration::checked_add) {
        Some(_) => humantime::parse_duration(text),
        None => Err(DurationError::NumberOverflow),
    };
    parsed.map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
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
}
