//! What the library exposes only for the `redlock` tool and for its own tests. Nothing here is part
//! of the stable API.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::config::Secrets;
use crate::protocol::SetStatus;
use crate::types::Ttl;
use crate::{
    Inspection, NodeFacts, NodeResult, NodeStatus, NodeSurvey, Redlock, RedlockBuilder,
    ReleaseError, Released, Settings, SettingsError, TokenLock, Votes,
};

#[cfg(feature = "config")]
pub use crate::config::{
    REQUIREMENTS, describe_syntax_error, parse_duration_text, parse_whole_number,
};
pub use crate::config::{
    is_about_a_secret, redact_rejected, redact_secret_path, shortest_duration,
};
pub use crate::monitoring::search::FoundNames;
pub use crate::protocol::{
    ChangeHistory, HolderTimings, Membership, RecordedLists, VoterSet, membership_of,
};

/// Like [`Redlock::survey`], for the node with this index, if there is one.
pub async fn survey_node(redlock: &Redlock, index: usize) -> Option<NodeSurvey> {
    let nodes = &redlock.coordinator.nodes;
    let selected = nodes.node_ids().filter(|node| node.0 == index).collect();
    nodes.with_timers(nodes.survey(selected)).await.pop()
}

/// Completes an inspection with all the readers that a break may remove.
pub async fn inspect_removable_readers(redlock: &Redlock, seen: Inspection) -> Inspection {
    let nodes = &redlock.coordinator.nodes;
    nodes.inspect_removable_readers(seen).await
}

/// Whether other keys have prevented a quorum, and failed nodes have not.
pub fn is_denied_by_other_keys(votes: &Votes) -> bool {
    votes.is_denied_by_other_keys()
}

/// Returns an inspection without the strings that never expire, so that a break spares them.
pub fn without_lasting_keys(seen: Inspection) -> Inspection {
    seen.without_lasting_keys()
}

/// Returns how much longer finished work would keep the lock `name` under a hold of `hold`, if any
/// node still has its key.
pub async fn finished_work_left(
    redlock: &Redlock,
    name: &str,
    hold: Duration,
) -> Result<Option<Duration>, SettingsError> {
    let resource = redlock.coordinator.settings().parse_resource(name)?;
    let nodes = &redlock.coordinator.nodes;
    Ok(nodes.finished_work_left(&resource, hold, None).await)
}

/// Like [`Redlock::search`], but also finds the slots that have keys, and the semaphores in use.
pub async fn search_with_slots(redlock: &Redlock, beginning: &str) -> Vec<NodeResult<FoundNames>> {
    redlock.coordinator.nodes.list_lock_names(beginning).await
}

/// Like [`Redlock::inspect_semaphore`], for only some of the slots.
pub async fn inspect_slots(
    redlock: &Redlock,
    name: &str,
    slots: &BTreeSet<usize>,
) -> Result<Vec<Inspection>, SettingsError> {
    let permits = slots.last().map_or(1, |last| last.saturating_add(1));
    let semaphore = redlock.semaphore(name, permits)?.resource().clone();
    let slots = slots.iter().copied();
    Ok(redlock.inspect_each_slot(&semaphore, slots).await)
}

/// Returns the slots of a semaphore that have a key on any node.
pub async fn slots_with_keys(
    redlock: &Redlock,
    name: &str,
    permits: usize,
) -> Result<BTreeSet<usize>, SettingsError> {
    let semaphore = redlock.semaphore(name, permits)?;
    let nodes = &redlock.coordinator.nodes;
    Ok(nodes.slots_with_keys(semaphore.resource()).await)
}

/// Like [`TokenLock::release`], for a token that may belong to a `take` in progress. A repeat would
/// remove the keys of that lock after it has been granted.
pub async fn release_without_repeats(
    lock: &TokenLock,
    token: &str,
) -> Result<Released, ReleaseError> {
    lock.release_with_status(token, SetStatus::Answered).await
}

/// Returns the value of [`OtherClients::Different`](crate::OtherClients::Different).
pub fn different_membership(node: &NodeStatus) -> Option<&Membership> {
    node.different.as_ref()
}

