//! One lock, from the first question to the last release: when it is won, which fencing token it gets, until
//! when it is valid, when it is renewed, set again, lost or over, and which nodes get a release.
//!
//! Answers, time and the holder's wishes go in; what to do next comes out. `lease/` asks the nodes, sleeps, and
//! sends. `VoteFilter` has decided before whose answers count, and names the nodes in quarantine.
//!
//! ```text
//! Asking ──► Raising ──► Raised ──► Held ──► Lost ──► Over
//!   └─────────────────────────────────┘ └── released ──┘
//! ```
//!
//! An attempt that is not won is over when its keys are released. An answer counts whenever it comes, but never for a lock
//! whose deadline has passed: see [`Hold::end_if_lost`].

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use crate::protocol::{
    Drift, Gains, NodeSet, ORDINARY_TTL, Quorum, Raise, Renewal, Round, RoundFailure, ScoreTooHigh,
    Vote, next_token,
};
use crate::types::{Epoch, Moment, NodeId, Ttl, micros};

/// A lock, or an attempt at one.
#[derive(Clone, Debug)]
#[cfg_attr(test, derive(PartialEq, Eq, Hash))]
pub(crate) struct Hold {
    quorum: Quorum,
    drift: Drift,
    /// By how much the nodes' clocks have gained on ours, which ends their keys earlier.
    gains: Arc<Gains>,
    terms: LeaseTerms,
    /// The longest TTL that any of our commands asked for.
    longest: Ttl,
    stage: Stage,
    /// From before the first command was queued.
    sent_at: Moment,
    nodes: Box<[OnNode]>,
    fence: Fence,
    /// The nodes that have raised their highest token to ours when they granted.
    raised: NodeSet,
    /// Added to our next token, after others were faster in an earlier try.
    margin: u64,
    /// `None` if the lock is not renewed.
    renewal: Option<Renewal>,
    /// When the lock was won.
    held_since: Moment,
    /// When `max_hold` ends the lock.
    hold_until: Moment,
}

/// What a lock is asked for: its TTL, and the validity that must be left when the lock is won.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct LeaseTerms {
    pub(crate) ttl: Ttl,
    pub(crate) min_validity: Duration,
}

/// The fencing token that goes out with the question.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Fence {
    Off,
    Token(u64),
    /// The term of a leader. It stands in the value of the key as well, so that no other token can replace it.
    Term(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Stage {
    /// The nodes are asked to set our keys, and to take our fencing token.
    Asking,
    /// Too few nodes took the token, because they had seen a higher one. Since `began`, they are asked for
    /// theirs, and to raise it to one that is above all of them by our margin.
    Raising { began: Moment },
    /// A quorum has raised its tokens to that one.
    Raised,
    /// Won. Whether the lock is still ours, [`Hold::deadline`] says.
    Held,
    /// Lost, and [`Hold::poll_end`] has yet to say so.
    Lost(End),
    /// Released, lost or not won.
    Over,
}

/// What is left to do before a lock is held that a quorum has granted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Next {
    /// Wait until then, because too few grants count yet: a lease of another client may have outlasted its keys.
    Wait(Moment),
    /// Read the highest fencing tokens of these nodes, and have them raise them.
    Raise(NodeSet),
    /// The term is not new. Ask again with a higher one.
    AskAgain,
    /// No more than `min_validity` is left of the lease.
    TooLate { left: Duration },
    /// The lock is ours.
    Held,
}

/// How a lock that was won has ended. In all cases but the first it is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum End {
    /// Its holder has ended it in time.
    Released,
    MaxHold,
    /// Too few nodes have renewed it in time.
    Expired,
    /// Too many nodes lack our keys.
    Denied,
    /// The client is shut down.
    ShutDown,
    /// The runtime has ended in which it was to be renewed.
    RuntimeEnded,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct OnNode {
    /// `None` if there is nothing of ours to remove: no command that sets the key was ever queued, or the
    /// node denied.
    set: Option<SetStatus>,
    holding: Holding,
}

