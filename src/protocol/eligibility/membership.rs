//! Node lists in the records of nodes: which nodes and quorum clients use together, and since when.
//!
//! `2 of a b c` is the list of a client that needs two of the nodes `a`, `b` and `c`. `2 of a b ~` is the
//! list of a client that has met only two of its three nodes. `2 of a b c > 2 of c d e` is a change of lists:
//! its client needs a quorum of each, the present and the next one. This is also how records have them.
//!
//! The change of a list, as each node sees it:
//!
//! - `Begun`: a client has announced both lists. Clients of the present list alone have votes; those of the
//!   next list alone have none.
//! - `Closed`: nobody has used the present list alone on this node for as long as leases may last, and from
//!   now on nobody can. A quorum of the present list that is closed leaves none to its clients.
//! - `Done`: a client has met such a quorum. Clients of the next list alone have votes.

use std::collections::BTreeSet;
use std::fmt;
use std::iter;
use std::sync::Arc;
use std::time::Duration;

use super::record::{Observation, Record, is_due, limit};
use crate::types::micros;

/// The number of node lists that a record remembers. More than a few lists in use are a mistake of the
/// operators.
pub(super) const LISTS_MAX: usize = 16;

/// The number of changes that may replace one change with unmet nodes. The other half of a record's
/// lists is left for the lists in use.
const COMPLETIONS_MAX: usize = LISTS_MAX / 2;

/// In texts, the mark for a node that the client has not met.
const UNMET: &str = "~";
/// In texts, what stands between the present list and the next one.
const CHANGE: &str = " > ";

/// Nodes that clients use together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct NodeList {
    /// The number of nodes that have to agree.
    pub(crate) needed: usize,
    /// The ids of the nodes that the clients have met, in order. Shared, because each observation copies many lists.
    pub(crate) members: Arc<[String]>,
    /// The number of the other nodes.
    pub(crate) unmet: usize,
}

/// What a client names: the list that it uses and, while it changes lists, the next one. Empty by default, for a
/// client that has met fewer nodes than a quorum.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct NamedNodes {
    pub(crate) present: NodeList,
    pub(crate) next: Option<NodeList>,
}

/// The use of one node list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ListUse {
    /// Since when clients have announced the list without a pause that ends its use.
    pub(crate) first: u64,
    pub(crate) last: u64,
    /// Whether a client that used the list has changed to another one, and `last` was not written since.
    pub(crate) is_left: bool,
    /// How far the change has got on this node; always `Begun` for a list that is no change.
    pub(crate) progress: ChangeProgress,
}

/// How far a change of node lists has got on one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[non_exhaustive]
pub enum ChangeProgress {
    /// Clients of the present list alone have votes of the node; those of the next list alone have none.
    #[default]
    Begun,
    /// Clients of neither list alone have votes of the node.
    Closed,
    /// Clients of the next list alone have votes of the node; those of the former list alone have none.
    Done,
}

/// Why a client with its list has no vote from a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum ListRefusal {
    /// Clients of the list before ours may be left, and ours would miss them.
    TooEarly,
    /// Clients have moved on to a list that ours would miss.
    TooLate,
    /// Clients go on using a list that ours would miss, and neither has priority.
    InDispute,
    /// Our list is only a part of an older list in use that it would miss: see [`whole_of`].
    OnlyAPart,
}

impl ListUse {
    /// Whether clients have announced the list without a longer pause than `gap` until `now`. `gap` is
    /// shorter than half of any quarantine, so no node that took another's place can have had a vote within a
    /// pause.
    pub(crate) fn is_in_use(&self, now: u64, gap: Duration) -> bool {
        Duration::from_micros(now - self.last.min(now)) <= gap
    }

    fn is_closed(&self) -> bool {
        self.progress >= ChangeProgress::Closed
    }

    fn is_over(&self, now: u64, gap: Duration) -> bool {
        self.is_left || !self.is_in_use(now, gap)
    }
}

