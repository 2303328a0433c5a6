//! The evidence that a node still had its data when it granted a lock.
//!
//! A flush closes no connection, and neither does a restart behind some proxies. Observations alone
//! would notice such a loss seconds too late. So the id of the node's record is read after every
//! grant, and the grant counts only if that id is the one from which the client derived the node's
//! eligibility.
//!
//! The record and the locks share a database, and a new record gets a new random id. An unchanged
//! id therefore shows that the database was not emptied between the observation and the grant. The
//! read need not be atomic with the grant: a flush between the two only refuses a harmless grant.
//! Renewals need no such evidence, because they find their own token.

/// A digest of a record's id, which the lock path can copy and compare without allocating.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RecordTag(pub i64);

impl RecordTag {
    /// Hashes `id` with FNV-1a. A node without a record has the empty id. The result is negative,
    /// so that a connection can tell it from the integer replies of other commands.
    pub fn of(id: &[u8]) -> Self {
        let hash = id.iter().fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| {
            (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
        });
        Self(hash.cast_signed() | i64::MIN)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn similar_ids_and_the_empty_id_have_different_negative_tags() {
        let ids = (0..1000)
            .map(|id| format!("{id:016x}"))
            .chain([String::new()]);
        let tags: HashSet<_> = ids.map(|id| RecordTag::of(id.as_bytes())).collect();
        assert_eq!(tags.len(), 1001);
        assert!(tags.iter().all(|tag| tag.0 < 0));
    }
}