/// The fate of the command that may have set our key on a node, as far as it is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum SetStatus {
    /// The node has answered the command, so a release that is sent now comes after it.
    Answered,
    /// The command was queued on this connection and not answered. A release on the same connection certainly
    /// comes after it. On another connection the release is repeated, as for `Stray`.
    Unanswered(Epoch),
    /// The command may still be pending in an abandoned connection, and may run at any time, whatever the
    /// node has answered since. The release is repeated for as long as the key could live.
    Stray,
}

/// A node's last known answer about our keys, as far as it counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Holding {
    /// The node's vote on the attempt is awaited.
    Open,
    Unknown,
    Granted(Grant),
    /// The node has forgotten our keys, and is in quarantine for longer than this grant lasts.
    Forgotten(Grant),
    /// The node does not hold our keys, by its answer to a command that was queued after this time.
    Denied(Moment),
}

/// By its answer to a command that was queued after `sent_at`, a node holds our keys until this time, if its clock
/// gains nothing. Nobody else's lease counts on it after `from`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Grant {
    sent_at: Moment,
    from: Moment,
    until: Moment,
}

impl Hold {
    /// Nodes are about to be asked for a lock; `now` is before the first command is queued.
    pub(crate) fn new(
        quorum: Quorum,
        drift: Drift,
        gains: Arc<Gains>,
        terms: LeaseTerms,
        fence: Fence,
        now: Moment,
    ) -> Self {
        let not_asked = OnNode {
            set: None,
            holding: Holding::Open,
        };
        Self {
            quorum,
            drift,
            gains,
            terms,
            longest: terms.ttl,
            stage: Stage::Asking,
            sent_at: now,
            nodes: vec![not_asked; quorum.nodes()].into(),
            fence,
            raised: NodeSet::EMPTY,
            margin: 0,
            renewal: None,
            held_since: now,
            hold_until: Moment::NEVER,
        }
    }

    // Winning the lock

    /// `node` has no vote on the attempt: it cannot be asked, or is in quarantine. A node in quarantine is asked all the
    /// same, so that it learns again who holds the lock. A later renewal by the node counts, because by then a quorum of
    /// others has granted.
    pub(crate) fn handle_no_vote(&mut self, node: NodeId) {
        self.nodes[node.0].holding = Holding::Unknown;
    }

    /// A command that sets our keys was queued for `node` on the connection of this epoch.
    pub(crate) fn handle_queued(&mut self, node: NodeId, epoch: Epoch) {
        let set = &mut self.nodes[node.0].set;
        *set = Some(match *set {
            Some(SetStatus::Unanswered(earlier)) if earlier != epoch => SetStatus::Stray,
            Some(SetStatus::Stray) => SetStatus::Stray,
            Some(SetStatus::Answered | SetStatus::Unanswered(_)) | None => {
                SetStatus::Unanswered(epoch)
            }
        });
    }

    /// The question that was queued for `node` was withdrawn before it was sent.
    pub(crate) fn handle_withdrawn(&mut self, node: NodeId) {
        let set = &mut self.nodes[node.0].set;
        set.take_if(|set| matches!(set, SetStatus::Unanswered(_)));
    }

    /// Handles the answer of `node` to the question, whenever it comes. A grant counts when no lease is left
    /// that may have outlasted its keys.
    pub(crate) fn handle_acquired(&mut self, node: NodeId, vote: Vote, raise: Raise, now: Moment) {
        match vote {
            Vote::Granted => self.nodes[node.0].set = Some(SetStatus::Answered),
            Vote::Denied => self.nodes[node.0].set = None,
            Vote::Unknown => {}
        }
        // A node that may have forgotten locks may also have forgotten fencing tokens.
        if self.nodes[node.0].holding != Holding::Open {
            return;
        }
        match vote {
            Vote::Granted => self.count_acquired(node, raise, now),
            Vote::Denied => self.nodes[node.0].holding = Holding::Denied(self.sent_at),
            Vote::Unknown => self.handle_no_vote(node),
        }
    }