/// Why a client that has announced `named` to the node with this record has no vote from it at `now`, because of a
/// change of lists.
pub(crate) fn bar(named: &NamedNodes, record: &Record, now: u64) -> Option<ListRefusal> {
    record.lists.iter().find_map(|(change, used)| {
        let present = &change.present;
        let next = change.next.as_ref()?;
        // Nobody but its own clients waits for the end of a change that was given up.
        let concerns = named.meets_list(next) || used.is_in_use(now, record.lately());
        let is_open = used.progress < ChangeProgress::Done;
        if is_open && concerns && !named.keeps_meeting(present, next) {
            return Some(ListRefusal::TooEarly);
        }
        let is_late = used.is_closed() && named.is_left_behind_by(change);
        is_late.then_some(ListRefusal::TooLate)
    })
}

/// The longer list that keeps a client with `named` out, by the records of its nodes, each with its
/// node's clock. Such a client announces nothing, and has no votes.
///
/// An example: clients use `2 of a b c`, and another one comes with `1 of a`. It could hold a lock
/// on `a` while they hold it on `b` and `c`. So a list is kept out if it is only a part of a list
/// that it would miss, and that list is in use and was there first. A list with an unmet node may
/// be any list.
pub(crate) fn whole_of<'a>(
    named: &NamedNodes,
    records: &[(&'a Record, u64)],
) -> Option<&'a NamedNodes> {
    if named.is_empty() || named.next.is_some() || !named.is_complete() {
        return None;
    }
    let ours = &named.present;
    let mut in_use = records.iter().flat_map(|(record, now)| record.in_use(*now));
    let (whole, _) = in_use.find(|(list, _)| {
        list.next.is_none()
            && ours.misses_as_part_of(&list.present)
            && !records.iter().any(|(record, _)| record.has_given_up(list))
            && !records
                .iter()
                .any(|(record, now)| record.prefers(ours, list, *now))
    })?;
    Some(whole)
}

impl Record {
    /// The lists whose clients may hold leases at `now`.
    pub(crate) fn in_use(&self, now: u64) -> impl Iterator<Item = (&NamedNodes, &ListUse)> {
        let lately = self.lately();
        let lists = self.lists.iter();
        lists.filter(move |(_, used)| used.is_in_use(now, lately))
    }

    /// Whether `part` has priority over `whole` on this node: it was in use first, or a change of
    /// lists leads to it.
    fn prefers(&self, part: &NodeList, whole: &NamedNodes, now: u64) -> bool {
        let theirs = self.in_use(now).find(|(list, _)| *list == whole);
        let since = theirs.map_or(now, |(_, used)| used.first);
        let mut earlier = self.in_use(now).filter(|(_, used)| used.first <= since);
        let mut goals = self.lists.keys().filter_map(|list| list.next.as_ref());
        earlier.any(|(list, _)| list.present.resembles(part))
            || goals.any(|goal| goal.resembles(part))
    }

    /// Notes the list that the client announces, and the one that it has left.
    pub(super) fn handle_list(&mut self, look: &Observation<'_>) {
        let now = look.now;
        let gap = self.gap();
        let progress = self.progress_so_far(look);
        // A client that has met more of its nodes announces a longer list: first `2 of n b ~`, then
        // `2 of n b c`. The longer list replaces the shorter one. A client of which one node only got another
        // id goes from `2 of a b c` to `2 of a b d`. Both lists are as old as those before, because the
        // client's leases are. Otherwise a client that came in between with `2 of a x y` would count as the
        // older one.
        let before = self.lists.iter().filter(|(list, used)| {
            (**list == look.left || list.is_beginning_of(&look.list)) && used.is_in_use(now, gap)
        });
        let first = before.map(|(_, used)| used.first).min().unwrap_or(now);
        self.lists
            .retain(|list, _| !list.is_beginning_of(&look.list));
        if let Some(left) = self.lists.get_mut(&look.left) {
            left.is_left = true;
        }
        if look.list.is_empty() {
            return;
        }
        let fresh = ListUse {
            first,
            last: now,
            is_left: false,
            progress,
        };
        let has_forgotten = !self.is_declared && now - self.memory_since < micros(gap);
        let list = self.lists.entry(look.list.clone()).or_insert(fresh);
        // A change goes on where it was, because the node has noted all the time who would miss its next
        // list.
        if !list.is_in_use(now, gap) && look.list.next.is_none() {
            *list = fresh;
        } else if is_due(list.last, look) {
            list.last = now;
            // Not at once. Thousands of clients leave a list one after the other when a node gets another id, and each of
            // them would undo the write of one that has yet to leave.
            list.is_left = false;
        }
        // A node that has lost its data learns the age of a list from the other nodes, so that the
        // priority does not go to the client that reconnects first. This ends with its quarantine.
        if has_forgotten && list.last == now && look.list.next.is_none() {
            list.first = list.first.min(now.saturating_sub(micros(look.list_age)));
        }
        self.handle_change(look);
        // What excludes clients of a list that was given up is kept the longest.
        limit(&mut self.lists, LISTS_MAX, |list, used| {
            (*list == look.list, used.progress, used.last)
        });
    }

