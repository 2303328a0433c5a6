//! The model of one key on all nodes, on which the reported commands are replayed: which owner
//! tokens each node has, and until when.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use redlock_console::clock::nanos;
use redlock_proto::types::LeaderLabel;

use super::commands::Change;
use super::hold::Mode;

/// The number of hexadecimal digits at the end of this library's tokens.
const TOKEN_ID_LENGTH: usize = 32;

/// The instance that sent a command, or `None` for any other client.
pub(super) type Owner = Option<usize>;

/// The circumstances of a reported command.
#[derive(Debug, Clone, Copy)]
pub(super) struct Origin {
    pub(super) node: usize,
    pub(super) owner: Owner,
    /// When the node executed the command, on its own clock and since 1970.
    pub(super) node_time: Duration,
    /// When the report arrived, on this machine's clock.
    pub(super) now: u64,
}

#[derive(Debug, Default)]
pub(super) struct KeyModel {
    pub(super) tokens: Vec<OwnerToken>,
    /// The nodes and senders of the tries that have found this key taken, and have not joined its
    /// readers since.
    queries: BTreeSet<(usize, Owner)>,
}

/// An owner token that is on at least one node.
#[derive(Debug)]
pub(super) struct OwnerToken {
    pub(super) owner: Owner,
    /// The [unique part](id_of) of the token. `None` if only renewals were seen, which do not show it.
    id: Option<String>,
    /// The mode as far as the token shows it. Only the key shows a slot.
    pub(super) mode: Mode,
    expiries: BTreeMap<usize, Expiry>,
    /// The index of the token's hold, once it has had a quorum.
    pub(super) hold: Option<usize>,
}

#[derive(Debug, Clone, Copy)]
struct Expiry {
    /// The last millisecond of the token on the node's clock, since 1970.
    on_node: u128,
    /// The expiry on this machine's clock.
    at: u64,
}

impl KeyModel {
    /// Whether `change` is an attempt that another token defeats.
    pub(super) fn denies(&self, change: Change<'_>, node: usize) -> bool {
        let Change::Attempt(_, token) = change else {
            return false;
        };
        self.tokens_on(node).any(|other| !other.is(token))
    }

    /// Whether the node of a command has this key.
    pub(super) fn is_taken(&self, origin: Origin) -> bool {
        let mut tokens = self.tokens_on(origin.node);
        tokens.any(|token| token.expiries[&origin.node].on_node >= origin.node_time.as_millis())
    }

    /// Whether the node of a command has a token that keeps its sender from writing. The sender's own
    /// exclusive token does not count, because the command may restore that token.
    pub(super) fn keeps_out(&self, origin: Origin) -> bool {
        let mut tokens = self.tokens_on(origin.node);
        tokens.any(|token| token.is_reader() || token.owner != origin.owner)
    }

    /// Records the query of a try, and returns whether it shows that its sender is kept out. A reader
    /// that finds only readers joins them, so only a repeated query does.
    pub(super) fn handle_try_query(&mut self, origin: Origin) -> bool {
        self.is_taken(origin) && !self.queries.insert((origin.node, origin.owner))
    }

    /// Replays a change, and returns the indexes of the tokens that it has affected.
    pub(super) fn apply(&mut self, change: Change<'_>, origin: Origin) -> Vec<usize> {
        self.tokens.retain(|token| !token.expiries.is_empty());
        let Origin { node, owner, .. } = origin;
        let present = self.tokens_on(node).next().map(|token| token.mode);
        match change {
            Change::Test => Vec::new(),
            Change::Expire => self.remove(node, |token| {
                token.expiries[&node].on_node < origin.node_time.as_millis()
            }),
            Change::Attempt(..) if present.is_some() => Vec::new(),
            // The TTL of a read lock's key is that of its last reader.
            Change::Renew(..) | Change::DeleteIf(_) if present == Some(Mode::Reader) => Vec::new(),
            Change::Attempt(ttl, token) | Change::Renew(ttl, Some(token)) => {
                let is_leader = LeaderLabel::parse(token).is_some();
                let mode = if is_leader {
                    Mode::Leader
                } else {
                    Mode::Exclusive
                };
                let index = self.find_or_add(owner, token, mode);
                self.set(index, ttl, origin)
            }
            Change::Renew(ttl, None) => {
                let index = self.find_renewed(origin);
                let index = index.unwrap_or_else(|| self.add(owner, None, Mode::Exclusive));
                self.set(index, ttl, origin)
            }
            Change::AddReader(ttl, token) => {
                self.queries.remove(&(node, owner));
                let index = self.find_or_add(owner, token, Mode::Reader);
                self.set(index, ttl, origin)
            }
            Change::RemoveReader(reader) => {
                self.remove(node, |token| token.is_reader() && token.is(reader))
            }
            Change::Delete => self.remove(node, |_| true),
            // The token of a key from before the run is unknown, so its owner decides.
            Change::DeleteIf(deleted) => self.remove(node, |token| {
                token.is(deleted) || token.id.is_none() && token.owner == owner
            }),
        }
    }