    fn count_acquired(&mut self, node: NodeId, raise: Raise, now: Moment) {
        self.end_if_lost(now);
        let delay = self.gains.delay(node, now);
        let from = delay.map_or(self.sent_at, |delay| delay.counts_from);
        self.count_grant(node, self.sent_at, from, self.terms.ttl);
        if self.stage == Stage::Asking && raise == Raise::Raised {
            self.raised.insert(node);
        }
    }

    /// The votes on the attempt so far.
    pub(crate) fn round(&self) -> Round {
        let mut round = Round::new(self.quorum);
        for (i, node) in self.nodes.iter().enumerate() {
            let vote = match node.holding {
                Holding::Open => continue,
                Holding::Granted(_) => Vote::Granted,
                Holding::Denied(_) | Holding::Forgotten(_) => Vote::Denied,
                Holding::Unknown => Vote::Unknown,
            };
            round.handle_vote(NodeId(i), vote);
        }
        round
    }

    /// What is left to do after a quorum has granted. The lock is held once there is nothing.
    pub(crate) fn next(&mut self, now: Moment) -> Next {
        if let Some(begins) = self.begins_after(now) {
            return Next::Wait(begins);
        }
        match self.fence {
            Fence::Token(_) if !self.is_fenced() => {
                self.stage = Stage::Raising { began: now };
                return Next::Raise(self.round().granted);
            }
            Fence::Term(_) if !self.is_fenced() => return Next::AskAgain,
            Fence::Off | Fence::Token(_) | Fence::Term(_) => {}
        }
        // Checked last, so that enough of the lease is left however long the steps before took.
        if self.spare(now).is_zero() {
            return Next::TooLate {
                left: self.left(now),
            };
        }
        self.stage = Stage::Held;
        Next::Held
    }

    /// Whether a quorum of the nodes that granted has raised its highest token to ours. A node that had seen the
    /// same token or a higher one does not count, because another attempt may have got it.
    fn is_fenced(&self) -> bool {
        self.stage == Stage::Raised || self.quorum.is_met_by(self.raised)
    }

    /// Handles the highest tokens of a quorum of the nodes that granted. Returns the token to which they are to
    /// raise theirs: above all of them, and not below our clock.
    pub(crate) fn handle_tokens(
        &mut self,
        tokens: &[f64],
        wall_micros: u64,
    ) -> Result<u64, ScoreTooHigh> {
        let token = next_token(tokens, wall_micros, self.margin)?;
        self.fence = Fence::Token(token);
        Ok(token)
    }

    /// A quorum has raised its highest tokens to that one.
    pub(crate) fn handle_raised(&mut self) {
        self.stage = Stage::Raised;
    }

    /// Too few nodes have raised their tokens. Returns whether another try may help: others were faster, and
    /// enough of the lease is left.
    pub(crate) fn handle_not_raised(
        &mut self,
        why: RoundFailure,
        random: u64,
        now: Moment,
    ) -> bool {
        // Others raise the same tokens at this moment. Whoever draws the largest margin wins, and all draw anew
        // in the next try. In proportion to the time that a try takes, the tokens stay near the clock.
        if let Stage::Raising { began } = self.stage {
            let took = began.until(now).max(Duration::from_millis(1));
            self.margin = random % micros(took).saturating_mul(4);
        }
        why == RoundFailure::Contended && !self.spare(now).is_zero()
    }

    /// How long the steps before the lock is held may still take.
    pub(crate) fn spare(&self, now: Moment) -> Duration {
        self.left(now).saturating_sub(self.terms.min_validity)
    }

    fn left(&self, now: Moment) -> Duration {
        self.deadline(now)
            .map_or(Duration::ZERO, |deadline| now.until(deadline))
    }

    // Keeping the lock

    /// The lock is kept from `now` on: with these renewals, and for `max_hold` at most.
    pub(crate) fn keep(
        &mut self,
        renewal: Option<Renewal>,
        max_hold: Option<Duration>,
        now: Moment,
    ) {
        self.renewal = renewal;
        self.held_since = now;
        self.hold_until = max_hold.map_or(Moment::NEVER, |max_hold| now + max_hold);
    }

