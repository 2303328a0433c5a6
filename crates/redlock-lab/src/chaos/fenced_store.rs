//! The simulated store that the locks protect. It checks fencing tokens as docs/safety.md requires.

use std::collections::BTreeMap;

use redlock_testing::history::Answer;

/// A store that remembers the largest accepted fencing token of each resource, and refuses writes
/// with a smaller token. The check and the write are atomic.
#[derive(Debug, Default)]
pub(crate) struct FencedStore {
    largest: BTreeMap<usize, u64>,
    is_unfenced: bool,
}

impl FencedStore {
    /// Creates a store that accepts every write, for a lock without fencing tokens.
    pub(crate) fn unfenced() -> Self {
        Self {
            is_unfenced: true,
            ..Self::default()
        }
    }

    pub(crate) fn write(&mut self, resource: usize, token: u64) -> Answer {
        let largest = self.largest.entry(resource).or_default();
        if token < *largest && !self.is_unfenced {
            return Answer::Refused;
        }
        *largest = token.max(*largest);
        Answer::Accepted
    }
}
