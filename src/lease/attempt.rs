//! One attempt to acquire a lock: sends the acquire request to all nodes, and rolls back if it
//! fails. `protocol/lease/state.rs` evaluates the replies.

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

/// The maximum number of immediate tries in one call of [`attempt`]: for other slots of a
/// semaphore, with a new leader term, or after reconnects. A try for a slot that was reported free
/// fails only if another client is faster.
const TRIES_MAX: u32 = 8;

/// A caller's request for a lock.
pub(crate) struct LockRequest<'a> {
    pub(crate) claim: &'a Claim,
    pub(crate) terms: LeaseTerms,
    pub(crate) keep: Keep,
    pub(crate) retry: Retry,
    /// The total time limit of `lock`; zero means a single attempt.
    pub(crate) max_wait: Duration,
    pub(crate) label: TokenLabel<'a>,
}

/// The label that identifies the owner in a lock's token.
#[derive(Clone, Copy)]
pub(crate) enum TokenLabel<'a> {
    /// The owner label of the client.
    Client,
    Value(&'a str),
    /// The value of a leader candidate. The label also includes the term and its start time.
    Leader(&'a str),
}

/// Makes one attempt. The returned lease is not registered with the renewer yet.
///
/// # Cancel safety
///
/// When the future is dropped, every node that may hold the key gets a release.
pub(super) async fn attempt(
    coordinator: &Arc<Coordinator>,
    request: &LockRequest<'_>,
    mut attempt: Attempt,
) -> Result<Arc<HeldLease>, LockError> {
    let nodes = &coordinator.nodes;
    let LeaseTerms { ttl, min_validity } = request.terms;
    // A reply after this limit is useless: less than `min_validity` of the lease would remain.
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

/// Acquires the claim, and retries at once if the nodes' replies show that a retry can succeed. For
/// a semaphore any slot will do, starting with the slot that was reported free.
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
        // Without a known free slot, pick one at random, so that clients do not all collide on one.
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

/// Makes a single try with a new token: requests all keys of `claim` from every node, and obtains
/// the fencing token.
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
    // A queue head keeps waiting, so its rollback notifies only selected waiters. For any other
    // caller, `Drop` rolls back and notifies the next waiters of all keys.
    if let Err(failure) = &won
        && attempt.rollback == Notifies::Nobody
    {
        lease.roll_back(to_notify(claim, failure));
    }
    won.map(|()| lease)
}

/// Creates the unique token of an attempt.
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

/// Runs the acquire round, and then the steps that remain after a quorum has granted.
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

/// Sends the acquire request to every node, and waits for the decision. Returns the votes if a
/// quorum has granted.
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

/// Feeds replies to the lease state until they decide the attempt or time runs out. If the caller
/// wants to know the holder, continues after a failure for as long as the denials disagree about
/// who that is.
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

/// Queues the acquire command for every connected node. Nodes in quarantine get it too, so that
/// they relearn who holds the lock. Sends nothing if too few nodes can vote to form a quorum.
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
    // Send nothing: thousands of callers may be waiting for a quarantine to end, and their commands
    // would fill up memory.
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

/// Reads the scores of the nodes in `holders`, and raises them to a fencing token above all of
/// them. If another attempt was faster and time remains, this also returns `Ok`, and the caller's
/// loop tries again.
///
/// # Cancel safety
///
/// Cancel safe: scores only grow, and a score that is higher than necessary does no harm.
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

/// Returns the timeout for a fencing round: the attempt's remaining time budget, and at most
/// `node_timeout`.
fn spare(lease: &HeldLease) -> Duration {
    let nodes = &lease.coordinator.nodes;
    let spare = lease.lock().hold.spare(nodes.now());
    spare.min(nodes.settings.node_timeout())
}