    /// Fills in the unmet nodes of the closed changes that refuse the client.
    ///
    /// If `d` replaces the dead node `c`, the recorded change is `2 of a b ~ > 2 of a b d`. Any id
    /// matches its placeholder, including the one that `d` gets when it restarts without data, so
    /// the change would refuse the clients of its own next list. `2 of a b c > 2 of a b d` refuses
    /// only those of the former list. A change that is in use stays as its clients announce it.
    pub(super) fn complete_changes(&mut self, look: &Observation<'_>) {
        while let Some((change, used, completions)) = self.next_to_complete(look) {
            self.lists.remove(&change);
            for completion in completions.into_iter().take(COMPLETIONS_MAX) {
                let known = self.lists.entry(completion).or_insert(used);
                known.progress = known.progress.max(used.progress);
            }
        }
    }

    /// A change to complete, and the changes that replace it.
    fn next_to_complete(
        &self,
        look: &Observation<'_>,
    ) -> Option<(NamedNodes, ListUse, BTreeSet<NamedNodes>)> {
        let records = || iter::once(self).chain(look.records.iter().map(Arc::as_ref));
        let mut refusing = self.lists.iter().filter(|(change, used)| {
            used.is_closed()
                && !change.present.is_complete()
                && **change != look.list
                && used.is_over(look.now, self.lately())
                && look.list.is_left_behind_by(change)
        });
        refusing.find_map(|(change, used)| {
            let recorded = records().flat_map(|record| &record.lists);
            let mut completions: BTreeSet<_> = recorded
                .filter(|(longer, used)| used.is_closed() && change.is_beginning_of(longer))
                .map(|(longer, _)| longer.clone())
                .collect();
            if completions.is_empty() {
                let missing = records().filter_map(|record| record.missing_from(change));
                completions.extend(missing.flat_map(|ids| change.completed_with(&ids)));
            }
            (!completions.is_empty()).then(|| (change.clone(), *used, completions))
        })
    }

