//! Tests of the sleeps and batches of stranded heads.

use super::*;
use crate::{RetryPolicy, WaitMode};

const NODE_TIMEOUT: Duration = Duration::from_millis(250);
const DEADLINE: u64 = 30_000;

fn at(ms: u64) -> Moment {
    Moment::from_nanos(ms * 1_000_000)
}

/// Strands the head of a resource that is named after its deadline. Its sleep is half of the limit.
fn strand(heads: &mut StrandedHeads, deadline: u64) -> Stranding {
    let terms = WaitTerms {
        mode: WaitMode::InQueue,
        retry: RetryPolicy::fifo(),
        began: at(0),
        deadline: at(deadline),
        node_timeout: NODE_TIMEOUT,
    };
    let mut waiter = Stranding::default();
    let resource = Resource::named(&deadline.to_string());
    heads.strand(&mut waiter, &resource, &terms, at(0), 1 << 63);
    waiter
}

fn crowd(heads: &mut StrandedHeads, count: usize) -> Vec<Stranding> {
    (0..count).map(|_| strand(heads, DEADLINE)).collect()
}

fn round(began: u64, answered_at: Option<u64>) -> RoundReport {
    RoundReport {
        began: at(began),
        limit: NODE_TIMEOUT,
        answered_at: answered_at.map(at),
    }
}

#[test]
fn sleeps_grow_with_the_crowd_and_end_in_time_for_a_last_attempt() {
    let mut heads = StrandedHeads::default();
    let mut waiters = crowd(&mut heads, 2000);
    for (count, until) in [
        (16, None),
        (17, Some(10)),
        (116, Some(1000)),
        (2000, Some(15_000)),
    ] {
        assert_eq!(waiters[count - 1].take_sleep(at(0)), until.map(at));
        assert_eq!(waiters[count - 1].take_sleep(at(0)), None);
    }
    assert_eq!(strand(&mut heads, 800).take_sleep(at(0)), Some(at(300)));
    assert_eq!(strand(&mut heads, 500).take_sleep(at(0)), Some(at(500)));
}

#[test]
fn each_answered_round_trip_wakes_one_batch_of_the_most_urgent_heads() {
    let mut heads = StrandedHeads::default();
    crowd(&mut heads, BATCH);
    strand(&mut heads, 900);
    assert_eq!(heads.handle_round(round(1, None), at(5)).len(), 0);
    let batch = heads.handle_round(round(5, Some(10)), at(10));
    assert_eq!(batch.len(), BATCH);
    assert_eq!(batch[0].name(), "900");
    assert_eq!(heads.handle_round(round(9, Some(14)), at(14)).len(), 0);
    assert_eq!(heads.handle_round(round(10, Some(15)), at(15)).len(), 1);
}

/// The whole crowd times out at once, so that its woken heads leave without another attempt.
#[test]
fn a_crowd_of_any_size_that_leaves_wakes_the_last_head_with_few_batches() {
    for count in 1..=4 * BATCH + 8 {
        let mut heads = StrandedHeads::default();
        strand(&mut heads, 60_000);
        let mut waiters = crowd(&mut heads, count);
        let mut batches = Vec::from_iter(waiters.iter_mut().map(|one| heads.leave(one)));
        batches.retain(|batch| !batch.is_empty());
        assert!((1..=3).contains(&batches.len()), "{count}");
        let last_woken = batches.concat().pop();
        assert_eq!(last_woken, Some(Resource::named("60000")), "{count}");
    }
}

#[test]
fn a_head_that_leaves_from_a_batch_wakes_the_rest() {
    let mut heads = StrandedHeads::default();
    strand(&mut heads, 60_000);
    let mut waiters = crowd(&mut heads, BATCH);
    heads.handle_round(round(5, Some(10)), at(10));
    assert_eq!(heads.leave(&mut Stranding::default()), []);
    assert_eq!(heads.leave(&mut waiters[0]), [Resource::named("60000")]);
}
