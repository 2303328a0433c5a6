//! Observations of a slow node, on which the clients' writes of the record conflict.

use std::assert_matches;

use super::tests::{at, settings};
use super::*;
use crate::fixtures::{Client, Server, main_connection};

/// The reply to a read that was sent at `sent`, and executed at the end of its round trip.
fn slow_read(server: &Server, sent: Moment, round_trip: Duration) -> Event {
    let mut report = server.report(sent + round_trip);
    report.reading.sent = sent;
    Event::Observed { report, random: 0 }
}

/// Lets two clients read the record at once, and the other client write first. Returns our client,
/// and its action after a second read that is sent `delay` after the conflict.
fn lose_the_write(round_trip: Duration, delay: Duration) -> (Client, Action) {
    let id = main_connection(0);
    let mut servers = [Server::declared_new(1)];
    let [mut ours, mut other] = [0; 2].map(|_| Client::new(settings(1), at(0)));
    ours.observe_all(&mut servers, at(0));
    other.observe_all(&mut servers, at(0));
    let [mut server] = servers;
    let _ = ours.feed(id, Event::Timer, at(3));
    let read_at = at(3) + round_trip;
    let action = ours.feed(id, slow_read(&server, at(3), round_trip), read_at);
    assert_matches!(action, Action::WriteRecord(_));
    let _ = other.observe(0, &mut server, read_at);
    let conflict_at = read_at + round_trip;
    assert_eq!(
        ours.feed(id, Event::WriteConflict, conflict_at),
        Action::Observe
    );
    let sent = conflict_at + delay;
    let action = ours.feed(id, slow_read(&server, sent, round_trip), sent + round_trip);
    (ours, action)
}

/// The observation relies on announcements from the time of the first read, so it must expire as if
/// it had been made then: 6 s after 3 s.
#[test]
fn the_loser_of_a_write_uses_the_winners_record_for_no_longer_than_its_own_write() {
    let (client, action) = lose_the_write(Duration::from_millis(1500), Duration::ZERO);
    assert_eq!(action, Action::Wait(Duration::ZERO));
    assert!(client.grant_counts(0, at(9).saturating_sub(Duration::from_millis(1))));
    assert!(!client.grant_counts(0, at(9)));
}

#[test]
fn the_loser_of_a_write_refreshes_announcements_that_are_older_than_its_round_trips_explain() {
    let (_, action) = lose_the_write(Duration::from_millis(1500), Duration::from_millis(1250));
    assert_matches!(action, Action::WriteRecord(_));
}