    /// The ids that the unmet nodes of the present list may have: those that the change lacks of the
    /// newest complete list from before it. They outnumber the unmet nodes if other nodes have got
    /// new ids since.
    ///
    /// The age of a list is that of its nodes, because [`ListUse::first`] is reset by a late client.
    fn missing_from<'a>(&'a self, change: &NamedNodes) -> Option<Vec<&'a String>> {
        let began = self.lists.get(change)?.first;
        let present = &change.present;
        let lists = self.lists.keys().flat_map(NamedNodes::lists);
        let alike = lists
            .filter(|list| list.is_complete() && list.has_size_of(present) && list.has(&self.id));
        let earlier = alike.filter_map(|list| {
            let missing: Vec<_> = list.members.iter().filter(|id| !change.has(id)).collect();
            let met = missing.iter().map(|id| self.met.get(*id));
            let newest = met.map(|met| met.map_or(began, |met| met.first)).max()?;
            (newest < began && missing.len() >= present.unmet).then_some((newest, missing))
        });
        earlier.max().map(|(_, missing)| missing)
    }

    /// Advances the change of lists that the client announces.
    fn handle_change(&mut self, look: &Observation<'_>) {
        let Some(next) = &look.list.next else {
            return;
        };
        let now = look.now;
        let lately = self.lately();
        let is_alone = !self.in_use(now).any(|(list, _)| list.hinders(&look.list));
        let Some(change) = self.lists.get_mut(&look.list) else {
            return;
        };
        match change.progress {
            ChangeProgress::Begun if is_alone && micros(lately) < now - change.first => {
                change.progress = ChangeProgress::Closed;
                // Only now: a client that comes late, or stays long, must not undo the change that followed.
                self.handle_closed(&look.list, next, now);
            }
            ChangeProgress::Closed if is_alone && look.is_present_closed => {
                change.progress = ChangeProgress::Done;
            }
            ChangeProgress::Begun | ChangeProgress::Closed | ChangeProgress::Done => {}
        }
        // Where a node of the next list is not met, more changes seem to lead to it than do.
        let is_done = self.lists[&look.list].progress == ChangeProgress::Done;
        if is_done && next.is_complete() && !self.has_given_up(&next.clone().into()) {
            self.handle_done(next, now);
        }
    }

    /// How far the client's change has got on this node. One that is new to the record has got as far as the
    /// same change of clients that have met more or fewer of its nodes.
    ///
    /// Two changes look the same if only unmet nodes differ. Therefore a change begins anew if clients may
    /// hold leases that those of its next list would miss, or if its next list has been given up in between.
    fn progress_so_far(&self, look: &Observation<'_>) -> ChangeProgress {
        let ours = &look.list;
        if let Some(known) = self.lists.get(ours) {
            return known.progress;
        }
        let is_next_given_up = ours
            .next
            .as_ref()
            .is_some_and(|next| self.has_given_up(&next.clone().into()));
        let mut in_use = self.in_use(look.now);
        let may_any_hold = in_use.any(|(list, _)| list.hinders(ours) && !self.has_given_up(list));
        if is_next_given_up || may_any_hold {
            return ChangeProgress::Begun;
        }
        let same = self
            .lists
            .iter()
            .filter(|(list, _)| list.is_beginning_of(ours) || ours.is_beginning_of(list));
        same.map(|(_, used)| used.progress)
            .max()
            .unwrap_or_default()
    }

    /// Whether clients have moved on from these nodes, to a list that theirs would miss.
    pub(crate) fn has_given_up(&self, named: &NamedNodes) -> bool {
        self.lists.iter().any(|(change, used)| {
            let next = change.next.as_ref().filter(|_| used.is_closed());
            next.is_some_and(|next| named.meets_list(&change.present) && !named.meets_list(next))
        })
    }

    /// Forgets the earlier changes in which the `next` list was given up, once the client's own change to it
    /// has closed the present list.
    ///
    /// Waiting until the change is done would be too late for a node that is down then. The node would take
    /// the earlier change for done when it is made again, although clients use the list that it gives up.
    fn handle_closed(&mut self, closed: &NamedNodes, next: &NodeList, now: u64) {
        let lately = self.lately();
        self.lists.retain(|list, used| {
            let given_up = &list.present;
            let is_over = used.is_over(now, lately);
            let is_used_again = *given_up == *next || is_over && given_up.meets(next);
            list == closed || list.next.is_none() || !is_used_again
        });
    }

    /// Ends the other changes to the `next` list, once the client's own change to it is done.
    ///
    /// A node on the lists may have had another id for a while, or may not have been met at first. Then there
    /// are other changes to the same nodes, and their clients have gone on to ours. No client is left to
    /// advance these changes, which would exclude the clients of the next list for ever.
    fn handle_done(&mut self, next: &NodeList, now: u64) {
        let lately = self.lately();
        for (list, used) in &mut self.lists {
            let leads_to_it = list.next.as_ref().is_some_and(|goal| goal.meets(next));
            if leads_to_it && used.is_over(now, lately) {
                used.progress = ChangeProgress::Done;
            }
        }
    }
}

