//! The numbers of nodes and of their connections.

/// The index of a node in the configured node list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub usize);

impl From<usize> for NodeId {
    fn from(position: usize) -> Self {
        Self(position)
    }
}

impl From<NodeId> for usize {
    fn from(node: NodeId) -> Self {
        node.0
    }
}

/// The sequence number of a connection to one node. Comparing epochs shows whether a release
/// follows its `SET` on the same connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Epoch(u64);

impl Epoch {
    pub const FIRST: Self = Self(0);

    pub fn next(self) -> Self {
        Self(self.0.wrapping_add(1))
    }

    /// Returns the first epoch for an extra series of connections to a node, such as the
    /// watchdog's. The value is random, so that the series differs from the main connections'
    /// epochs without a shared counter.
    pub fn random_first(random: u128) -> Self {
        Self(random as u64)
    }
}
