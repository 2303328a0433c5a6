//! The simulated store that the locks protect. Each holder of an exclusive lock reads a value when
//! it has acquired the lock, and then writes values that are computed from it.

use std::collections::BTreeMap;

use redlock_testing::history::Answer;

/// When the store records a holder's fencing token. It refuses any access with a smaller token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Stamping {
    /// With the first read, as docs/fencing.md requires.
    #[default]
    OnRead,
    /// Only with a write. A stale holder can then write between the read and the write of the next
    /// holder, and its update is lost.
    OnWrite,
    /// Never, as for a lock without fencing tokens.
    Never,
}

/// The number of writes that a resource had received when a holder last read or wrote it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Version(u64);

/// The result of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WriteOutcome {
    Refused,
    Applied,
    /// The write was applied, and has replaced a value that the writer had not read.
    LostUpdate,
}

/// A store whose check of a token and access to the data are atomic.
#[derive(Debug, Default)]
pub(crate) struct FencedStore {
    rows: BTreeMap<usize, Row>,
    stamping: Stamping,
}

#[derive(Debug, Default)]
struct Row {
    fence: u64,
    version: Version,
}

impl FencedStore {
    pub(crate) fn new(stamping: Stamping) -> Self {
        let rows = BTreeMap::new();
        Self { rows, stamping }
    }

    pub(crate) fn read(&mut self, resource: usize, token: u64) -> Version {
        let row = self.rows.entry(resource).or_default();
        if self.stamping == Stamping::OnRead {
            row.fence = row.fence.max(token);
        }
        row.version
    }

    /// Writes a value that is computed from the version `known`, and updates `known`.
    pub(crate) fn write(
        &mut self,
        resource: usize,
        token: u64,
        known: &mut Version,
    ) -> WriteOutcome {
        let row = self.rows.entry(resource).or_default();
        if token < row.fence && self.stamping != Stamping::Never {
            return WriteOutcome::Refused;
        }
        let is_current = *known == row.version;
        row.fence = row.fence.max(token);
        row.version.0 += 1;
        *known = row.version;
        if is_current {
            WriteOutcome::Applied
        } else {
            WriteOutcome::LostUpdate
        }
    }
}

impl WriteOutcome {
    pub(crate) fn answer(self) -> Answer {
        match self {
            Self::Refused => Answer::Refused,
            Self::Applied | Self::LostUpdate => Answer::Accepted,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::WriteOutcome::{Applied, LostUpdate, Refused};
    use super::*;

    /// The first holder reads and is paused. The second holder reads. The first holder resumes and
    /// writes, the second one writes, and the first one writes again.
    #[test]
    fn a_lost_update_is_prevented_only_if_reads_store_the_fencing_token() {
        for (stamping, expected) in [
            (Stamping::OnRead, [Refused, Applied, Refused]),
            (Stamping::OnWrite, [Applied, LostUpdate, Refused]),
            (Stamping::Never, [Applied, LostUpdate, LostUpdate]),
        ] {
            let mut store = FencedStore::new(stamping);
            let mut first = store.read(0, 1);
            let mut second = store.read(0, 2);
            let outcomes = [
                store.write(0, 1, &mut first),
                store.write(0, 2, &mut second),
                store.write(0, 1, &mut first),
            ];
            assert_eq!(outcomes, expected, "{stamping:?}");
        }
    }
}