impl NamedNodes {
    /// Parses the text of a record; `None` for one that cannot be read.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (present, next) = match text.split_once(CHANGE) {
            Some((present, next)) => (present, Some(NodeList::parse(next)?)),
            None => (text, None),
        };
        Some(Self {
            present: NodeList::parse(present)?,
            next,
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.present.needed == 0
    }

    pub(crate) fn lists(&self) -> impl Iterator<Item = &NodeList> {
        iter::once(&self.present).chain(&self.next)
    }

    /// Whether the node with this id is named.
    pub(crate) fn has(&self, id: &str) -> bool {
        self.lists().any(|list| list.has(id))
    }

    /// Whether the client had met all of its nodes.
    pub(crate) fn is_complete(&self) -> bool {
        self.lists().all(NodeList::is_complete)
    }

    /// Whether each quorum of one client shares a node with each quorum of the other. A change has the quorums of
    /// both of its lists. Nodes that a client has not met do not count, because their votes do not count before
    /// it has announced them.
    pub(crate) fn meets(&self, other: &Self) -> bool {
        other.lists().any(|list| self.meets_list(list))
    }

    fn meets_list(&self, list: &NodeList) -> bool {
        self.lists().any(|ours| ours.meets(list))
    }

    fn keeps_meeting(&self, list: &NodeList, other: &NodeList) -> bool {
        self.lists().any(|ours| ours.keeps_meeting(list, other))
    }

    /// Whether these nodes may be the present list of `change`, and would miss its next list.
    fn is_left_behind_by(&self, change: &Self) -> bool {
        let present = &change.present;
        let next = change.next.as_ref();
        next.is_some_and(|next| self.meets_list(present) && !self.keeps_meeting(next, present))
    }

    /// This change with each choice of `ids` for the unmet nodes of its present list.
    fn completed_with(&self, ids: &[&String]) -> Vec<Self> {
        if self.present.is_complete() {
            return vec![self.clone()];
        }
        let mut completions = Vec::new();
        for (i, id) in ids.iter().enumerate() {
            if completions.len() >= COMPLETIONS_MAX || ids.len() - i < self.present.unmet {
                break;
            }
            let longer = Self {
                present: self.present.with_met(id),
                next: self.next.clone(),
            };
            completions.extend(longer.completed_with(&ids[i + 1..]));
        }
        completions
    }

    /// Whether clients of these nodes keep `change` from going on, because its next list would miss theirs, or
    /// the list to which they change.
    pub(crate) fn hinders(&self, change: &Self) -> bool {
        let Some(next) = &change.next else {
            return false;
        };
        let goal = self.next.as_ref().unwrap_or(&self.present);
        !goal.keeps_meeting(next, &change.present)
    }

    /// Whether these are the nodes of `longer` as a client announces them that has met fewer.
    pub(crate) fn is_beginning_of(&self, longer: &Self) -> bool {
        let mut lists = self.lists().zip(longer.lists());
        self != longer
            && !self.is_complete()
            && self.next.is_some() == longer.next.is_some()
            && lists.all(|(list, longer)| list.is_part_of(longer))
    }
}

/// One list, which its clients do not change.
impl From<NodeList> for NamedNodes {
    fn from(present: NodeList) -> Self {
        Self {
            present,
            next: None,
        }
    }
}

impl NodeList {
    fn parse(text: &str) -> Option<Self> {
        let (needed, ids) = text.split_once(" of ")?;
        let (unmet, members): (Vec<_>, Vec<_>) = ids.split(' ').partition(|id| *id == UNMET);
        Some(Self {
            needed: needed.parse().ok()?,
            members: members.into_iter().map(str::to_owned).collect(),
            unmet: unmet.len(),
        })
    }

    /// The number of nodes on the list.
    pub(super) fn nodes(&self) -> usize {
        self.members.len() + self.unmet
    }

    pub(super) fn has(&self, id: &str) -> bool {
        self.members.iter().any(|member| member == id)
    }

    fn is_complete(&self) -> bool {
        self.unmet == 0
    }

    fn meets(&self, other: &Self) -> bool {
        self.of_shared(other) + other.of_shared(self) > self.shared(other)
    }