    /// Whether any node has the key after `time`.
    pub(super) fn exists_after(&self, time: u64) -> bool {
        let mut expiries = self.tokens.iter().flat_map(|token| token.expiries.values());
        expiries.any(|expiry| expiry.at > time)
    }

    fn tokens_on(&self, node: usize) -> impl Iterator<Item = &OwnerToken> {
        let tokens = self.tokens.iter();
        tokens.filter(move |token| token.expiries.contains_key(&node))
    }

    /// Returns the token that a renewal concerns: of its sender's tokens, the one on most nodes. The
    /// model of a single node can have missed commands.
    fn find_renewed(&self, origin: Origin) -> Option<usize> {
        let tokens = self.tokens.iter().enumerate();
        let own = tokens.filter(|(_, token)| token.owner == origin.owner && !token.is_reader());
        let renewed = own.max_by_key(|(_, OwnerToken { expiries, .. })| {
            (expiries.len(), expiries.contains_key(&origin.node))
        });
        renewed.map(|(index, _)| index)
    }

    /// A writer that downgrades keeps its token, but begins another hold as a reader.
    fn find_or_add(&mut self, owner: Owner, text: &str, mode: Mode) -> usize {
        let known = self.tokens.iter().position(|token| {
            token.owner == owner && token.is_reader() == (mode == Mode::Reader) && token.is(text)
        });
        known.unwrap_or_else(|| self.add(owner, Some(id_of(text)), mode))
    }

    fn add(&mut self, owner: Owner, id: Option<&str>, mode: Mode) -> usize {
        self.tokens.push(OwnerToken {
            owner,
            id: id.map(str::to_owned),
            mode,
            expiries: BTreeMap::new(),
            hold: None,
        });
        self.tokens.len() - 1
    }

    /// Puts a token on a node, in place of the tokens that cannot be there with it. Returns the
    /// indexes of all of them.
    fn set(&mut self, index: usize, ttl: Duration, origin: Origin) -> Vec<usize> {
        let is_reader = self.tokens[index].is_reader();
        let mut affected = self.remove(origin.node, |other| !(is_reader && other.is_reader()));
        let expiry = Expiry {
            on_node: origin.node_time.as_millis() + ttl.as_millis(),
            at: origin.now.saturating_add(nanos(ttl)),
        };
        self.tokens[index].expiries.insert(origin.node, expiry);
        affected.push(index);
        affected
    }

    /// Removes some tokens from a node, and returns their indexes.
    fn remove(&mut self, node: usize, is_removed: impl Fn(&OwnerToken) -> bool) -> Vec<usize> {
        let mut removed = Vec::new();
        for (index, token) in self.tokens.iter_mut().enumerate() {
            if token.expiries.contains_key(&node) && is_removed(token) {
                token.expiries.remove(&node);
                removed.push(index);
            }
        }
        removed
    }
}

impl OwnerToken {
    /// Returns until when a quorum of nodes has this token; 0 if no quorum has it.
    pub(super) fn quorum_expiry(&self, quorum: usize) -> u64 {
        let mut expiries: Vec<u64> = self.expiries.values().map(|expiry| expiry.at).collect();
        expiries.sort_unstable();
        let deciding = expiries.len().checked_sub(quorum);
        deciding.map_or(0, |index| expiries[index])
    }

    fn is(&self, text: &str) -> bool {
        self.id.as_deref() == Some(id_of(text))
    }

    fn is_reader(&self) -> bool {
        self.mode == Mode::Reader
    }
}

/// Returns a token without its label, which `leave` replaces. Other libraries have no label.
fn id_of(token: &str) -> &str {
    match token.rsplit_once(':') {
        Some((_, id)) if id.len() == TOKEN_ID_LENGTH => id,
        Some(_) | None => token,
    }
}