    /// Until when the lock is exclusively ours; `None` after that time, or if too many nodes have lost our keys.
    pub(crate) fn deadline(&self, now: Moment) -> Option<Moment> {
        if let Stage::Lost(_) | Stage::Over = self.stage {
            return None;
        }
        let deadline = self.guaranteed(now)?.min(self.hold_until);
        (now < deadline).then_some(deadline)
    }

    /// When to look at the lock again: [`renew`](Self::renew) may ask nodes then, or the lock is over.
    pub(crate) fn next_look(&self, now: Moment) -> Moment {
        let renewal = self
            .renewal
            .as_ref()
            .map_or(Moment::NEVER, Renewal::next_look);
        self.deadline(now).unwrap_or(now).min(renewal)
    }

    /// Whether the lock should have been renewed long ago.
    pub(crate) fn is_late(&self, now: Moment) -> bool {
        let is_late = self
            .renewal
            .as_ref()
            .is_some_and(|renewal| renewal.is_late(now));
        is_late && self.deadline(now).is_some()
    }

    /// Of what a command asks for, as much as `max_hold` allows: the keys end with the lock also where its process hangs.
    pub(crate) fn allowed(&self, ttl: Ttl, now: Moment) -> Ttl {
        ttl.min(self.drift.ttl_for(now.until(self.hold_until)))
    }

    /// Returns those of the `live` nodes that are asked to renew the lock now.
    pub(crate) fn renew(&mut self, live: NodeSet, now: Moment) -> NodeSet {
        match &mut self.renewal {
            Some(renewal) => renewal.ask(live, now),
            None => NodeSet::EMPTY,
        }
    }

    /// See [`Renewal::ask_again`].
    pub(crate) fn renew_again(&mut self, live: NodeSet, now: Moment) -> NodeSet {
        match &mut self.renewal {
            Some(renewal) => renewal.ask_again(live, now),
            None => NodeSet::EMPTY,
        }
    }

    /// Handles the answer of `node`, known at `now`, to a renewal that was queued after `sent_at`. Returns the
    /// nodes on which our keys are set again, because they lack them and a quorum has renewed.
    pub(crate) fn handle_renewed(
        &mut self,
        node: NodeId,
        sent_at: Moment,
        vote: Vote,
        now: Moment,
    ) -> NodeSet {
        self.handle_extended(node, sent_at, self.terms.ttl, vote, now);
        match &mut self.renewal {
            Some(renewal) => renewal.handle_answer(node, sent_at, vote, self.quorum),
            None => NodeSet::EMPTY,
        }
    }

    /// Our keys are about to be set again on a node. Returns whether they may be: never once the lock is over.
    pub(crate) fn restore(&mut self, node: NodeId, epoch: Epoch, now: Moment) -> bool {
        let is_ours = self.deadline(now).is_some();
        if is_ours {
            self.handle_queued(node, epoch);
        }
        is_ours
    }

    /// Handles the answer of `node`, known at `now`, to a command that sets our keys again and was queued after
    /// `sent_at`. A grant counts as a renewal.
    pub(crate) fn handle_restored(
        &mut self,
        node: NodeId,
        sent_at: Moment,
        vote: Vote,
        now: Moment,
    ) {
        match vote {
            Vote::Granted => self.handle_extended(node, sent_at, self.terms.ttl, vote, now),
            // Of several keys, the node may have kept those that nobody else has taken.
            Vote::Denied => {}
            Vote::Unknown => return,
        }
        let set = &mut self.nodes[node.0].set;
        if *set != Some(SetStatus::Stray) {
            *set = Some(SetStatus::Answered);
        }
    }

    /// All nodes are about to be asked to keep our keys for `ttl` from now on. Returns the deadline; `None` if
    /// the lock is over.
    pub(crate) fn extend(&mut self, ttl: Ttl, now: Moment) -> Option<Moment> {
        self.longest = self.longest.max(ttl);
        self.deadline(now)
    }

