//! Tests of the retries of unanswered releases.

use super::*;
use crate::types::Resource;

const OLD: Epoch = Epoch::FIRST;

fn release(set_status: SetStatus, expires: Moment) -> Release {
    Release {
        claim: Claim::mutex("r"),
        token: Token::new("me", 7),
        set_status,
        notify: KeySet::first_n(1),
        ttl: Ttl::from_millis(10_000),
        expires,
    }
}

fn at(seconds: u64) -> Moment {
    Moment::from_nanos(seconds * 1_000_000_000)
}

/// The bug: a node that refused a release was asked again for as long as the connection lived.
#[test]
fn retries_of_a_refused_release_stop_at_key_expiry() {
    let mut release = release(SetStatus::Unanswered(OLD), at(10));
    release.prepare_to_send(OLD, || at(1));
    assert!(release.is_settled_by_reply(), "on this connection");
    release.handle_refusal(at(2));
    assert!(release.is_needed(at(11)) && !release.is_needed(at(12)));
}

impl Backlog {
    /// A backlog of one release.
    fn of(set_status: SetStatus, expires: Moment) -> Self {
        let mut backlog = Self::default();
        backlog.push(0, release(set_status, expires), at(0));
        backlog
    }

    /// Requeues a release that was sent.
    fn push_again(&mut self, sent: DueRelease, now: Moment) {
        let level = (sent.level + 1).min(REPEATED_LEVEL_MAX);
        self.push(level, sent.release, now);
    }
}

#[test]
fn an_answered_set_needs_no_release_after_its_ttl() {
    let mut backlog = Backlog::of(SetStatus::Answered, at(10));
    assert!(backlog.take_due(at(10)).is_empty());
    assert_eq!(backlog.len(), 0);
}

/// A SET that a stopped node has not read runs when the node resumes, however long after it was
/// sent.
#[test]
fn an_unanswered_set_is_remembered_until_a_ttl_after_the_reconnect() {
    let mut backlog = Backlog::of(SetStatus::Unanswered(OLD), at(10));
    let mut sent = backlog.take_due(at(1000)).remove(0);
    sent.release.prepare_to_send(OLD.next(), || at(1000));
    assert!(!sent.release.is_settled_by_reply());
    assert_eq!(sent.release.expires, at(1010));
    backlog.push_again(sent, at(1000));
    assert_eq!(backlog.take_due(at(1009)).len(), 1);
}

#[test]
fn a_full_backlog_drops_its_oldest_release() {
    let mut backlog = Backlog::default();
    for i in 0..=RELEASES_MAX as u64 {
        backlog.push(0, release(SetStatus::Answered, at(10 + i)), at(0));
    }
    assert_eq!(backlog.len(), RELEASES_MAX);
    let first = backlog.take_due(at(0)).remove(0);
    assert_eq!(first.release.expires, at(11), "the oldest is forgotten");
}

/// The bug: 11,600 strays caused 11,600 commands a second for a whole TTL.
#[test]
fn stray_releases_are_retried_in_batches_with_backoff() {
    let mut backlog = Backlog::default();
    for _ in 0..11_600 {
        backlog.push(0, release(SetStatus::Stray, at(3600)), at(0));
    }
    let mut commands = [0; 100];
    for step in 0..20_000 {
        let now = Moment::from_nanos(step as u64 * 5_000_000);
        let taken = backlog.take_due(now);
        assert!(taken.len() <= BATCH_MAX);
        commands[step / 200] += usize::from(!taken.is_empty());
        for sent in taken {
            backlog.push_again(sent, now);
        }
    }
    assert!(commands.iter().all(|in_a_second| *in_a_second <= 50));
    let all: usize = commands.iter().sum();
    assert!(all < 91 * 17, "{all} commands in 100 s");
    assert_eq!(backlog.len(), 11_600);
}

/// A command is limited by its keys, and a release with many keys is never too large for a command
/// of its own.
#[test]
fn batch_limit_counts_keys_not_releases() {
    let mut backlog = Backlog::default();
    for i in 0..5 {
        let mut several = release(SetStatus::Answered, at(1000));
        let keys = (0..50).map(|key| Resource::named(&format!("{i} {key}")));
        several.claim = Claim::many(keys.collect());
        backlog.push(0, several, at(0));
    }
    let taken = [0, 1, 2].map(|second| backlog.take_due(at(second)).len());
    assert_eq!(taken, [2, 2, 1]);
    assert_eq!(backlog.len(), 0);
}

#[test]
fn a_reconnect_makes_a_release_in_backoff_due_at_once() {
    let mut backlog = Backlog::of(SetStatus::Stray, at(1000));
    for second in [0, 1, 3, 7, 15] {
        let sent = backlog.take_due(at(second)).remove(0);
        backlog.push_again(sent, at(second));
    }
    assert_eq!(
        backlog.time_until_due(at(15)),
        Some(RETRY_BACKOFFS[REPEATED_LEVEL_MAX - 1])
    );
    backlog.handle_connected(at(16));
    assert_eq!(backlog.take_due(at(16)).len(), 1);
}
