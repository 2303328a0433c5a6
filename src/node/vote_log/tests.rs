use super::*;

/// Observes a node in each second of a minute, and returns the seconds that get a line.
fn logged_seconds(is_in_quarantine: fn(u64) -> bool) -> Vec<u64> {
    let mut limiter = VoteLogLimiter::default();
    let logged = (0..60).filter(|second| {
        let now = Moment::default() + Duration::from_secs(*second);
        let reason = NodeFailure::Quarantined {
            left: Duration::from_secs(60 - second),
            cause: QuarantineCause::Flushed,
        };
        let line = match is_in_quarantine(*second) {
            true => limiter.handle_not_voting(&reason, now),
            false => limiter.handle_voting(now),
        };
        line != LogDecision::Skip
    });
    logged.collect()
}

#[test]
fn each_loss_of_the_vote_is_logged_with_few_repetitions() {
    assert!(logged_seconds(|_| false).is_empty());
    let twice = logged_seconds(|second| second % 30 < 22);
    assert_eq!(twice, [0, 10, 22, 30, 40, 52]);
    let flapping = logged_seconds(|second| second < 40 && second % 2 == 0);
    assert_eq!(flapping, [0, 1, 10, 30, 44]);
}

#[test]
fn a_vote_that_returns_with_a_new_connection_is_logged_once() {
    let mut limiter = VoteLogLimiter::default();
    let now = Moment::default();
    let reason = NodeFailure::Quarantined {
        left: Duration::ZERO,
        cause: QuarantineCause::Flushed,
    };
    for _ in 0..2 {
        assert_ne!(limiter.handle_not_voting(&reason, now), LogDecision::Skip);
        limiter.handle_up_logged();
    }
    limiter.handle_up_logged();
    assert_ne!(limiter.handle_voting(now), LogDecision::Skip);
    limiter.handle_up_logged();
    assert_eq!(limiter.handle_voting(now), LogDecision::Skip);
}
