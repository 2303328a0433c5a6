use super::*;

/// A thousand waits for one quarantine logged a thousand lines.
#[test]
fn the_limiter_allows_one_log_line_per_minute() {
    let limiter = LogLimiter::default();
    let at = |seconds: u64| Moment::from_nanos(seconds * 1_000_000_000);
    let lines = |second| (0..1000).filter(|_| limiter.should_log(at(second))).count();
    assert_eq!([0, 59, 60, 119, 120].map(lines), [1, 0, 1, 0, 1]);
}
