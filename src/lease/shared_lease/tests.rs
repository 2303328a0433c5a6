use super::*;
use crate::config::RedlockBuilder;
use crate::group::NetworkWithoutWatchdog;
use crate::protocol::AttemptStep;
use crate::types::{Env, Epoch};
use tokio::runtime::{Builder, Runtime};

/// A client of one node in a runtime that does not run.
pub(in crate::lease) fn unconnected(env: impl Env + 'static) -> (Runtime, Arc<Coordinator>) {
    let home = Builder::new_current_thread().enable_all().build().unwrap();
    let settings = RedlockBuilder::new().nodes(["redis://127.0.0.1:1"]);
    let _entered = home.enter();
    let coordinator = Coordinator::start(
        settings.settings_or_first_error().unwrap(),
        Arc::new(env),
        &NetworkWithoutWatchdog,
    );
    (home, coordinator)
}

/// A lock that the only node has granted.
pub(in crate::lease) fn won(coordinator: &Arc<Coordinator>, name: &str) -> Arc<SharedLease> {
    let nodes = &coordinator.nodes;
    let claim = Claim::Exclusive {
        key: nodes.settings.parse_resource(name).unwrap(),
    };
    let ttl = nodes.settings.ttl.as_duration();
    let terms = nodes.settings.lease_terms(ttl, None).unwrap();
    let token = Token::new("me", nodes.env.random());
    let labels = LeaseLabels::default();
    let lease = SharedLease::new(
        coordinator,
        &claim,
        token,
        terms,
        FenceProposal::Off,
        labels,
        Cutoff::DrainBegins,
    );
    let mut inner = lease.lock_inner();
    let state = &mut inner.state;
    state.handle_queued(NodeId(0), Epoch::FIRST);
    state.handle_acquire_reply(NodeId(0), Vote::Granted, RaiseOutcome::NoToken, nodes.now());
    assert_eq!(state.next_step(nodes.now()), AttemptStep::Held);
    drop(inner);
    lease
}
