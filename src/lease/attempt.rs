//! One attempt at a lock: asks all nodes for its keys, and removes all keys when the attempt fails.
//! `protocol/hold.rs` decides what follows from the answers.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tracing::{Instrument as _, debug};

use super::Coordinator;
use super::denials::{Again, AttemptFailure, any_slot, failure, owners_disagree, to_notify};
use super::shared::{HeldLease, handle_acquired};
use crate::clock::Sleeper;
use crate::config::{Keep, LeaseTerms};
use crate::error::{LockError, NodeVote};
use crate::group::{Acquiring, Fanout, Nodes, vote_of};
use crate::node::{Acquired, Denial, acquire as acquire_keys, raise_fence};
use crate::protocol::{Attempt, Decision, Fence, Next, NodeSet, Retry, Round, RoundFailure};
use crate::types::{Claim, FencingToken, Moment, Notifies, Timer as _, Token, leader_label};

/// How many rounds one attempt makes in a row: at slots of a semaphore, or after reconnects. A round at a
/// slot that was said to be free fails only if another client is faster.
const TRIES_MAX: u32 = 8;

/// A caller's request for a lock.
pub(crate) struct LockRequest<'a> {
    pub(crate) claim: &'a Claim,
    pub(crate) terms: LeaseTerms,
    pub(crate) keep: Keep,
    pub(crate) retry: Retry,
    /// Longest time that `lock` takes in all; zero means a single attempt.
    pub(crate) max_wait: Duration,
    pub(crate) label: TokenLabel<'a>,
}

