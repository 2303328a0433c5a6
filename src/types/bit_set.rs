//! A bit set of indices into a short list, such as the nodes of a client or the keys of a claim.

use std::marker::PhantomData;

use super::NodeId;

/// A set of indices of type `T`, each below 64.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct BitSet<T>(u64, PhantomData<T>);

/// A subset of the nodes of one client.
pub(crate) type NodeSet = BitSet<NodeId>;

impl<T: Copy + From<usize> + Into<usize>> BitSet<T> {
    pub(crate) const EMPTY: Self = Self(0, PhantomData);

    pub(crate) fn first_n(positions: usize) -> Self {
        (0..positions).map(T::from).collect()
    }

    fn bit(position: T) -> u64 {
        let position: usize = position.into();
        1 << position
    }

    pub(crate) fn insert(&mut self, position: T) {
        self.0 |= Self::bit(position);
    }

    pub(crate) fn remove(&mut self, position: T) {
        self.0 &= !Self::bit(position);
    }

    pub(crate) fn contains(self, position: T) -> bool {
        self.0 & Self::bit(position) != 0
    }

    pub(crate) fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(crate) fn len(self) -> usize {
        self.0.count_ones() as usize
    }

    pub(crate) fn without(self, others: Self) -> Self {
        Self(self.0 & !others.0, PhantomData)
    }

    pub(crate) fn union(self, others: Self) -> Self {
        Self(self.0 | others.0, PhantomData)
    }

    pub(crate) fn intersection(self, others: Self) -> Self {
        Self(self.0 & others.0, PhantomData)
    }

    pub(crate) fn iter(self) -> impl Iterator<Item = T> {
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
mod tests;
