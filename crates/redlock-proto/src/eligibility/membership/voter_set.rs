//! Voter sets and memberships as values: their text form, and whether their quorums intersect.

use std::fmt;
use std::iter;
use std::sync::Arc;

/// The placeholder for an unseen node in the text form of a voter set.
const UNSEEN_PLACEHOLDER: &str = "~";

/// The separator between the current and the next voter set in the text form of a membership.
const CHANGE_SEPARATOR: &str = " > ";

/// A voter set: the nodes that a client uses together, identified by their ids, and its quorum
/// size.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct VoterSet {
    /// The number of nodes that have to agree.
    pub(crate) quorum_size: usize,
    /// The sorted ids of the nodes that the client has seen. They are reference-counted, because
    /// each observation clones many voter sets.
    pub(crate) members: Arc<[String]>,
    /// The number of nodes that the client has not seen, and whose ids are therefore unknown.
    pub(crate) unseen: usize,
}

/// A client's membership: its current voter set and, during a change, the next one. The default
/// value is empty, and stands for a client that has not yet seen a quorum of its nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Membership {
    pub(crate) present: VoterSet,
    pub(crate) next: Option<VoterSet>,
}

impl Membership {
    /// Parses the text form that records use. Returns `None` if the text is malformed.
    pub fn parse(text: &str) -> Option<Self> {
        let (present, next) = match text.split_once(CHANGE_SEPARATOR) {
            Some((present, next)) => (present, Some(VoterSet::parse(next)?)),
            None => (text, None),
        };
        Some(Self {
            present: VoterSet::parse(present)?,
            next,
        })
    }

    pub fn is_empty(&self) -> bool {
        self.present.quorum_size == 0
    }

    /// The current voter set.
    pub fn present(&self) -> &VoterSet {
        &self.present
    }

    /// The next voter set of a change, or else the only one.
    pub(crate) fn goal(&self) -> &VoterSet {
        self.next.as_ref().unwrap_or(&self.present)
    }

    /// The current voter set, followed by the next one if there is one.
    pub fn voter_sets(&self) -> impl Iterator<Item = &VoterSet> {
        iter::once(&self.present).chain(&self.next)
    }

    /// The ids in the current voter set, followed by those in the next one.
    pub(crate) fn ids(&self) -> impl Iterator<Item = &String> {
        self.voter_sets().flat_map(|list| list.members.iter())
    }

    /// Whether the current or the next voter set contains the node with this id.
    pub fn contains(&self, id: &str) -> bool {
        self.voter_sets().any(|list| list.contains(id))
    }

    /// Returns the membership with each id replaced by the result of `new_id`.
    pub(crate) fn map_ids(&self, new_id: impl Fn(&str) -> String) -> Self {
        let map_set = |set: &VoterSet| {
            let mut members: Vec<_> = set.members.iter().map(|id| new_id(id)).collect();
            members.sort_unstable();
            VoterSet {
                members: members.into(),
                ..*set
            }
        };
        Self {
            present: map_set(&self.present),
            next: self.next.as_ref().map(map_set),
        }
    }

    /// Whether the membership has no unseen nodes.
    pub(crate) fn is_complete(&self) -> bool {
        self.voter_sets().all(VoterSet::is_complete)
    }

    /// Whether the two memberships intersect: every quorum of one shares a node with every quorum
    /// of the other. A quorum of a change contains a quorum of each of its voter sets. Unseen nodes
    /// are ignored, because their votes do not count until the client has announced them.
    pub(crate) fn intersects(&self, other: &Self) -> bool {
        other.voter_sets().any(|list| self.intersects_set(list))
    }

    pub(super) fn intersects_set(&self, list: &VoterSet) -> bool {
        self.voter_sets().any(|ours| ours.intersects(list))
    }

    pub(super) fn reliably_intersects(&self, list: &VoterSet, other: &VoterSet) -> bool {
        self.voter_sets()
            .any(|ours| ours.reliably_intersects(list, other))
    }

    /// Whether this membership is a less complete form of `longer`, as announced by a client that
    /// has seen fewer of its nodes.
    pub(crate) fn is_incomplete_form_of(&self, longer: &Self) -> bool {
        let mut lists = self.voter_sets().zip(longer.voter_sets());
        self != longer
            && !self.is_complete()
            && self.next.is_some() == longer.next.is_some()
            && lists.all(|(list, longer)| list.is_same_size_subset_of(longer))
    }
}

/// Creates a membership with a single voter set and no change in progress.
impl From<VoterSet> for Membership {
    fn from(present: VoterSet) -> Self {
        Self {
            present,
            next: None,
        }
    }
}