/// What the token says of its owner.
#[derive(Clone, Copy)]
pub(crate) enum TokenLabel<'a> {
    /// The owner label of the client.
    Client,
    Value(&'a str),
    /// The value of a candidate for leader, the term, and since when.
    Leader(&'a str),
}

/// Makes an attempt. The lease that it wins is not kept yet.
///
/// # Cancel safety
///
/// When the future is dropped, every node that may hold the key is asked to remove it.
pub(super) async fn attempt(
    coordinator: &Arc<Coordinator>,
    request: &LockRequest<'_>,
    mut attempt: Attempt,
) -> Result<Arc<HeldLease>, LockError> {
    let nodes = &coordinator.nodes;
    let LeaseTerms { ttl, min_validity } = request.terms;
    // An answer after this limit is useless: less than `min_validity` of the lease would be left.
    attempt.limit = attempt
        .limit
        .min(ttl.as_duration().saturating_sub(min_validity));
    let span = tracing::debug_span!(
        "attempt",
        resource = request.claim.name(),
        attempt = attempt.number
    );
    let started = nodes.now();
    let won = pin!(try_slots(coordinator, request, attempt, started))
        .instrument(span.clone())
        .await;
    let _entered = span.enter();
    match &won {
        Ok(_) => debug!(elapsed = ?started.until(nodes.now()), "acquired"),
        Err(error) => {
            debug!(elapsed = ?started.until(nodes.now()), %error, "attempt failed");
        }
    }
    won
}

/// Acquires what is claimed; of a semaphore, any slot, and first the one that is said to be free. Tries again
/// at once where the nodes' answers say that this helps.
async fn try_slots(
    coordinator: &Arc<Coordinator>,
    request: &LockRequest<'_>,
    mut attempt: Attempt,
    started: Moment,
) -> Result<Arc<HeldLease>, LockError> {
    let nodes = &coordinator.nodes;
    let give_up = started + attempt.limit;
    let mut slot = request.claim.as_slot().map(|slot| {
        let slots = slot.of.slots().len();
        let free = attempt.slot.filter(|free| *free < slots);
        // Clients that all try the same slot are in each other's way.
        Claim::slot(&slot.of, free.unwrap_or_else(|| any_slot(nodes, slots)))
    });
    let mut tries = 1;
    loop {
        let claim = slot.as_ref().unwrap_or(request.claim);
        let acquired = acquire(coordinator, request, claim, attempt);
        let AttemptFailure { error, again } = match nodes.counts.attempt(acquired).await {
            Ok(lease) => return Ok(lease),
            Err(failure) => failure,
        };
        attempt.limit = nodes.now().until(give_up);
        if tries == TRIES_MAX || attempt.limit.is_zero() {
            return Err(error);
        }
        match again {
            Again::No => return Err(error),
            Again::WithSlot(number) => {
                slot = claim.as_slot().map(|slot| Claim::slot(&slot.of, number));
            }
            Again::WithNewTerm => {}
            Again::AfterReconnect => {
                let reconnected = tokio::time::timeout(attempt.limit, nodes.reconnected(tries));
                if Box::pin(reconnected).await != Ok(true) {
                    return Err(error);
                }
                attempt.limit = nodes.now().until(give_up);
            }
        }
        tries += 1;
    }
}

/// Asks every node once for all keys of `claim`, and gets the fencing token.
async fn acquire(
    coordinator: &Arc<Coordinator>,
    request: &LockRequest<'_>,
    claim: &Claim,
    mut attempt: Attempt,
) -> Result<Arc<HeldLease>, AttemptFailure> {
    let Coordinator { nodes, tokens, .. } = &**coordinator;
    coordinator.check_open()?;
    if let TokenLabel::Leader(_) = request.label {
        let give_up = nodes.now() + attempt.limit;
        tokens.learn(claim, attempt.limit).await?;
        attempt.limit = nodes.now().until(give_up);
    }
    let fence = match (tokens.propose(claim).await?, request.label) {
        (None, _) => Fence::Off,
        (Some(term), TokenLabel::Leader(_)) => Fence::Term(term),
        (Some(token), TokenLabel::Client | TokenLabel::Value(_)) => Fence::Token(token),
    };
    let token = new_token(nodes, request.label, fence);
    let lease = HeldLease::new(coordinator, claim, token, request.terms, fence);
    let won = win(&lease, request, attempt).await;
    // The caller goes on waiting. Otherwise `Drop` rolls back, and notifies the next waiters of all keys.
    if let Err(failure) = &won
        && attempt.rollback == Notifies::Nobody
    {
        lease.roll_back(to_notify(claim, failure));
    }
    won.map(|()| lease)
}

/// A token that no other attempt has.
fn new_token(nodes: &Nodes, label: TokenLabel<'_>, fence: Fence) -> Token {
    let owner = &nodes.settings.owner;
    let wall_micros = nodes.ambient.wall_micros();
    let random = nodes.ambient.random();
    match (label, fence) {
        (TokenLabel::Value(value), _) => Token::valued(value, wall_micros, random),
        (TokenLabel::Leader(value), Fence::Term(term)) => {
            let label = leader_label(term, wall_micros / 1000, value);
            Token::dated(&label, wall_micros, random)
        }
        (TokenLabel::Leader(_), Fence::Off | Fence::Token(_)) | (TokenLabel::Client, _) => {
            Token::dated(owner, wall_micros, random)
        }
    }
}

/// Asks the nodes for a lock, and does what is left to do after a quorum has granted it.
async fn win(
    lease: &HeldLease,
    request: &LockRequest<'_>,
    attempt: Attempt,
) -> Result<(), AttemptFailure> {
    let votes = ask_nodes(lease, request, attempt).await?;
    let nodes = &lease.coordinator.nodes;
    let claim = lease.claim();
    loop {
        let next = lease.lock().hold.next(nodes.now());
        match next {
            Next::Held => return Ok(()),
            Next::Wait(until) => {
                let mut alarm = Sleeper::new(Arc::clone(&nodes.ambient));
                poll_fn(|cx| alarm.poll_reached(until, cx)).await;
            }
            Next::Raise(holders) => raise_tokens(lease, holders).await?,
            Next::AskAgain => {
                let contended = RoundFailure::Contended;
                return Err(AttemptFailure {
                    error: nodes.failed(claim, contended, votes, Vec::new()),
                    again: Again::WithNewTerm,
                });
            }
            Next::TooLate { left } => {
                let error = LockError::TooLate {
                    resource: claim.name().to_owned(),
                    left,
                    min_validity: request.terms.min_validity,
                    votes: nodes.votes(votes),
                };
                return Err(error.into());
            }
        }
    }
}

/// Asks every node to set the keys, and waits for a decision. Returns the votes of a quorum that did.
async fn ask_nodes(
    lease: &HeldLease,
    request: &LockRequest<'_>,
    attempt: Attempt,
) -> Result<Vec<NodeVote>, AttemptFailure> {
    let coordinator = &lease.coordinator;
    let mut fanout = send(lease, request.terms, attempt);
    let mut denials = Vec::new();
    let round = await_votes(lease, &mut fanout, attempt, &mut denials).await;
    let Fanout { votes, answers, .. } = fanout;
    if !answers.is_empty() {
        lease.lock().late_answers = answers;
    }
    coordinator.nodes.counts.observe_votes(&votes);
    match round.outcome() {
        Ok(()) => Ok(votes),
        Err(why) => Err(failure(coordinator, lease.claim(), &denials, why, votes)),
    }
}

/// Hands the answers to the `Hold` until they decide the attempt, or time is up. After a refusal, goes on while it is unclear
/// who holds the lock.
async fn await_votes(
    lease: &HeldLease,
    fanout: &mut Fanout<Acquiring>,
    attempt: Attempt,
    denials: &mut Vec<Denial>,
) -> Round {
    let Coordinator { nodes, queues, .. } = &*lease.coordinator;
    let mut round = lease.lock().hold.round();
    let mut limit = attempt.limit;
    if attempt.is_hasty() {
        limit = limit.min(queues.late_after());
    }
    let mut timer = pin!(tokio::time::sleep(limit));
    loop {
        let is_open = match round.decision() {
            Decision::Won => false,
            Decision::Pending => true,
            Decision::Failed => attempt.names_holder && owners_disagree(denials),
        };
        if let Some((node, reply)) = fanout.next(is_open.then_some(timer.as_mut())).await {
            let now = nodes.now();
            let hold = &mut lease.lock().hold;
            let name = nodes.node(node).name();
            tracing::trace!(node = %name, vote = ?vote_of(&reply), elapsed = ?hold.sent_at().until(now), "vote");
            handle_acquired(hold, node, &reply, now);
            round = hold.round();
            if let Ok(Acquired::Denied(denial)) = reply {
                denials.push(denial);
            }
        } else if !round.is_pending() {
            return round;
        } else if limit == attempt.limit || round.is_answered() {
            fanout.handle_timeout(limit);
            return round;
        } else {
            timer.set(tokio::time::sleep(attempt.limit - limit));
            limit = attempt.limit;
        }
    }
}

/// Queues the command that sets the keys for every connected node. Those in quarantine get it too: they learn again who
/// holds the lock. Nobody gets it if too few votes are left for a quorum.
fn send(lease: &HeldLease, terms: LeaseTerms, attempt: Attempt) -> Fanout<Acquiring> {
    let nodes = &lease.coordinator.nodes;
    let links = nodes.links();
    let mut fanout = Fanout::new(nodes.settings.quorum);
    let mut state = lease.lock();
    let sent_at = state.hold.sent_at();
    let latest_start = nodes.latest_start(&links, terms, sent_at);
    for (node, link) in nodes.ids().zip(&links) {
        let failure = match link {
            Ok(_) => nodes.refusal(node, &links, sent_at, latest_start),
            Err(failure) => Some(failure.clone()),
        };
        if let Some(failure) = failure {
            state.hold.handle_no_vote(node);
            fanout.votes[node.0] = NodeVote::Unknown(failure);
        }
    }
    // Thousands may wait for a quarantine to end, and their commands would fill the memory.
    if state.hold.round().decision() == Decision::Failed {
        return fanout;
    }
    let claim = lease.claim();
    let naming = attempt.names_holder.then(|| claim.naming_the_holder());
    let command = acquire_keys(
        naming.as_ref().unwrap_or(claim),
        attempt.precedence,
        lease.token(),
        terms.ttl,
        state.hold.fence().map(FencingToken::new),
        nodes.roster.clocks.are_guarded(),
    );
    for (node, link) in nodes.ids().zip(links) {
        let Ok(link) = link else { continue };
        state.hold.handle_queued(node, link.epoch);
        let acquiring = Acquiring {
            answer: link.wire.send(command.clone()),
            filter: Arc::clone(&nodes.filter),
            node,
            latest_start,
        };
        fanout.answers.push((node, acquiring));
    }
    fanout
}

/// Reads the fencing tokens of these nodes, and has them raise theirs to one above all of them. If others were
/// faster, there is another try.
///
/// # Cancel safety
///
/// Cancel safe: tokens only grow, and one that is higher than needed does no harm.
async fn raise_tokens(lease: &HeldLease, holders: NodeSet) -> Result<(), LockError> {
    let Coordinator { nodes, tokens, .. } = &*lease.coordinator;
    let claim = lease.claim();
    let known = tokens.read(claim, holders, spare(lease)).await?;
    let wall_micros = nodes.ambient.wall_micros();
    let token = tokens.above(claim, &known, |known| {
        lease.lock().hold.handle_tokens(known, wall_micros)
    })?;
    let mut fanout = nodes.ask(holders, &raise_fence(claim, FencingToken::new(token)));
    let Err(why) = fanout.decide(spare(lease), |_, _| {}).await else {
        lease.lock().hold.handle_raised();
        return Ok(());
    };
    let random = nodes.random();
    let now = nodes.now();
    if lease.lock().hold.handle_not_raised(why, random, now) {
        return Ok(());
    }
    Err(nodes.failed(claim, why, fanout.votes, Vec::new()))
}

/// How long nodes have to answer before the lock is held.
fn spare(lease: &HeldLease) -> Duration {
    let nodes = &lease.coordinator.nodes;
    let spare = lease.lock().hold.spare(nodes.now());
    spare.min(nodes.settings.node_timeout())
}
