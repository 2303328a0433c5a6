//! One question to all nodes at once, decided as early as possible.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures::future::FutureExt;
use tokio::time::{Sleep, sleep};

use crate::error::{NodeFailure, NodeVote};
use crate::node::{Acquired, DeleteReply, KeyReply, Score};
use crate::protocol::{NodeSet, Quorum, Round, RoundFailure, Vote};
use crate::types::{NodeId, Token};

/// An answer that is a vote in a round.
pub(crate) trait Ballot: Send + 'static {
    /// Any answer counts as granted where there is nothing to grant.
    fn vote(&self) -> Vote {
        Vote::Granted
    }
}

impl Ballot for KeyReply {
    fn vote(&self) -> Vote {
        match self {
            Self::Yes => Vote::Granted,
            Self::No => Vote::Denied,
        }
    }
}

impl Ballot for Acquired {
    fn vote(&self) -> Vote {
        match self {
            Self::Granted(_) => Vote::Granted,
            Self::Denied(_) => Vote::Denied,
        }
    }
}

/// Whether the key was there.
impl Ballot for DeleteReply {
    fn vote(&self) -> Vote {
        self.key.vote()
    }
}

/// The token of the key that was removed.
impl Ballot for Option<Token> {
    fn vote(&self) -> Vote {
        match self {
            Some(_) => Vote::Granted,
            None => Vote::Denied,
        }
    }
}

/// A score that was read.
impl Ballot for Score {}

/// A clock that was read.
impl Ballot for u64 {}

/// A node's answer, or why there is none.
pub(crate) type Reply<A> = Result<A, NodeFailure>;

pub(crate) fn vote_of<A: Ballot>(reply: &Reply<A>) -> Vote {
    reply.as_ref().map_or(Vote::Unknown, Ballot::vote)
}

/// Takes an answer that has arrived.
///
/// The list is polled as a whole, because it is short: `FuturesUnordered` would take an allocation for each
/// answer.
fn take_answer<F: Future + Unpin>(
    answers: &mut Vec<(NodeId, F)>,
    cx: &mut Context<'_>,
) -> Option<(NodeId, F::Output)> {
    for i in 0..answers.len() {
        if let Poll::Ready(reply) = answers[i].1.poll_unpin(cx) {
            return Some((answers.swap_remove(i).0, reply));
        }
    }
    None
}

/// The same without waiting: later answers wake nobody.
pub(crate) fn arrived_answer<F: Future + Unpin>(
    answers: &mut Vec<(NodeId, F)>,
) -> Option<(NodeId, F::Output)> {
    take_answer(answers, &mut Context::from_waker(Waker::noop()))
}

/// One question to several nodes. It counts nothing: the votes go to the `Hold` of a lock, or to a [`Round`].
pub(crate) struct Fanout<F> {
    quorum: Quorum,
    /// The nodes that the question concerns, whether they can be reached or not.
    pub(crate) asked: NodeSet,
    /// The answers that have not arrived. Dropping one withdraws a command that has not left the process, unless that is a
    /// release.
    pub(crate) answers: Vec<(NodeId, F)>,
    /// What people are told of each node. The first thing that is known of a node stands.
    pub(crate) votes: Vec<NodeVote>,
}

impl<A: Ballot, F: Future<Output = Reply<A>> + Unpin> Fanout<F> {
    pub(crate) fn new(quorum: Quorum) -> Self {
        Self {
            quorum,
            asked: quorum.all(),
            answers: Vec::with_capacity(quorum.nodes()),
            votes: vec![NodeVote::NotAwaited; quorum.nodes()],
        }
    }

    /// Awaits votes until they decide the question, for `limit` at most. Calls `record` with each answer.
    pub(crate) async fn decide(
        &mut self,
        limit: Duration,
        record: impl FnMut(NodeId, &Reply<A>),
    ) -> Result<(), RoundFailure> {
        self.count(limit, Round::is_pending, record).await.outcome()
    }

    /// As [`decide`](Self::decide), for the question whether the nodes have our keys. Goes on until a quorum has them, or
    /// the lock is [denied](Round::is_denied).
    pub(crate) async fn confirm(
        &mut self,
        limit: Duration,
        record: impl FnMut(NodeId, &Reply<A>),
    ) -> Round {
        self.count(limit, Round::is_in_doubt, record).await
    }

    /// Awaits votes while the question is open, and then counts those that have arrived.
    async fn count(
        &mut self,
        limit: Duration,
        is_open: impl Fn(&Round) -> bool,
        mut record: impl FnMut(NodeId, &Reply<A>),
    ) -> Round {
        let mut round = Round::new(self.quorum);
        round.asked = self.asked;
        round.open = self.answers.iter().map(|(node, _)| *node).collect();
        let mut timer = pin!(sleep(limit));
        loop {
            let timer = is_open(&round).then_some(timer.as_mut());
            let Some((node, reply)) = self.next(timer).await else {
                break;
            };
            record(node, &reply);
            round.handle_vote(node, vote_of(&reply));
        }
        if is_open(&round) {
            self.handle_timeout(limit);
        }
        round
    }

    /// Returns the next answer; `None` if none is awaited, or none has arrived before the timer goes off. Without a timer,
    /// does not wait.
    pub(crate) async fn next(
        &mut self,
        timer: Option<Pin<&mut Sleep>>,
    ) -> Option<(NodeId, Reply<A>)> {
        let answers = &mut self.answers;
        let (node, reply) = match timer.filter(|_| !answers.is_empty()) {
            None => arrived_answer(answers)?,
            Some(mut timer) => {
                poll_fn(|cx| match take_answer(answers, cx) {
                    None => timer.poll_unpin(cx).map(|()| None),
                    answer => Poll::Ready(answer),
                })
                .await?
            }
        };
        let vote = match &reply {
            Err(failure) => NodeVote::Unknown(failure.clone()),
            Ok(answer) if answer.vote() == Vote::Granted => NodeVote::Granted,
            Ok(_) => NodeVote::Denied,
        };
        if let unknown @ NodeVote::NotAwaited = &mut self.votes[node.0] {
            *unknown = vote;
        }
        Some((node, reply))
    }

    /// The time for answers is over.
    pub(crate) fn handle_timeout(&mut self, after: Duration) {
        for (node, _) in &self.answers {
            if let unknown @ NodeVote::NotAwaited = &mut self.votes[node.0] {
                *unknown = NodeVote::Unknown(NodeFailure::NoAnswer { after });
            }
        }
    }
}
