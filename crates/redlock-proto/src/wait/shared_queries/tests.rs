use super::QueryStep::{Outwait, Use};
use super::*;

type Queries = SharedQueries<&'static str>;

fn at(millis: u64) -> Moment {
    Moment::default() + Duration::from_millis(millis)
}

fn ticket(permits: usize, began: u64) -> QueryTicket {
    let semaphore = Resource::named("job").to_semaphore(0..permits);
    QueryTicket::new(&semaphore, at(began))
}

/// Returns queries whose `first` was sent at 10 ms, and the ticket of its try.
fn with_first_query() -> (Queries, QueryTicket) {
    let mut queries = Queries::new(Duration::from_millis(250));
    let mut sender = ticket(4, 0);
    let step = queries.next_step(&mut sender, at(10), || "first");
    assert_eq!(step, Use("first", at(260)));
    (queries, sender)
}

#[test]
fn a_try_uses_only_a_query_that_was_sent_after_it_began_and_has_time_left() {
    for (permits, began, now, expected) in [
        (4, 9, 15, Use("first", at(260))),
        (4, 10, 15, Outwait("first", at(260))),
        (4, 11, 15, Outwait("first", at(260))),
        (4, 9, 260, Use("own", at(510))),
        (4, 11, 260, Use("own", at(510))),
        (5, 9, 15, Use("own", at(265))),
    ] {
        let (mut queries, _) = with_first_query();
        let step = queries.next_step(&mut ticket(permits, began), at(now), || "own");
        assert_eq!(step, expected, "{permits} {began} {now}");
    }
}

#[test]
fn tries_that_have_outwaited_a_query_share_the_next_even_if_no_time_has_passed() {
    let (mut queries, _) = with_first_query();
    let mut tickets = [ticket(4, 10), ticket(4, 10)];
    for ticket in &mut tickets {
        let step = queries.next_step(ticket, at(10), || "early");
        assert_eq!(step, Outwait("first", at(260)));
    }
    for (ticket, name) in tickets.iter_mut().zip(["second", "third"]) {
        let step = queries.next_step(ticket, at(10), || name);
        assert_eq!(step, Use("second", at(260)));
    }
}

#[test]
fn a_query_is_kept_until_its_last_try_has_left() {
    let (mut queries, mut sender) = with_first_query();
    let mut late = ticket(4, 11);
    queries.next_step(&mut late, at(15), || "early");
    queries.next_step(&mut late, at(20), || "second");
    queries.leave(&mut ticket(4, 0));
    queries.leave(&mut late);
    assert_eq!(queries.latest.len(), 1);
    queries.leave(&mut sender);
    assert!(queries.latest.is_empty());
}
