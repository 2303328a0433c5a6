use super::*;
use crate::clock::SystemEnv;
use crate::lease::shared_lease::tests::{unconnected, won};

#[test]
fn a_denied_key_in_a_renewal_batch_denies_only_the_lease_that_it_belongs_to() {
    let mut replies = [KeyReply::Yes; 6];
    replies[3] = KeyReply::No;
    let votes = votes_per_lease([1, 2, 2, 1].into_iter(), &replies);
    assert_eq!(
        votes,
        [Vote::Granted, Vote::Granted, Vote::Denied, Vote::Granted]
    );
}

/// A writer becomes a reader on another thread while the renewals of its client are written. The
/// bug: the writer was sorted among the exclusive locks, and its command was then written for
/// readers, so that the keys of all others in the command became readers' keys. Readers could then
/// acquire held mutexes.
#[test]
fn a_downgrade_during_renewal_affects_no_other_lock() {
    let (_home, coordinator) = unconnected(SystemEnv);
    let leases = ["written", "mutex"].map(|name| won(&coordinator, name));
    let claim_before_the_downgrade = |lease| {
        let claim = SharedLease::claim(lease);
        if claim.name() == "written" {
            let _ = leases[0].downgraded.set(Claim::Shared {
                key: claim.first_resource().clone(),
            });
        }
        claim
    };
    let mut renewed = Vec::new();
    for_each_batch(
        &leases,
        claim_before_the_downgrade,
        |RenewalBatch { leases, is_shared }, _| {
            renewed.extend(
                leases
                    .iter()
                    .map(|lease| (lease.claim().name().to_owned(), is_shared)),
            );
        },
    );
    assert_eq!(
        renewed,
        [("written".to_owned(), false), ("mutex".to_owned(), false)]
    );
    assert!(
        leases[0].claim().is_shared(),
        "the next renewal is a reader's"
    );
}
