//! The locks of the service, derived from the commands that the nodes execute. This needs no help
//! from the service, whatever its language. Does no IO.
//!
//! `MONITOR` shows commands but no replies, so the commands are replayed on a model of each node's
//! keys. An instance holds a lock while a quorum of nodes has its key. The model can miss a hold of
//! about a millisecond, or misjudge an attempt at the moment of an expiry. Holds therefore aim
//! faults and explain a run, and are never evidence of a violation.

use std::collections::BTreeMap;
use std::time::Duration;

use redlock_console::clock::nanos;
use redlock_testing::MonitoredCommand;

/// The commands that set, renew or delete the key of a lock.
pub(super) const LOCK_COMMANDS: [&str; 7] =
    ["SET", "PEXPIRE", "DEL", "DELEX", "DELIFEQ", "ZADD", "ZREM"];

/// The prefix of the library's own keys. Only the slots of semaphores are locks among them.
const INTERNAL_PREFIX: &str = "redlock-quorum:";
const SLOT_PREFIX: &str = "slot:";

/// How long after its execution a command may be reported, on a busy machine.
const REPORT_DELAY_MAX: Duration = Duration::from_secs(2);

/// The instance that sent a command, or `None` for any other client.
type Owner = Option<usize>;

/// A period in which an instance had the key of a lock on a quorum of nodes. Times are on this
/// machine's clock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ObservedHold {
    pub(crate) instance: usize,
    pub(crate) lock: String,
    pub(crate) from: u64,
    /// When the lock was released. Otherwise when it expires, which may be in the future.
    pub(crate) until: u64,
    pub(crate) is_released: bool,
}

/// All holds of the service so far, and the model from which they are derived.
#[derive(Debug, Default)]
pub(crate) struct ObservedLocks {
    quorum: usize,
    /// The holds, sorted by their beginning.
    holds: Vec<ObservedHold>,
    /// The locks that have a key on some node.
    current: BTreeMap<String, LockState>,
    /// For each lock that an instance has released, the length of that last hold.
    last_lengths: BTreeMap<String, Duration>,
    /// The length of the hold that was released last, of any lock.
    last_length: Option<Duration>,
    latest_report: u64,
}

#[derive(Debug, Default)]
struct LockState {
    /// The keys, by node and owner. A read lock has several owners on one node.
    keys: BTreeMap<(usize, Owner), Key>,
    /// For each instance, the index of its latest hold.
    holds: BTreeMap<usize, usize>,
}

#[derive(Debug, Clone, Copy)]
struct Key {
    /// The last millisecond of the key on the node's clock, since 1970.
    expires_on_node: u128,
    /// The expiry on this machine's clock.
    expires_at: u64,
    is_shared: bool,
}

/// The effect of a command on the key of a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Change {
    /// Sets the key with this TTL, unless the key exists.
    Attempt(Duration),
    /// Sets the TTL. Scripts do that only for the key's owner, which corrects a wrong model.
    Renew(Duration),
    AddReader(Duration),
    RemoveReader,
    Delete,
}

impl ObservedLocks {
    pub(crate) fn new(quorum: usize) -> Self {
        Self {
            quorum,
            ..Self::default()
        }
    }

    pub(crate) fn holds(&self) -> &[ObservedHold] {
        &self.holds
    }

    /// Returns the holds that have not ended by `now`.
    pub(crate) fn open_holds(&self, now: u64) -> impl Iterator<Item = &ObservedHold> {
        let latest = self.current.values().flat_map(|lock| lock.holds.values());
        let latest = latest.map(|index| &self.holds[*index]);
        latest.filter(move |hold| hold.until > now)
    }

    /// Returns how long a hold of this lock is expected to last: as long as the previous one. A
    /// lock that has never been released is compared with any other lock.
    pub(crate) fn expected_length(&self, lock: &str) -> Option<Duration> {
        let own = self.last_lengths.get(lock);
        own.copied().or(self.last_length)
    }

    /// Returns the locks that an instance has released, or holds at `now`. A lock may occur twice.
    pub(crate) fn known_locks(&self, now: u64) -> impl Iterator<Item = &str> {
        let released = self.last_lengths.keys().map(String::as_str);
        released.chain(self.open_holds(now).map(|hold| hold.lock.as_str()))
    }

    /// Removes the locks whose keys have expired from the model. Some services never delete their
    /// keys, and use a new one each time.
    pub(crate) fn remove_expired_locks(&mut self, now: u64) {
        // Reports arrive late, so the model needs a key for a while after its expiry.
        let horizon = now.saturating_sub(nanos(REPORT_DELAY_MAX));
        self.current
            .retain(|_, lock| lock.keys.values().any(|key| key.expires_at > horizon));
    }

    /// Replays a command of `owner` that `node` has reported at `now`.
    pub(crate) fn handle_command(
        &mut self,
        node: usize,
        owner: Owner,
        command: &MonitoredCommand,
        now: u64,
    ) {
        let words: Vec<&str> = command.words.iter().map(String::as_str).collect();
        if let Some((change, keys)) = parse_change(&words, command.is_scripted, command.at) {
            for lock in keys.iter().filter_map(|key| lock_name(key)) {
                self.handle_change(lock, node, owner, change, command.at, now);
            }
        }
    }

