//! The restores that a client may still send for locks without a lease: token locks, and locks that
//! `leave` keeps.
//!
//! A distant node's denial arrives after the call has returned. The restore must not undo the
//! client's next call on that lock, so each call updates this table before it sends anything. The
//! caller queues a restore in the same step in which the table permits it. A later call thus either
//! changes the restore, or follows it on the connection.

use std::collections::HashMap;

use crate::types::{Claim, Moment, Resource, Token, Ttl};
use crate::{RESTORE_WINDOW, RESTORES_MAX};

/// The rounds of one client that may be followed by a restore, and the client's recent breaks.
#[derive(Clone, Debug, Default)]
pub struct RestoreTable {
    /// The rounds by the first key of their claim.
    rounds: HashMap<Resource, Vec<OpenRound>>,
    next_number: u64,
    breaks: Vec<Break>,
    in_flight: usize,
}

/// Identifies a round in a [`RestoreTable`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RoundNumber(u64);

/// A round that sets the expiry of a lock.
#[derive(Clone, Debug)]
struct OpenRound {
    number: RoundNumber,
    /// The lock's token, or only its [value](Token::value_prefix).
    token: Token,
    began: Moment,
    /// The expiry that the client's latest call has requested for the lock.
    expiry: Moment,
}

#[derive(Clone, Debug)]
struct Break {
    key: Resource,
    /// [`Moment::NEVER`] while the break is in progress.
    ended_at: Moment,
}

impl RestoreTable {
    /// Records a round that is about to set the expiry of a lock. The restores of the lock's earlier
    /// rounds get that expiry too, unless their own has passed.
    pub fn begin_round(
        &mut self,
        claim: &Claim,
        token: &Token,
        expiry: Moment,
        now: Moment,
    ) -> RoundNumber {
        let rounds = self.rounds.entry(claim.keys()[0].clone()).or_default();
        for round in rounds.iter_mut() {
            if now < round.expiry && round.token.may_be_same_lock(token) {
                round.expiry = expiry;
            }
        }
        let number = RoundNumber(self.next_number);
        self.next_number += 1;
        rounds.push(OpenRound {
            number,
            token: token.clone(),
            began: now,
            expiry,
        });
        number
    }

    /// Forgets a round that needs no further restore.
    pub fn end_round(&mut self, claim: &Claim, number: RoundNumber) {
        self.remove_rounds(claim, |round| round.number == number);
    }

    /// Cancels the restores of a lock. The caller queues the lock's release in the same step, so
    /// that a round that begins later finds no quorum.
    pub fn handle_release(&mut self, claim: &Claim, token: &Token) {
        self.remove_rounds(claim, |round| round.token.may_be_same_lock(token));
    }

    fn remove_rounds(&mut self, claim: &Claim, is_meant: impl Fn(&OpenRound) -> bool) {
        let key = &claim.keys()[0];
        if let Some(rounds) = self.rounds.get_mut(key) {
            rounds.retain(|round| !is_meant(round));
            if rounds.is_empty() {
                self.rounds.remove(key);
            }
        }
    }

    /// Returns the TTL with which to send a restore for a round that a quorum has confirmed; `None`
    /// if none may be sent. The caller reports the reply with [`end_restore`](Self::end_restore).
    pub fn begin_restore(
        &mut self,
        claim: &Claim,
        number: RoundNumber,
        now: Moment,
    ) -> Option<Ttl> {
        let rounds = self.rounds.get(&claim.keys()[0])?;
        let round = rounds.iter().find(|round| round.number == number)?;
        let left = now.until(round.expiry);
        let is_needed = now < round.began + RESTORE_WINDOW && Ttl::MIN <= left;
        if !is_needed || self.is_broken(claim, round.began, now) || self.in_flight == RESTORES_MAX {
            return None;
        }
        self.in_flight += 1;
        Some(Ttl::from_duration(left))
    }

    pub fn end_restore(&mut self) {
        self.in_flight -= 1;
    }

    /// Records that the client begins to break the lock with this key.
    pub fn begin_break(&mut self, key: &Resource, now: Moment) {
        self.breaks.retain(|it| now < it.ended_at + RESTORE_WINDOW);
        self.breaks.push(Break {
            key: key.clone(),
            ended_at: Moment::NEVER,
        });
    }

    pub fn end_break(&mut self, key: &Resource, now: Moment) {
        let is_meant = |it: &&mut Break| it.ended_at == Moment::NEVER && it.key == *key;
        if let Some(ended) = self.breaks.iter_mut().rfind(is_meant) {
            ended.ended_at = now;
        }
    }

    /// Whether a break by this client rules out a restore for a round or a lease that began at
    /// `since`. A break reads each key before it deletes it, so a quorum can still confirm the lock
    /// while the break is in progress.
    pub fn is_broken(&self, claim: &Claim, since: Moment, now: Moment) -> bool {
        self.breaks.iter().any(|it| {
            since <= it.ended_at
                && now < it.ended_at + RESTORE_WINDOW
                && claim.keys().contains(&it.key)
        })
    }
}

#[cfg(test)]
mod tests {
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
        assert_eq!(table.ttl_at(number, 110), None);
    }
}
