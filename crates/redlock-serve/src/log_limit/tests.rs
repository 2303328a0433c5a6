use super::*;

#[test]
fn each_message_kind_is_logged_once_a_minute_with_a_suppressed_count() {
    let mut lines = LogLimiter::default();
    let start = now();
    let mut at = |seconds, kind| lines.admit(kind, start + Duration::from_secs(seconds));
    assert_eq!([at(0, "a"), at(1, "a"), at(59, "a")], [Some(0), None, None]);
    assert_eq!(
        [at(59, "b"), at(60, "a"), at(61, "a")],
        [Some(0), Some(2), None]
    );
}