    fn handle_change(
        &mut self,
        lock: &str,
        node: usize,
        owner: Owner,
        change: Change,
        node_time: Duration,
        now: u64,
    ) {
        // The reports of different nodes can arrive slightly out of order.
        let now = now.max(self.latest_report);
        self.latest_report = now;
        let mut state = self.current.remove(lock).unwrap_or_default();
        state.apply(node, owner, change, node_time, now);
        let mut instances: Vec<usize> = state.holds.keys().copied().chain(owner).collect();
        instances.sort_unstable();
        instances.dedup();
        for instance in instances {
            let expiry = state.quorum_expiry(instance, self.quorum);
            let latest = state.holds.get(&instance);
            let latest = latest.map(|index| &mut self.holds[*index]);
            match latest.filter(|hold| hold.until > now) {
                Some(hold) if expiry > now => hold.until = expiry,
                Some(hold) => {
                    hold.until = now;
                    hold.is_released = matches!(change, Change::Delete | Change::RemoveReader);
                    if hold.is_released {
                        let length = Duration::from_nanos(now - hold.from);
                        self.last_length = Some(length);
                        self.last_lengths.insert(lock.to_owned(), length);
                    }
                }
                None if expiry > now => {
                    state.holds.insert(instance, self.holds.len());
                    self.holds.push(ObservedHold {
                        instance,
                        lock: lock.to_owned(),
                        from: now,
                        until: expiry,
                        is_released: false,
                    });
                }
                None => {}
            }
        }
        if !state.keys.is_empty() {
            self.current.insert(lock.to_owned(), state);
        }
    }
}

impl LockState {
    fn apply(&mut self, node: usize, owner: Owner, change: Change, node_time: Duration, now: u64) {
        let node_millis = node_time.as_millis();
        self.keys
            .retain(|(on, _), key| *on != node || node_millis <= key.expires_on_node);
        let existing = self.keys.iter().find(|((on, _), _)| *on == node);
        let existing = existing.map(|(_, key)| *key);
        let key = |ttl: Duration, is_shared| Key {
            expires_on_node: node_millis + ttl.as_millis(),
            expires_at: now.saturating_add(nanos(ttl)),
            is_shared,
        };
        match change {
            Change::Attempt(_) if existing.is_some() => {}
            // The TTL of a read lock's key is that of its last reader.
            Change::Renew(_) if existing.is_some_and(|key| key.is_shared) => {}
            Change::Attempt(ttl) | Change::Renew(ttl) => {
                self.keys.retain(|(on, _), _| *on != node);
                self.keys.insert((node, owner), key(ttl, false));
            }
            Change::AddReader(ttl) => drop(self.keys.insert((node, owner), key(ttl, true))),
            Change::RemoveReader => drop(self.keys.remove(&(node, owner))),
            Change::Delete => self.keys.retain(|(on, _), _| *on != node),
        }
    }

    /// Returns until when a quorum of nodes has the key of an instance; 0 if no quorum has it.
    fn quorum_expiry(&self, instance: usize, quorum: usize) -> u64 {
        let own = self
            .keys
            .iter()
            .filter(|((_, of), _)| *of == Some(instance));
        let mut expiries: Vec<u64> = own.map(|(_, key)| key.expires_at).collect();
        expiries.sort_unstable();
        let deciding = expiries.len().checked_sub(quorum);
        deciding.map_or(0, |index| expiries[index])
    }
}

/// Returns the effect of a command, and the keys that it affects.
fn parse_change<'a>(
    words: &'a [&'a str],
    is_scripted: bool,
    node_time: Duration,
) -> Option<(Change, &'a [&'a str])> {
    let millis = |text: &str| text.parse().ok().map(Duration::from_millis);
    let change = match words {
        ["DEL", keys @ ..] => return Some((Change::Delete, keys)),
        ["DELEX" | "DELIFEQ", ..] => Change::Delete,
        ["SET", _, _, options @ ..] => {
            let position = |name| {
                let mut options = options.iter();
                options.position(|option| option.eq_ignore_ascii_case(name))
            };
            let ttl = match position("PX") {
                Some(at) => millis(options.get(at + 1)?)?,
                None => millis(options.get(position("EX")? + 1)?)?.saturating_mul(1000),
            };
            match position("NX") {
                Some(_) => Change::Attempt(ttl),
                None if is_scripted => Change::Renew(ttl),
                None => return None,
            }
        }
        ["PEXPIRE", _, ttl, ..] if is_scripted => Change::Renew(millis(ttl)?),
        // The score of a reader is its expiry.
        ["ZADD", _, .., score, _] if is_scripted => {
            Change::AddReader(millis(score)?.checked_sub(node_time)?)
        }
        ["ZREM", ..] if is_scripted => Change::RemoveReader,
        _ => return None,
    };
    Some((change, words.get(1..2)?))
}

/// Returns the name of the lock that has this key, or `None` if the key is no lock.
fn lock_name(key: &str) -> Option<&str> {
    match key.strip_prefix(INTERNAL_PREFIX) {
        Some(internal) => internal.starts_with(SLOT_PREFIX).then_some(internal),
        None => Some(key),
    }
}

#[cfg(test)]
pub(crate) mod tests;