/// Whether the node can neither notify waiters nor host their queue, because of the protocol or the
/// server's version. Known only while the node is connected.
pub fn lacks_notifications(facts: &NodeFacts) -> bool {
    facts.lacks_notifications
}

/// Whether the server can reply before a write is on disk even with `appendfsync always`, as Redis
/// since 8.2 and Valkey since 9.1 do with I/O threads.
pub fn replies_before_fsync(facts: &NodeFacts) -> bool {
    facts.replies_before_fsync
}

/// Formats the quorum as `2 of 3 nodes`, followed by that of `next_nodes` if there are any.
pub fn format_quorum(settings: &Settings) -> String {
    settings.quorum.to_string()
}

/// The longest pause or network outage after which a lease of `ttl` is renewed in time.
pub fn survivable_outage(settings: &Settings) -> Duration {
    settings.values.survivable_outage(settings.ttl())
}

/// Returns the TTL, the drift and the timeouts.
pub fn timings_of(settings: &Settings) -> HolderTimings {
    settings.values.timings(settings.ttl())
}

/// Returns `settings` with other timings, to compute their figures. The result is not validated.
pub fn with_timings(settings: &Settings, timings: HolderTimings) -> Settings {
    let mut changed = settings.clone();
    changed.values = settings.values.with_timings(timings);
    changed.ttl = Ttl::from_duration(timings.ttl);
    changed.max_ttl = settings.max_ttl.max(changed.ttl);
    changed
}

/// Returns the valid timings nearest to `preferred` that meet the requirements of `settings`, and that
/// the caller `accepts`, whatever `max_ttl` is. No timeout is shortened below that of `least`.
pub fn fit_timings(
    settings: &Settings,
    preferred: HolderTimings,
    least: HolderTimings,
    accepts: impl Fn(HolderTimings) -> bool,
) -> Option<HolderTimings> {
    settings.values.fit_timings(preferred, least, accepts)
}

/// Returns the keys outside the `[redlock]` table that get a warning, and are no missed requirement.
#[cfg(feature = "config")]
pub fn doubtful_keys(settings: &Settings) -> impl Iterator<Item = &SettingsError> {
    settings.doubtful_keys()
}

/// Returns a builder that neither reads nor requires passwords and TLS files. Its settings cannot
/// connect to a node that needs them.
pub fn builder_without_secrets() -> RedlockBuilder {
    let mut builder = RedlockBuilder::new();
    builder.secrets = Secrets::Skipped(BTreeSet::new());
    builder
}

/// Returns the names of the settings whose secrets [`builder_without_secrets`] has skipped.
pub fn unchecked_secrets(settings: &Settings) -> Vec<&'static str> {
    settings.secrets.skipped()
}

/// Discards the requirements. `redlock chaos` uses other times on purpose.
#[cfg(feature = "config")]
pub fn without_requirements(builder: RedlockBuilder) -> RedlockBuilder {
    builder.without_requirements()
}

/// Whether the variable of `key_prefix` accepts the prefix. `redlock chaos` passes the settings to a
/// service as variables.
#[cfg(feature = "config")]
pub fn has_plain_prefix(settings: &Settings) -> bool {
    crate::config::ensure_plain_prefix(settings.key_prefix()).is_ok()
}

/// Discards the logins and TLS settings that have been given for all nodes, with their errors.
/// `redlock chaos` tries the other settings on its own nodes.
#[cfg(feature = "config")]
pub fn without_login_and_tls(builder: RedlockBuilder) -> RedlockBuilder {
    builder.without_login_and_tls()
}

/// Renews every lease at least this often. `redlock run` keeps the end of a lease for stopping its
/// command.
#[cfg(feature = "config")]
pub fn renew_at_least_every(mut builder: RedlockBuilder, period: Duration) -> RedlockBuilder {
    builder.values.renewal_period_max = Some(period);
    builder
}

/// Like [`Retry::fifo`](crate::Retry::fifo), but a waiter that is not notified sleeps for at least
/// half of `interval`. A test can then tell a missed notification from a briefly paused machine.
#[cfg(feature = "testing")]
pub fn fifo_polling_after(interval: Duration) -> crate::Retry {
    let mut retry = crate::Retry::fifo();
    retry.policy.poll_interval_min = interval;
    retry
}
