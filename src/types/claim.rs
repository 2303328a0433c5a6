//! What a lock is to hold: the one value that an attempt, its lease, its renewals and its releases carry.

use std::slice;
use std::sync::Arc;

use super::{Resource, Set};

/// What a lock is to hold. `node/` chooses the commands by it; the rules of the protocol do not know it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Claim {
    /// One resource, for one owner.
    Exclusive { key: Resource },
    /// Several resources, for one owner. The keys are sorted and differ, and there are at most [`KEYS_MAX`].
    Many {
        keys: Arc<[Resource]>,
        name: Arc<str>,
    },
    /// One resource, for any number of readers.
    Shared { key: Resource },
    /// One slot of a semaphore, for one owner.
    Slot(Arc<Slot>),
}

/// A slot of a semaphore.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Slot {
    /// The semaphore: clients wait for it, and the fencing tokens are its tokens.
    pub(crate) of: Resource,
    pub(crate) number: usize,
    pub(crate) key: Resource,
}

/// The most keys that one claim has: one bit for each in a [`KeySet`].
pub(crate) const KEYS_MAX: usize = u64::BITS as usize;

impl Claim {
    /// Several resources, in any order.
    ///
    /// # Errors
    ///
    /// A resource that occurs twice.
    pub(crate) fn many(mut keys: Vec<Resource>) -> Result<Self, Resource> {
        keys.sort_unstable_by(|one, other| one.key().cmp(other.key()));
        if let Some(twice) = keys.windows(2).find(|pair| pair[0] == pair[1]) {
            return Err(twice[0].clone());
        }
        let names: Vec<_> = keys.iter().map(Resource::name).collect();
        let name = names.join(", ").into();
        Ok(Self::Many {
            keys: keys.into(),
            name,
        })
    }

    /// The same claim, of which a denial names the holder; `SET` names nobody. Used by those who do not ask
    /// again and again.
    pub(crate) fn naming_the_holder(&self) -> Self {
        match self {
            Self::Exclusive { key } => Self::Many {
                keys: [key.clone()].into(),
                name: key.name().into(),
            },
            Self::Many { .. } | Self::Shared { .. } | Self::Slot(_) => self.clone(),
        }
    }

    /// A slot of a semaphore.
    pub(crate) fn slot(of: &Resource, number: usize) -> Self {
        Self::Slot(Arc::new(Slot {
            of: of.clone(),
            number,
            key: of.slot(number),
        }))
    }

    /// The name in errors and logs.
    pub(crate) fn name(&self) -> &str {
        match self {
            Self::Exclusive { key } | Self::Shared { key } => key.name(),
            Self::Many { name, .. } => name,
            Self::Slot(slot) => slot.of.name(),
        }
    }

    /// The keys that a node sets, all of them or none.
    pub(crate) fn keys(&self) -> &[Resource] {
        match self {
            Self::Exclusive { key } | Self::Shared { key } => slice::from_ref(key),
            Self::Many { keys, .. } => keys,
            Self::Slot(slot) => slice::from_ref(&slot.key),
        }
    }

    /// For each key the resource that clients wait for, and that has the fencing tokens.
    pub(crate) fn resources(&self) -> &[Resource] {
        match self {
            Self::Exclusive { .. } | Self::Shared { .. } | Self::Many { .. } => self.keys(),
            Self::Slot(slot) => slice::from_ref(&slot.of),
        }
    }

    /// The slot of a semaphore; `None` for other claims.
    pub(crate) fn as_slot(&self) -> Option<&Slot> {
        match self {
            Self::Exclusive { .. } | Self::Shared { .. } | Self::Many { .. } => None,
            Self::Slot(slot) => Some(slot),
        }
    }

    /// The first resource.
    pub(crate) fn first(&self) -> &Resource {
        &self.resources()[0]
    }

    /// Whether others may hold it at the same time.
    pub(crate) fn is_shared(&self) -> bool {
        match self {
            Self::Shared { .. } => true,
            Self::Exclusive { .. } | Self::Many { .. } | Self::Slot(_) => false,
        }
    }

    /// The set of all keys.
    pub(crate) fn all(&self) -> KeySet {
        KeySet::first(self.keys().len())
    }

    /// The resources of a set, in the order of the claim.
    pub(crate) fn of(&self, keys: KeySet) -> impl Iterator<Item = &Resource> {
        keys.iter().filter_map(|key| self.resources().get(key))
    }
}

/// Some of the keys of one claim, by their position.
pub(crate) type KeySet = Set<usize>;

#[cfg(test)]
mod tests;