    /// `node` is in quarantine, because it has forgotten what was set before `forgot`. Called before its denial counts.
    /// Nobody gets a lock by its vote as long as a grant from before may last, so the old deadline stands. No quarantine
    /// covers more than [`ORDINARY_TTL`].
    pub(crate) fn handle_forgotten(&mut self, node: NodeId, forgot: Moment) {
        let holding = &mut self.nodes[node.0].holding;
        if let Holding::Granted(grant) = *holding
            && grant.sent_at < forgot
        {
            let longest = self.drift.validity(Ttl::from_duration(ORDINARY_TTL));
            *holding = Holding::Forgotten(Grant {
                until: grant.until.min(grant.sent_at + longest),
                ..grant
            });
        }
    }

    /// Handles the answer of `node`, known at `now`, to an extension or a renewal that was queued after `sent_at`. A
    /// denial says that the node does not have our keys any more. An unknown answer changes nothing: the old deadline stands.
    pub(crate) fn handle_extended(
        &mut self,
        node: NodeId,
        sent_at: Moment,
        ttl: Ttl,
        vote: Vote,
        now: Moment,
    ) {
        self.end_if_lost(now);
        match vote {
            Vote::Granted => self.count_grant(node, sent_at, sent_at, ttl),
            Vote::Denied => {
                let holding = &mut self.nodes[node.0].holding;
                if !matches!(holding, Holding::Forgotten(_)) {
                    *holding = Holding::Denied(sent_at);
                }
            }
            Vote::Unknown => {}
        }
    }

    // The end of the lock

    /// A lock without a deadline is over for good: another client may have held it since. Called before an answer
    /// counts that could give it one again.
    fn end_if_lost(&mut self, now: Moment) {
        if self.stage == Stage::Held && self.deadline(now).is_none() {
            self.stage = Stage::Lost(self.why_lost(now));
        }
    }

    fn why_lost(&self, now: Moment) -> End {
        // The lease may have ended first, while this process stood still.
        if self.hold_until <= now && Some(self.hold_until) <= self.guaranteed(now) {
            End::MaxHold
        } else if self.quorum.is_met_by(self.round().granted) {
            End::Expired
        } else {
            End::Denied
        }
    }

    /// Returns why the lock is lost, if it is. Only one caller learns of an end, here or from [`end`](Self::end), and
    /// that caller sends the releases.
    pub(crate) fn poll_end(&mut self, now: Moment) -> Option<End> {
        self.end_if_lost(now);
        let Stage::Lost(end) = self.stage else {
            return None;
        };
        self.stage = Stage::Over;
        Some(end)
    }

    /// Ends a lock that was won: as wished, or by its loss if that came first. Returns how; `None` if it had ended
    /// before.
    pub(crate) fn end(&mut self, wish: End, now: Moment) -> Option<End> {
        let lost = self.poll_end(now);
        if self.stage != Stage::Held {
            return lost;
        }
        self.stage = Stage::Over;
        Some(wish)
    }

    /// Returns whether `node` gets a release, and only once. All get one that may have our keys: all but those that refused
    /// to set them or were never asked. A node whose answer was lost is among them, as the Redlock specification demands.
    /// No command that sets a key is queued from now on.
    pub(crate) fn release(&mut self, node: NodeId) -> Option<SetStatus> {
        self.stage = Stage::Over;
        self.nodes[node.0].set.take()
    }

    // What is known of the lock

    /// Whether the lock is still to be won.
    pub(crate) fn is_attempt(&self) -> bool {
        matches!(
            self.stage,
            Stage::Asking | Stage::Raising { .. } | Stage::Raised
        )
    }

    /// Whether the lock was won, and its end has not been noticed.
    pub(crate) fn is_held(&self) -> bool {
        self.stage == Stage::Held
    }

    /// Whether `node` has been sent its [release](Self::release).
    pub(crate) fn is_released(&self, node: NodeId) -> bool {
        self.stage == Stage::Over && self.nodes[node.0].set.is_none()
    }

