use std::time::Duration;

use super::*;

const HOUR: u64 = 3_600_000;

fn at(millis: u64) -> Moment {
    Moment::default() + Duration::from_millis(millis)
}

fn claim(name: &str) -> Claim {
    let key = Resource::named(name);
    Claim::Exclusive { key }
}

fn token(value: &str, random: u128) -> Token {
    Token::with_value(value, 0, random)
}

/// A table with a round at time 100, which lets `job` expire after an hour.
fn with_round(token: &Token) -> (RestoreTable, RoundNumber) {
    let mut table = RestoreTable::default();
    let number = table.begin_round(&claim("job"), token, at(HOUR), at(100));
    (table, number)
}

impl RestoreTable {
    fn ttl_at(&mut self, number: RoundNumber, now: u64) -> Option<u64> {
        let ttl = self.begin_restore(&claim("job"), number, at(now));
        ttl.map(Ttl::as_millis)
    }
}

#[test]
fn a_restore_gets_the_remaining_time_until_its_window_or_its_round_ends() {
    let (mut table, number) = with_round(&token("v", 1));
    assert_eq!(table.ttl_at(number, 1099), Some(HOUR - 1099));
    assert_eq!(table.ttl_at(number, 1100), None);
    let second = table.begin_round(&claim("job"), &token("w", 2), at(HOUR), at(100));
    table.end_round(&claim("job"), number);
    assert_eq!(table.ttl_at(number, 200), None);
    assert!(table.ttl_at(second, 200).is_some());
    table.end_round(&claim("job"), second);
    assert!(table.rounds.is_empty());
}

#[test]
fn only_a_call_on_the_same_lock_changes_a_restore() {
    let by_value = Token::value_prefix("v");
    for (of_round, name, of_call, is_same) in [
        (token("v", 1), "job", token("v", 1), true),
        (token("v", 1), "job", by_value.clone(), true),
        (by_value.clone(), "job", token("v", 1), true),
        (token("v", 1), "job", token("v", 2), false),
        (token("v:w", 1), "job", by_value, false),
        (token("v", 1), "other", token("v", 1), false),
    ] {
        let (mut table, number) = with_round(&of_round);
        table.begin_round(&claim(name), &of_call, at(500), at(110));
        let expiry = if is_same { 500 } else { HOUR };
        assert_eq!(table.ttl_at(number, 200), Some(expiry - 200), "{of_call:?}");
        table.handle_release(&claim(name), &of_call);
        assert_eq!(table.ttl_at(number, 200).is_none(), is_same, "{of_call:?}");
    }
}

#[test]
fn an_expired_lock_is_not_restored_even_if_a_later_call_asks_for_more() {
    let token = token("v", 1);
    let (mut table, number) = with_round(&token);
    table.begin_round(&claim("job"), &token, at(500), at(110));
    assert_eq!(table.ttl_at(number, 490), Some(10));
    assert_eq!(table.ttl_at(number, 491), None);
    table.begin_round(&claim("job"), &token, at(HOUR), at(500));
    assert_eq!(table.ttl_at(number, 500), None);
}

#[test]
fn a_break_stops_the_restores_of_all_rounds_that_begin_before_it_ends() {
    let job = Resource::named("job");
    let (mut table, number) = with_round(&token("v", 1));
    table.begin_break(&Resource::named("other"), at(105));
    assert!(table.ttl_at(number, 110).is_some());
    table.begin_break(&job, at(110));
    table.begin_break(&job, at(111));
    table.end_break(&job, at(120));
    assert!(table.is_broken(&claim("job"), at(125), at(125)));
    table.end_break(&job, at(130));
    table.begin_break(&Resource::named("third"), at(1129));
    assert_eq!(table.ttl_at(number, 140), None);
    let both = Claim::many(vec![Resource::named("a"), job]);
    assert!(table.is_broken(&both, at(130), at(1129)));
    assert!(!table.is_broken(&both, at(131), at(140)));
    // A lease that the break has missed on a quorum is restored again.
    assert!(!table.is_broken(&both, at(129), at(1130)));
    table.begin_break(&Resource::named("fourth"), at(1130));
    assert_eq!(table.breaks.len(), 3);
}

#[test]
fn restores_in_flight_are_limited() {
    let (mut table, number) = with_round(&token("v", 1));
    let sent = std::iter::from_fn(|| table.ttl_at(number, 110));
    assert_eq!(sent.take(RESTORES_MAX + 1).count(), RESTORES_MAX);
    table.end_restore();
    assert!(table.ttl_at(number, 110).is_some());
}
