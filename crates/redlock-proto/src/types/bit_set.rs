//! A bit set of indices into a short list, such as the nodes of a client or the keys of a claim.

use std::marker::PhantomData;

use super::NodeId;

/// A set of indices of type `T`, each below 64.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BitSet<T>(u64, PhantomData<T>);

/// A subset of the nodes of one client.
pub type NodeSet = BitSet<NodeId>;

impl<T: Copy + From<usize> + Into<usize>> BitSet<T> {
    pub const EMPTY: Self = Self(0, PhantomData);

    pub fn first_n(positions: usize) -> Self {
        (0..positions).map(T::from).collect()
    }

    fn bit(position: T) -> u64 {
        let position: usize = position.into();
        1 << position
    }

    pub fn insert(&mut self, position: T) {
        self.0 |= Self::bit(position);
    }

    pub fn remove(&mut self, position: T) {
        self.0 &= !Self::bit(position);
    }

    pub fn contains(self, position: T) -> bool {
        self.0 & Self::bit(position) != 0
    }

    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub fn len(self) -> usize {
        self.0.count_ones() as usize
    }

    pub fn without(self, others: Self) -> Self {
        Self(self.0 & !others.0, PhantomData)
    }

    pub fn union(self, others: Self) -> Self {
        Self(self.0 | others.0, PhantomData)
    }

    pub fn intersection(self, others: Self) -> Self {
        Self(self.0 & others.0, PhantomData)
    }

    pub fn iter(self) -> impl Iterator<Item = T> {
        let mut left = self.0;
        std::iter::from_fn(move || {
            let position = left.trailing_zeros();
            left &= left.wrapping_sub(1);
            (position < u64::BITS).then(|| T::from(position as usize))
        })
    }
}

impl<T: Copy + From<usize> + Into<usize>> FromIterator<T> for BitSet<T> {
    fn from_iter<I: IntoIterator<Item = T>>(positions: I) -> Self {
        let mut set = Self::EMPTY;
        positions
            .into_iter()
            .for_each(|position| set.insert(position));
        set
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_set_keeps_the_other_nodes_after_a_removal_or_a_set_difference() {
        let mut set = NodeSet::first_n(5);
        set.remove(NodeId(1));
        assert_eq!(
            set.iter().map(|node| node.0).collect::<Vec<_>>(),
            [0, 2, 3, 4]
        );
        let others = [NodeId(0), NodeId(1), NodeId(4)].into_iter().collect();
        assert_eq!(
            set.without(others),
            [NodeId(2), NodeId(3)].into_iter().collect()
        );
        assert_eq!((set.len(), NodeSet::first_n(31).len()), (4, 31));
    }
}
