//! The name of a lock, and the key that it makes.

use std::fmt::Write as _;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use super::{INTERNAL_PREFIX, KeyPrefix};

/// Longest resource name in bytes. Each name becomes a Redis key on every node and takes memory there.
const RESOURCE_BYTES_MAX: usize = 512;

/// What is locked: clients wait for it in one queue, and its fencing tokens grow. The Redis key of a lock is
/// the client's prefix and the name, without further changes. Resources are equal if their keys are.
#[derive(Clone, Debug)]
pub(crate) struct Resource {
    key: Arc<str>,
    prefix_bytes: usize,
    /// The keys of the slots of a semaphore.
    slots: Option<Arc<[Arc<str>]>>,
}

/// The key of a semaphore holds its number of permits while a permit is held, for people who look.
const SEMAPHORE: &str = "semaphore:";
/// The key of a slot: this, its number, and the key that a mutex of the name has.
const SLOT: &str = "slot:";

impl Resource {
    /// Checks the name and the key that it makes.
    ///
    /// # Errors
    ///
    /// Returns the rule that the name breaks.
    pub(crate) fn parse(prefix: &KeyPrefix, name: &str) -> Result<Self, &'static str> {
        if name.is_empty() {
            return Err("must not be empty");
        }
        if name.len() > RESOURCE_BYTES_MAX {
            return Err("must be at most 512 bytes long");
        }
        if name.chars().any(char::is_control) {
            return Err("must not contain control characters");
        }
        if name.starts_with(INTERNAL_PREFIX) {
            return Err(
                "must not begin with `redlock-quorum:`, which is kept for the library's own keys",
            );
        }
        let prefix = prefix.as_str();
        let key = [prefix, name].concat();
        if key.starts_with(INTERNAL_PREFIX) {
            return Err(
                "must not make, behind the `key_prefix`, a key that begins with `redlock-quorum:`, which is \
                        kept for the library's own keys",
            );
        }
        Ok(Self {
            key: key.into(),
            prefix_bytes: prefix.len(),
            slots: None,
        })
    }

    /// The name without the prefix, as users write it.
    pub(crate) fn name(&self) -> &str {
        &self.key[self.prefix_bytes..]
    }

    /// The Redis key of the lock. Internal keys name the resource by it, too.
    pub(crate) fn key(&self) -> &str {
        &self.key
    }

    /// The semaphore of this name, with these slots.
    pub(crate) fn semaphore(&self, slots: impl Iterator<Item = usize>) -> Self {
        // Each key is written into one buffer, because a permit makes them all anew.
        let mut slot = String::with_capacity(self.key.len() + 32);
        let slots = slots.map(|number| {
            slot.clear();
            let _ = write!(slot, "{INTERNAL_PREFIX}{SLOT}{number}:{}", self.key);
            Arc::from(slot.as_str())
        });
        let key = [INTERNAL_PREFIX, SEMAPHORE, &self.key].concat().into();
        let prefix_bytes = INTERNAL_PREFIX.len() + SEMAPHORE.len() + self.prefix_bytes;
        Self {
            key,
            prefix_bytes,
            slots: Some(slots.collect()),
        }
    }

    /// The keys of the slots of a semaphore; none for another resource.
    pub(crate) fn slots(&self) -> &[Arc<str>] {
        self.slots.as_deref().unwrap_or(&[])
    }

    /// The slot of this number, as a lock of its own.
    pub(crate) fn slot(&self, number: usize) -> Self {
        let key = Arc::clone(&self.slots()[number]);
        let prefix_bytes = key.len() - self.name().len();
        Self {
            key,
            prefix_bytes,
            slots: None,
        }
    }
}

/// The name of the lock or semaphore of a key, without the prefix of its client; `None` for other keys of
/// ours, and for keys of other prefixes.
pub(crate) fn name_of<'a>(key: &'a str, prefix: &KeyPrefix) -> Option<&'a str> {
    let key = slot_of(key).map_or(key, |(_, key)| key);
    key.strip_prefix(prefix.as_str())
        .filter(|name| !name.is_empty() && !key.starts_with(INTERNAL_PREFIX))
}

/// The number of the slot of this key, and the key that a mutex of the semaphore's name has; `None` for other
/// keys.
pub(crate) fn slot_of(key: &str) -> Option<(usize, &str)> {
    let (number, key) = key
        .strip_prefix(INTERNAL_PREFIX)?
        .strip_prefix(SLOT)?
        .split_once(':')?;
    Some((number.parse().ok()?, key))
}

impl PartialEq for Resource {
    fn eq(&self, other: &Self) -> bool {
        self.key == other.key
    }
}

impl Eq for Resource {}

impl Hash for Resource {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.key.hash(state);
    }
}

#[cfg(test)]
mod tests;