impl VoterSet {
    /// Creates a voter set from the id of each node, which is `None` for an unseen node.
    pub fn new<'a>(quorum_size: usize, ids: impl IntoIterator<Item = Option<&'a str>>) -> Self {
        let mut members = Vec::new();
        let mut unseen = 0;
        for id in ids {
            match id {
                Some(id) => members.push(id.to_owned()),
                None => unseen += 1,
            }
        }
        members.sort_unstable();
        Self {
            quorum_size,
            members: members.into(),
            unseen,
        }
    }

    fn parse(text: &str) -> Option<Self> {
        let (needed, ids) = text.split_once(" of ")?;
        let (unseen, members): (Vec<_>, Vec<_>) =
            ids.split(' ').partition(|id| *id == UNSEEN_PLACEHOLDER);
        Some(Self {
            quorum_size: needed.parse().ok()?,
            members: members.into_iter().map(str::to_owned).collect(),
            unseen: unseen.len(),
        })
    }

    pub fn quorum_size(&self) -> usize {
        self.quorum_size
    }

    /// The id of each node. The unseen nodes come last, as `None`.
    pub fn ids(&self) -> impl Iterator<Item = Option<&str>> {
        let seen = self.members.iter().map(|id| Some(id.as_str()));
        seen.chain(iter::repeat_n(None, self.unseen))
    }

    /// The number of nodes in the voter set, including unseen nodes.
    pub fn node_count(&self) -> usize {
        self.members.len() + self.unseen
    }

    pub fn contains(&self, id: &str) -> bool {
        self.members.iter().any(|member| member == id)
    }

    pub fn is_complete(&self) -> bool {
        self.unseen == 0
    }

    pub(super) fn intersects(&self, other: &Self) -> bool {
        self.min_shared_in_quorum(other) + other.min_shared_in_quorum(self)
            > self.shared_node_count(other)
    }

    /// Whether this voter set is certain to [intersect](Self::intersects) `list`, even though
    /// `list` may have unseen nodes. `list` and `other` are the two voter sets of one change.
    ///
    /// Example: clients change from `3 of a b c d e` to `2 of c d e` while `d` is unreachable.
    /// Until `d` is back, the only quorum of the next set is `c` and `e`, and every quorum of the
    /// current set contains one of them. Once `d` is back, the quorum `a`, `b` and `d` contains
    /// neither.
    pub(super) fn reliably_intersects(&self, list: &Self, other: &Self) -> bool {
        // A voter set with unseen nodes can match both `list` and `other`. A match with `list`
        // therefore counts only if `other` does not match too.
        self.may_equal(list) && !self.may_equal(other) || self.intersects_with_any_unseen(list)
    }

    /// Whether every quorum of our seen nodes shares a node with every possible quorum of `other`,
    /// including quorums that use its unseen nodes.
    pub(crate) fn intersects_with_any_unseen(&self, other: &Self) -> bool {
        self.min_shared_in_quorum(other) + other.quorum_size > other.node_count()
    }

    pub(crate) fn shared_node_count(&self, other: &Self) -> usize {
        self.members.iter().filter(|id| other.contains(id)).count()
    }

    /// Returns the minimum number of nodes that any quorum of this voter set shares with `other`.
    fn min_shared_in_quorum(&self, other: &Self) -> usize {
        self.quorum_size
            .saturating_sub(self.members.len() - self.shared_node_count(other))
    }

    /// Whether the two voter sets could be the same set: they have the same quorum size, and every
    /// difference can be explained by nodes that one of the two clients has not seen yet. Votes depend
    /// on this. Diagnoses use the wider [`may_have_same_nodes`](Self::may_have_same_nodes).
    pub(super) fn may_equal(&self, other: &Self) -> bool {
        self == other
            || !self.is_complete() && self.is_same_size_subset_of(other)
            || !other.is_complete() && other.is_same_size_subset_of(self)
    }

    fn is_same_size_subset_of(&self, longer: &Self) -> bool {
        self.has_same_size_and_quorum(longer)
            && self.shared_node_count(longer) == self.members.len()
    }

    /// Whether both voter sets have the same number of nodes and the same quorum size.
    pub(super) fn has_same_size_and_quorum(&self, other: &Self) -> bool {
        self.quorum_size == other.quorum_size && self.node_count() == other.node_count()
    }
}

/// Formats the membership as records store it, for example `2 of a b c > 2 of c d e`.
impl fmt::Display for Membership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.present)?;
        match &self.next {
            Some(next) => write!(f, "{CHANGE_SEPARATOR}{next}"),
            None => Ok(()),
        }
    }
}

impl fmt::Display for VoterSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of", self.quorum_size)?;
        let mut ids = self.ids().map(|id| id.unwrap_or(UNSEEN_PLACEHOLDER));
        ids.try_for_each(|id| write!(f, " {id}"))
    }
}