    /// The fencing token; `None` without fencing.
    pub(crate) fn fence(&self) -> Option<u64> {
        match self.fence {
            Fence::Off => None,
            Fence::Token(token) | Fence::Term(token) => Some(token),
        }
    }

    /// When the nodes were asked.
    pub(crate) fn sent_at(&self) -> Moment {
        self.sent_at
    }

    /// The TTL that renewals ask for.
    pub(crate) fn ttl(&self) -> Ttl {
        self.terms.ttl
    }

    pub(crate) fn held_since(&self) -> Moment {
        self.held_since
    }

    /// For how long the lock may be held.
    pub(crate) fn max_hold(&self) -> Duration {
        self.held_since.until(self.hold_until)
    }

    pub(crate) fn is_renewed(&self) -> bool {
        self.renewal.is_some()
    }

    /// How long our keys live at most after a command that set them.
    pub(crate) fn longest_ttl(&self) -> Ttl {
        self.longest
    }

    /// When `node` was asked for a renewal that it has not answered.
    pub(crate) fn unanswered_since(&self, node: NodeId) -> Option<Moment> {
        self.renewal.as_ref()?.unanswered_since(node)
    }

    /// The last known answer about our keys on `node`.
    pub(crate) fn known_of(&self, node: NodeId, now: Moment) -> Vote {
        match self.nodes[node.0].holding {
            Holding::Granted(grant) if now < self.ends_at(node, grant) => Vote::Granted,
            Holding::Open | Holding::Unknown | Holding::Granted(_) => Vote::Unknown,
            Holding::Forgotten(_) | Holding::Denied(_) => Vote::Denied,
        }
    }

    // Each node's part

    /// `node` has our keys, which count after `from`. Never shortens the node's deadline, and never undoes a
    /// denial of a later command, because answers may be handled out of order.
    fn count_grant(&mut self, node: NodeId, sent_at: Moment, from: Moment, ttl: Ttl) {
        let known = self.grant(node);
        let grant = Grant {
            sent_at,
            // A grant that does not count yet may be renewed.
            from: known.map_or(from, |known| from.max(known.from)),
            // No command asks for more than is `allowed`.
            until: self.hold_until.min(sent_at + self.drift.validity(ttl)),
        };
        let is_news = match (self.nodes[node.0].holding, known) {
            (Holding::Denied(later), _) => later <= sent_at,
            (_, Some(known)) => self.ends_at(node, known) < self.ends_at(node, grant),
            (_, None) => true,
        };
        if is_news {
            self.nodes[node.0].holding = Holding::Granted(grant);
        }
    }

    /// The node's grant, as long as nobody else can have its vote.
    fn grant(&self, node: NodeId) -> Option<Grant> {
        match self.nodes[node.0].holding {
            Holding::Granted(grant) | Holding::Forgotten(grant) => Some(grant),
            Holding::Open | Holding::Unknown | Holding::Denied(_) => None,
        }
    }

    /// Until when a grant lasts for certain.
    fn ends_at(&self, node: NodeId, grant: Grant) -> Moment {
        grant.until.ago(self.gains.since(node, grant.sent_at))
    }

    /// When the lock begins to count, if that is later than `now`: the q-th earliest of the moments from which the
    /// nodes' grants count.
    fn begins_after(&self, now: Moment) -> Option<Moment> {
        let Reverse(from) = self
            .quorum
            .highest_of_enough(|node| Some(Reverse(self.grant(node)?.from)))?;
        Some(from).filter(|from| now < *from)
    }

    /// The q-th largest of the nodes' deadlines, because until then at least q nodes have our keys. With two
    /// lists, the earlier of their two. `None` if too few nodes have the keys, or count yet.
    fn guaranteed(&self, now: Moment) -> Option<Moment> {
        self.quorum.highest_of_enough(|node| {
            let grant = self.grant(node).filter(|grant| grant.from <= now)?;
            Some(self.ends_at(node, grant))
        })
    }
}

#[cfg(test)]
mod tests;
