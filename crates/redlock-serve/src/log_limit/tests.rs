use super::*;

#[test]
fn each_kind_has_a_line_a_minute_with_the_number_of_others() {
    let mut lines = LogLimiter::default();
    let start = now();
    let mut at = |seconds, kind| lines.admit(kind, start + Duration::from_secs(seconds));
    assert_eq!([at(0, "a"), at(1, "a"), at(59, "a")], [Some(0), None, None]);
    assert_eq!(
        [at(59, "b"), at(60, "a"), at(61, "a")],
        [Some(0), Some(2), None]
    );
}
