//! Schedules of the waiters of one process, of releases, and of notifications. No timer helps a
//! waiter that misses its wake-up: without one it sleeps forever, and the test fails.

use shuttle::sync::Mutex as Locked;
use shuttle::{future, thread};

use super::*;
use crate::lease::Coordinator;
use crate::protocol::{
    RegisterOutcome, RetryPolicy, RetryableFailure, SleepWatch, WaitMode, WaitStep, WaitTerms,
};
use crate::types::{NotifyTarget, QueueReply, RegisterReply, Ticket};
use crate::verification::planted::Fault;
use crate::verification::shuttle_harness::{ALL_WAIT, Clock, explore, finds_planted, with_client};

/// A lock as its nodes have it, and what the queue node knows of this client.
struct Place {
    coordinator: Arc<Coordinator>,
    clock: Arc<Clock>,
    claim: Claim,
    on_node: Locked<OnNode>,
}

#[derive(Default)]
struct OnNode {
    is_free: bool,
    is_registered: bool,
}

/// How a wait ended.
#[derive(Debug, PartialEq, Eq)]
enum Waited {
    Acquired,
    Closed,
}

impl Place {
    /// A lock that is held.
    fn new(coordinator: Arc<Coordinator>, clock: Arc<Clock>) -> Arc<Self> {
        let claim = Claim::Exclusive {
            key: coordinator.nodes.settings.parse_resource("job").unwrap(),
        };
        Arc::new(Self {
            coordinator,
            clock,
            claim,
            on_node: Locked::default(),
        })
    }

    /// Waits as `acquire/mod.rs` does. Each pause stands for the time until a node replies.
    async fn lock(&self) -> Waited {
        let nodes = &self.coordinator.nodes;
        let terms = WaitTerms {
            mode: WaitMode::InQueue,
            retry: RetryPolicy::default(),
            began: nodes.now(),
            deadline: Moment::NEVER,
            node_timeout: nodes.settings.node_timeout(),
        };
        let mut waiter = Waiter::new(&self.coordinator.queues, &self.claim, terms);
        loop {
            match waiter.next_step(nodes.now()) {
                WaitStep::Closed => return Waited::Closed,
                WaitStep::Pause(_) | WaitStep::MakeWay(_) | WaitStep::GiveUp => {
                    unreachable!("the wait has no end")
                }
                WaitStep::HoldBack(_) => unreachable!("no round times out"),
                WaitStep::Sleep(..) => waiter.sleep(Moment::NEVER, SleepWatch::Nothing).await,
                WaitStep::Register(registration) => {
                    let turn = self.turn(registration.notifies);
                    future::yield_now().await;
                    self.handle_registered(&mut waiter, turn);
                }
                WaitStep::Attempt(attempt) => {
                    future::yield_now().await;
                    if std::mem::take(&mut self.on_node.lock().unwrap().is_free) {
                        waiter.handle_acquired();
                        return Waited::Acquired;
                    }
                    let failure = RetryableFailure::Contended {
                        taken: None,
                        is_split: false,
                    };
                    waiter
                        .handle_failed(attempt, failure, LockError::ReadOnlyClient)
                        .unwrap();
                }
            }
        }
    }

    fn turn(&self, notifies: NotifyTarget) -> QueueReply {
        let mut on_node = self.on_node.lock().unwrap();
        on_node.is_registered = true;
        match (on_node.is_free, notifies) {
            (true, NotifyTarget::Next) => QueueReply::OurTurn,
            (true, NotifyTarget::Nobody) => QueueReply::Free,
            (false, NotifyTarget::Next | NotifyTarget::Nobody) => QueueReply::HeldWithoutExpiry,
        }
    }

    fn handle_registered(&self, waiter: &mut Waiter<'_>, turn: QueueReply) {
        let registered = RegisterReply {
            reply: turn,
            ticket: Ticket::new("1"),
            slot: None,
            rank: None,
            holder: None,
            is_held_by_reader: false,
        };
        waiter.handle_register_outcome(RegisterOutcome::Registered(
            registered,
            Subscription::Active,
        ));
        if turn == QueueReply::Free {
            // The pause after a free lock that could not be acquired.
            self.clock.advance(RetryPolicy::default().poll_interval_min);
        }
    }

    /// Releases the lock, as the end of a lease does.
    fn release(&self) {
        let coordinator = &self.coordinator;
        let handed_over = coordinator
            .queues
            .update(|local| local.promise_hand_over(&self.claim));
        let is_notified = {
            let mut on_node = self.on_node.lock().unwrap();
            on_node.is_free = true;
            handed_over.is_empty() && on_node.is_registered
        };
        coordinator
            .queues
            .handle_released(&self.claim, handed_over, &NotifyTargets::NOBODY);
        if is_notified {
            coordinator
                .queues
                .handle_notified(NodeId(0), self.claim.first_resource().key());
        }
    }
}

/// Two waiters of a lock that is released, each of which releases it again, and one that is dropped
/// meanwhile.
fn release_beside_waiters() {
    with_client(|coordinator, clock| {
        let place = Place::new(coordinator, clock);
        let wait = || {
            let place = Arc::clone(&place);
            future::spawn(async move {
                assert_eq!(place.lock().await, Waited::Acquired);
                place.release();
            })
        };
        let (dropped, others) = (wait(), [wait(), wait()]);
        let released = Arc::clone(&place);
        let holder = thread::spawn(move || released.release());
        let abort = dropped.abort_handle();
        let caller = thread::spawn(move || abort.abort());
        for other in others {
            future::block_on(other).unwrap();
        }
        holder.join().unwrap();
        caller.join().unwrap();
        let _ = future::block_on(dropped);
        assert!(
            !place
                .coordinator
                .queues
                .update(|local| local.has_local_waiter(place.claim.first_resource())),
            "a waiter is left behind"
        );
    });
}

/// The bug: a waiter that had drawn its number first and joined last came before the head, whose
/// registration then overwrote the notified waiter's step.
#[test]
fn no_waiter_sleeps_while_the_lock_is_free() {
    explore(release_beside_waiters);
}

#[test]
fn planted_lost_wakeup_on_head_drop_is_detected() {
    finds_planted(Fault::LostWakeUp, ALL_WAIT, release_beside_waiters);
}

#[test]
fn planted_lost_notification_is_detected() {
    finds_planted(Fault::LostNotification, ALL_WAIT, release_beside_waiters);
}

/// The bug: a waiter that was woken by the shutdown mistook the queue of a later waiter for its
/// own, and kept sleeping. The later one ends here when the lock is released, and in the library
/// when its attempt is refused.
#[test]
fn no_waiter_hangs_after_a_shutdown_followed_by_a_release() {
    explore(|| {
        with_client(|coordinator, clock| {
            let place = Place::new(coordinator, clock);
            let waits = [(); 3].map(|()| {
                let place = Arc::clone(&place);
                future::spawn(async move {
                    if place.lock().await == Waited::Acquired {
                        place.release();
                    }
                })
            });
            place.coordinator.queues.update(LocalQueues::close);
            place.release();
            for wait in waits {
                future::block_on(wait).unwrap();
            }
        });
    });
}