    /// As [`meets`](Self::meets), for one list of a change, also when clients of that list have met the nodes that
    /// are missing in it. `other` is the other list of the change.
    ///
    /// An example: clients change from `3 of a b c d e` to `2 of c d e` while `d` cannot be reached. Until `d` is
    /// back, two of the next list are `c` and `e`, and each quorum of the present one has one of them. When `d`
    /// is back, `a`, `b` and `d` have none.
    fn keeps_meeting(&self, list: &Self, other: &Self) -> bool {
        // One list may look like both.
        self.looks_like(list) && !self.looks_like(other) || self.always_meets(list)
    }

    /// Whether our quorums of nodes that we have met share a node with all that the others may have.
    fn always_meets(&self, other: &Self) -> bool {
        self.of_shared(other) + other.needed > other.nodes()
    }

    /// Whether `whole` has all of our nodes and more, and a quorum of it may have no node of a quorum of ours.
    fn misses_as_part_of(&self, whole: &Self) -> bool {
        self.shared(whole) == self.nodes()
            && self.nodes() < whole.nodes()
            && !self.always_meets(whole)
    }

    fn shared(&self, other: &Self) -> usize {
        self.members.iter().filter(|id| other.has(id)).count()
    }

    /// The number of shared nodes in a quorum that avoids them as far as possible.
    fn of_shared(&self, other: &Self) -> usize {
        self.needed
            .saturating_sub(self.members.len() - self.shared(other))
    }

    /// Whether only the nodes differ that clients have met.
    fn looks_like(&self, other: &Self) -> bool {
        self == other
            || !self.is_complete() && self.is_part_of(other)
            || !other.is_complete() && other.is_part_of(self)
    }

    fn is_part_of(&self, longer: &Self) -> bool {
        self.has_size_of(longer) && self.shared(longer) == self.members.len()
    }

    /// Whether the lists may be the same but for a minority of nodes that are unmet or have new ids.
    fn resembles(&self, other: &Self) -> bool {
        self.has_size_of(other) && self.shared(other) > self.nodes() / 2
    }

    /// Whether both lists have the same number of nodes and the same quorum.
    fn has_size_of(&self, other: &Self) -> bool {
        self.needed == other.needed && self.nodes() == other.nodes()
    }

    /// This list with `id` in the place of an unmet node.
    fn with_met(&self, id: &str) -> Self {
        let mut members = self.members.to_vec();
        members.push(id.to_owned());
        members.sort_unstable();
        Self {
            needed: self.needed,
            members: members.into(),
            unmet: self.unmet - 1,
        }
    }
}

/// The text for records.
impl fmt::Display for NamedNodes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.present)?;
        match &self.next {
            Some(next) => write!(f, "{CHANGE}{next}"),
            None => Ok(()),
        }
    }
}

impl fmt::Display for NodeList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of", self.needed)?;
        let unmet = iter::repeat_n(UNMET, self.unmet);
        let ids = self.members.iter().map(String::as_str);
        ids.chain(unmet).try_for_each(|id| write!(f, " {id}"))
    }
}

/// The nodes that a client announces which has met or meets only some of them: `reachable` lacks the others, and
/// `met` has the ids that the client knows of them. Nodes that cannot be reached may have another id by now,
/// which others know. So the client takes over a list of theirs, of those that nodes remember, that is like its
/// own. Otherwise the others would have to wait until it ends, and nodes would see two changes of lists where
/// there is one.
///
/// An example: our nodes are `a`, `b` and `c`, and `a` cannot be reached. Others use `2 of b c d`, so that
/// `a` is `d` now.
pub(crate) fn taken_over<'a>(
    met: &NamedNodes,
    reachable: &NamedNodes,
    remembered: impl Iterator<Item = (&'a NamedNodes, bool)>,
) -> Option<NamedNodes> {
    let better = remembered.filter(|(list, is_in_use)| {
        *list != met
            && list.is_complete()
            && reachable.is_beginning_of(list)
            && (*is_in_use || !met.is_complete())
    });
    better
        .max_by_key(|(_, is_in_use)| *is_in_use)
        .map(|(list, _)| list.clone())
}

#[cfg(test)]
mod tests;
