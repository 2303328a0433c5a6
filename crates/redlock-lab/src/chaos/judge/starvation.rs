//! The search for starved clients: which clients could not acquire a lock, when, and why.

use std::time::Duration;

use super::super::event::MissReason;
use super::super::run_log::{ClientLog, FailedWait, RunLog, WaitOutcome};
use super::Guarantees;
use super::availability::AvailabilityGap;
use crate::unavailable_node_report::UnavailableNode;

/// A period in which a client waited for a lock in vain. This counts as starvation in two cases: no
/// live client held the lock meanwhile, or the waiting client acquired no lock in the whole run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Starvation {
    pub(crate) client: usize,
    pub(crate) resource: usize,
    pub(crate) from: u64,
    pub(crate) until: u64,
    /// `None` if the client has recorded no reason.
    pub(crate) why: Option<String>,
}

impl Starvation {
    pub(crate) fn length(&self) -> Duration {
        Duration::from_nanos(self.until - self.from)
    }
}

/// Returns the starved clients, longest wait first. A client is starved if it waited for a lock
/// that no live client held (one of `gaps`), or if it never acquired a lock.
pub(super) fn find_starved(
    log: &RunLog,
    guarantees: &Guarantees,
    gaps: &[AvailabilityGap],
) -> Vec<Starvation> {
    let mut denied = Vec::new();
    for (client, seen) in log.clients.iter().enumerate() {
        denied.extend(
            gaps.iter()
                .filter_map(|gap| starvation_in_gap(log, guarantees, client, seen, gap)),
        );
        if seen.holds.is_empty()
            && let (Some(first), Some(last)) = (seen.waits.first(), seen.waits.last())
            && !denied.iter().any(|denied| denied.client == client)
        {
            let from = first.wanted_at;
            let until = last.until.max(first.wanted_at);
            let why = describe_last_failed_wait(log, seen.waits.iter())
                .unwrap_or_else(|| "its only wait was interrupted".to_owned());
            denied.push(Starvation {
                client,
                resource: first.resource,
                from,
                until,
                why: Some(why),
            });
        }
    }
    denied.sort_by_key(|denied| {
        (
            std::cmp::Reverse(denied.length()),
            denied.from,
            denied.client,
        )
    });
    denied
}

fn starvation_in_gap(
    log: &RunLog,
    guarantees: &Guarantees,
    client: usize,
    seen: &ClientLog,
    gap: &AvailabilityGap,
) -> Option<Starvation> {
    let meets = |resource: usize, from: u64, until: u64| {
        resource == gap.resource && from < gap.until && gap.from < until
    };
    let waits: Vec<&FailedWait> = seen
        .waits
        .iter()
        .filter(|wait| meets(wait.resource, wait.from, wait.until))
        .collect();
    let won = seen
        .holds
        .iter()
        .filter(|hold| meets(hold.resource, hold.requested_at, hold.acquired_at));
    let wanted = won.map(|hold| (hold.requested_at, hold.acquired_at));
    let wanted = wanted.chain(waits.iter().map(|wait| (wait.from, wait.until)));
    let (from, until) = wanted.reduce(|all, one| (all.0.min(one.0), all.1.max(one.1)))?;
    let why = describe_last_failed_wait(log, waits.iter().copied())
        .or_else(|| describe_killed_holder(log, gap))
        .or_else(|| describe_missing_quorum(log, guarantees, seen, gap));
    Some(Starvation {
        client,
        resource: gap.resource,
        from: from.max(gap.from),
        until: until.min(gap.until),
        why,
    })
}

/// Describes why the last failed call among `waits` did not acquire its lock.
fn describe_last_failed_wait<'w>(
    log: &RunLog,
    waits: impl DoubleEndedIterator<Item = &'w FailedWait>,
) -> Option<String> {
    waits.rev().find_map(|wait| match wait.outcome {
        WaitOutcome::CutShort => None,
        WaitOutcome::Missed(why) => Some(
            match (
                describe_miss(why),
                describe_node_failures(log, &wait.failures),
            ) {
                (why, nodes) if nodes.is_empty() => why.to_owned(),
                (why, nodes) => format!("{why}: {nodes}"),
            },
        ),
    })
}

/// Returns an explanation if the client reached too few nodes during `gap`. A call that outlasts
/// the outage reports no failure.
fn describe_missing_quorum(
    log: &RunLog,
    guarantees: &Guarantees,
    seen: &ClientLog,
    gap: &AvailabilityGap,
) -> Option<String> {
    let earlier = seen.lost_nodes.partition_point(|(at, _)| *at <= gap.from);
    let changes = seen.lost_nodes[earlier.saturating_sub(1)..].iter();
    let mut during = changes.take_while(|(at, _)| *at < gap.until);
    let (_, lost) = during.find(|(_, lost)| lost.len() > guarantees.nodes - guarantees.quorum)?;
    Some(format!("no quorum: {}", describe_node_failures(log, lost)))
}

fn describe_miss(why: MissReason) -> &'static str {
    match why {
        MissReason::Contended => "another client's key was on the nodes",
        MissReason::NoQuorum => "no quorum",
        MissReason::TooLate => "the lock was granted too late",
        MissReason::NoToken => "the nodes granted no fencing token",
        MissReason::Other => "the wait timed out",
    }
}

fn describe_node_failures(log: &RunLog, failures: &[UnavailableNode]) -> String {
    let failures: Vec<String> = failures
        .iter()
        .map(|lost| format!("{} {}", log.node_name(lost.node), lost.reason))
        .collect();
    failures.join(", ")
}

/// Returns an explanation if a killed holder caused `gap`, a period in which nobody could acquire
/// the lock. A killed client's key blocks the lock until its TTL expires.
fn describe_killed_holder(log: &RunLog, gap: &AvailabilityGap) -> Option<String> {
    let killed = log.clients.iter().enumerate().find(|(_, client)| {
        client.holds.iter().any(|hold| {
            let killed_at = client.hold_end_or_kill_time(hold);
            hold.resource == gap.resource
                && (hold.acquired_at..hold.effective_end()).contains(&killed_at)
                && killed_at <= gap.until
                && gap.from <= hold.effective_end()
        })
    });
    killed.map(|(client, _)| format!("client {client} was killed while it held the lock"))
}
