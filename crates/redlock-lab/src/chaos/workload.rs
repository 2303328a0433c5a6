//! A client's workload: chooses the next lock at random, and acquires it.

use std::time::Duration;

use redlock_quorum::{Guard, LockError, Redlock};

use super::client::Args;
use super::event::{
    COUNTER_RESOURCE, ELECTION_RESOURCE, EventKind, FIRST_LONG_RESOURCE, SEMAPHORE_RESOURCE,
    Sharing, resource_name,
};
use redlock_testing::support::Random;

/// The lock that a client acquires next, and how long the client will hold it.
#[derive(Debug)]
pub(crate) struct NextLock {
    pub(crate) resources: Vec<usize>,
    pub(crate) sharing: Sharing,
    pub(crate) hold: Duration,
    ttl: Duration,
}

impl NextLock {
    /// Draws the next lock from the client's workload. `longest` is the `ttl` setting, the upper
    /// bound of the lease's TTL.
    pub(super) fn draw(args: &Args, longest: Duration, rng: &mut Random) -> Self {
        let work = args.work;
        let mut one_in = |number: u64| number > 0 && rng.one_in(number);
        let is_long = one_in(work.long_one_in);
        let is_shared = one_in(work.shared_one_in);
        let is_double = one_in(work.multi_one_in);
        let is_slot = one_in(work.slot_one_in);
        let is_leader = one_in(work.lead_one_in);
        let is_long = is_long && !args.is_job;
        let (first, count, hold) = if is_long {
            (FIRST_LONG_RESOURCE, work.long_resources, work.long_hold)
        } else {
            (0, work.resources, work.hold)
        };
        let resource = rng.index(count);
        let (resources, sharing) = match () {
            () if args.counter.is_some() => (vec![COUNTER_RESOURCE], Sharing::Exclusive),
            () if is_leader => (vec![ELECTION_RESOURCE], Sharing::Exclusive),
            () if is_slot => (vec![SEMAPHORE_RESOURCE], Sharing::Slots(work.slots)),
            () if is_shared => (vec![first + resource], Sharing::Shared),
            () if is_double && !is_long && count > 1 => {
                let other = (resource + 1 + rng.index(count - 1)) % count;
                (vec![resource, other], Sharing::Exclusive)
            }
            () => (vec![first + resource], Sharing::Exclusive),
        };
        Self {
            resources,
            sharing,
            hold: rng.duration_up_to(hold),
            ttl: draw_ttl(work.shortest_ttl, longest, rng),
        }
    }

    pub(super) fn attempt_event(&self) -> EventKind {
        EventKind::Attempt {
            resources: self.resources.clone(),
            sharing: self.sharing,
        }
    }

    /// Acquires the lock. For a semaphore, also returns the acquired slot. A campaign needs
    /// `max_wait` explicitly, because it waits for ever by default.
    pub(super) async fn acquire(
        &self,
        redlock: &Redlock,
        max_wait: Duration,
    ) -> Result<(Guard, Option<usize>), LockError> {
        let names: Vec<String> = self.resources.iter().copied().map(resource_name).collect();
        let guard = match (self.sharing, &names[..]) {
            (Sharing::Exclusive, [name]) if self.resources == [ELECTION_RESOURCE] => redlock
                .election(name)?
                .ttl(self.ttl)
                .max_wait(max_wait)
                .campaign()
                .await?
                .into(),
            (Sharing::Exclusive, [name]) => redlock.mutex(name)?.ttl(self.ttl).lock().await?,
            (Sharing::Exclusive, names) => redlock.multi(names)?.ttl(self.ttl).lock().await?,
            (Sharing::Shared, names) => {
                redlock.rwlock(names.concat())?.ttl(self.ttl).read().await?
            }
            (Sharing::Slots(permits), names) => {
                let permit = redlock
                    .semaphore(names.concat(), permits)?
                    .ttl(self.ttl)
                    .acquire()
                    .await?;
                let slot = permit.slot();
                return Ok((permit.into(), Some(slot)));
            }
        };
        Ok((guard, None))
    }
}

/// Draws a TTL between `shortest` and `longest`, log-uniformly: each order of magnitude is equally
/// likely.
fn draw_ttl(shortest: Duration, longest: Duration, rng: &mut Random) -> Duration {
    if shortest.is_zero() || shortest >= longest {
        return longest;
    }
    let exponent = rng.f64_between(
        0.0,
        longest.as_secs_f64().log2() - shortest.as_secs_f64().log2(),
    );
    shortest.mul_f64(exponent.exp2()).min(longest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_random_ttl_lies_between_the_shortest_and_the_longest_ttl() {
        let mut rng = Random::new(1);
        let longest = Duration::from_secs(20);
        for _ in 0..1000 {
            let drawn = draw_ttl(longest / 100, longest, &mut rng);
            assert!(longest / 100 <= drawn && drawn <= longest, "{drawn:?}");
        }
    }
}
