//! The oracle for revived keys: a key must not reappear on a server after its lease has ended and
//! the key was gone. No client would remove such a key before its TTL has passed. A lock without a
//! lease may regain only as many keys as its confirmed extensions, or its `leave`, can restore.

use std::collections::{BTreeMap, BTreeSet};

use super::safety::Oracle;
use crate::node::is_acquire_script;
use crate::verification::simulation::rig::network::SimulatedNetwork;

/// The index of a server and the name of a lock.
type KeyLocation = (usize, &'static str);

/// Tracks the locations of the keys of each token.
#[derive(Default)]
pub(crate) struct RevivalOracle(BTreeMap<String, KeyHistory>);

#[derive(Default)]
struct KeyHistory {
    /// All locations at which the key was ever seen.
    ever_seen: BTreeSet<KeyLocation>,
    /// The locations at which the key was seen in the last check.
    last_seen: BTreeSet<KeyLocation>,
    /// Whether the lease had ended at the last check.
    was_over: bool,
}

impl RevivalOracle {
    /// Returns a violation for each token whose key has reappeared, unless `oracle` allows that, or
    /// the server has refused the key's release. `keys` lists the current keys of all servers, as
    /// (server, lock name, token).
    pub(crate) fn find_revived_keys(
        &mut self,
        keys: Vec<(usize, &'static str, String)>,
        network: &SimulatedNetwork,
        oracle: &Oracle,
    ) -> Vec<String> {
        let mut present: BTreeMap<String, BTreeSet<KeyLocation>> = BTreeMap::new();
        for (server, lock, owner) in keys {
            present.entry(owner).or_default().insert((server, lock));
        }
        let mut violations = Vec::new();
        for (owner, known) in &mut self.0 {
            let now = present.remove(owner).unwrap_or_default();
            let mut revived = now
                .intersection(&known.ever_seen)
                .filter(|place| !known.last_seen.contains(place));
            let is_over = !oracle.may_key_come_back(owner);
            if is_over
                && known.was_over
                && let Some((server, lock)) = revived.find(|(server, _)| {
                    // A slow server can execute a timely restore after the lease has ended. Only
                    // the release behind that restore removes the key.
                    !network.servers()[*server].has_refused_release(owner)
                        && !oracle.use_restore(owner)
                })
            {
                violations.push(format!(
                    "server {server} has {lock} of {owner} again, whose lease is over"
                ));
            }
            known.ever_seen.extend(&now);
            (known.last_seen, known.was_over) = (now, is_over);
        }
        let new = |(owner, now): (String, BTreeSet<KeyLocation>)| {
            (
                owner,
                KeyHistory {
                    ever_seen: now.clone(),
                    last_seen: now,
                    was_over: false,
                },
            )
        };
        self.0.extend(present.into_iter().map(new));
        violations
    }
}

/// Returns the tokens of the acquire requests in `bytes`. If such a request arrives on a connection
/// that the client has closed, its release may have overtaken it on the next connection. The key
/// then appears after the release, and stays until its TTL expires.
pub(crate) fn tokens_in_acquire_requests(bytes: &[u8]) -> Vec<String> {
    tokens_in_requests(bytes, |word| word == "SET" || is_acquire_script(word))
}

/// Returns the tokens of those requests in `bytes` whose command or script `selects` accepts.
pub(crate) fn tokens_in_requests(bytes: &[u8], selects: fn(&str) -> bool) -> Vec<String> {
    let text = String::from_utf8_lossy(bytes);
    let mut is_selected = false;
    let mut owners = Vec::new();
    for line in text.split("\r\n") {
        if line.starts_with('*') {
            is_selected = false;
        } else if selects(line) {
            is_selected = true;
        } else if is_selected
            && line
                .rsplit_once(':')
                .is_some_and(|(_, random)| random.len() == 32)
        {
            owners.push(line.to_owned());
        }
    }
    owners
}

mod tests;
