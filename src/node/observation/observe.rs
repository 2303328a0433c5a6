//! The IO of observations: reads a node's facts, record and clock, and writes the record, whenever
//! the eligibility state machine asks for that. The first observation is part of the handshake.

use std::sync::Arc;

use futures::stream::{Stream, unfold};
use redis::{RedisError, Value};

use super::compatibility;
use super::established_connection::Link;
use super::server_facts::{self, ConfigAccess, NodeFacts, UnusableNode};
use super::stored_record::{self, StoredRecord, WriteOutcome};
use crate::error::NodeFailure;
use crate::node::commands::ABSENT_KEY;
use crate::node::commands::dialect::Dialect;
use crate::node::commands::scripts::PERMISSIONS;
use crate::node::connection::{self, Pipeline, ReplyShape, Request, parse_wall_micros, read_time};
use crate::node::lock_multiplexer::Multiplexer;
use crate::node::transport::MasterSelection;
use crate::node::{NodeContext, classify_errors};
use crate::protocol::{
    Action, ClockReading, CloseReason, Event, NodeRecord, ProbePlan, ProcessId, ServerReport,
    SlotState,
};
use crate::types::{Epoch, internal_key};

/// The number of replies at the end of every observation: the record and the time.
const TRAILING_REPLIES: usize = 2;

/// The prefix with which the permission check marks a command that the server lacks.
const MISSING: char = '-';
/// The word with which the permission check reports that our user may run `GETRANGE`.
const GETRANGE_PERMITTED: &str = "+GETRANGE";

/// Performs the observations of one connection.
struct Observer<'a> {
    context: &'a NodeContext,
    mux: &'a Multiplexer,
    epoch: Epoch,
    /// The facts from the latest observation; `None` before the first.
    facts: Option<Arc<NodeFacts>>,
    /// The record as the latest observation has read it.
    stored: StoredRecord,
    /// Whether the connection has been prepared for a server without an identity.
    is_tested: bool,
}

/// An action that ends a series of observations.
enum Pause {
    Probe(ProbePlan),
    Wait,
}

/// A failed step of an observation, and the server's process if the step has shown it.
struct StepFailure {
    refusal: UnusableNode,
    process: Option<ProcessId>,
}

impl<T: Into<UnusableNode>> From<T> for StepFailure {
    fn from(refusal: T) -> Self {
        Self {
            refusal: refusal.into(),
            process: None,
        }
    }
}

/// Makes the first observation of a new connection. Returns the server's facts, and the plan for
/// the load-balancer probe.
///
/// # Errors
///
/// The reason why the node has no vote.
pub(in crate::node) async fn observe_first(
    context: &NodeContext,
    mux: &Multiplexer,
    epoch: Epoch,
) -> Result<(Arc<NodeFacts>, ProbePlan), UnusableNode> {
    let mut observer = Observer::new(context, mux, epoch, None);
    match (observer.observe_while_due().await?, observer.facts) {
        (Pause::Probe(plan), Some(facts)) => Ok((facts, plan)),
        (Pause::Probe(_) | Pause::Wait, facts) => {
            Err(close_refusal(context, CloseReason::Ended, facts))
        }
    }
}

/// Observes the node whenever that is due, and yields the [result](Observer::observe_next) each time.
pub(in crate::node) fn observe_periodically<'a>(
    link: &'a Link,
    context: &'a NodeContext,
) -> impl Stream<Item = Result<Option<NodeFailure>, UnusableNode>> {
    let facts = Some(Arc::clone(&link.facts));
    let observer = Observer::new(context, &link.mux, link.epoch, facts);
    unfold(observer, |mut observer| async move {
        Some((observer.observe_next().await, observer))
    })
}

impl<'a> Observer<'a> {
    fn new(
        context: &'a NodeContext,
        mux: &'a Multiplexer,
        epoch: Epoch,
        facts: Option<Arc<NodeFacts>>,
    ) -> Self {
        Self {
            context,
            mux,
            epoch,
            is_tested: facts
                .as_deref()
                .and_then(NodeFacts::missing_facts)
                .is_some(),
            facts,
            stored: StoredRecord::default(),
        }
    }

    /// Makes the next observation when it is due. Returns the server's fault, if it has one that
    /// leaves the connection usable.
    ///
    /// # Errors
    ///
    /// The reason why the connection must end.
    async fn observe_next(&mut self) -> Result<Option<NodeFailure>, UnusableNode> {
        let context = self.context;
        let id = context.connection_id(self.epoch);
        if let Action::Wait(interval) = context.tracker.action(id) {
            tokio::select! {
                biased;
                () = context.tracker.wait_for_action(id) => {}
                () = tokio::time::sleep(interval) => context.report(self.epoch, Event::Timer),
            }
        }
        match self.observe_while_due().await {
            Ok(Pause::Wait) => Ok(self.facts.as_deref().and_then(NodeFacts::memory_failure)),
            Ok(Pause::Probe(_)) => Err(close_refusal(context, CloseReason::Ended, None)),
            // Commands still work if they need neither memory nor the missing permission.
            Err(UnusableNode {
                failure:
                    failure @ (NodeFailure::OutOfMemory
                    | NodeFailure::Loading
                    | NodeFailure::Permission { .. }),
                ..
            }) => Ok(Some(failure)),
            Err(refusal) => Err(refusal),
        }
    }

    /// Reads the node and writes its record, until the state machine asks for something else.
    async fn observe_while_due(&mut self) -> Result<Pause, UnusableNode> {
        let context = self.context;
        loop {
            let step = match context.tracker.action(context.connection_id(self.epoch)) {
                Action::Observe => self.read_node().await,
                Action::WriteRecord(record) => self.write_record(record).await,
                Action::Probe(plan) => return Ok(Pause::Probe(plan)),
                Action::Wait(_) => return Ok(Pause::Wait),
                Action::Close(reason) => {
                    return Err(close_refusal(context, reason, self.facts.clone()));
                }
            };
            match step {
                Ok(event) => context.report(self.epoch, event),
                Err(StepFailure { refusal, process }) => {
                    context.report(self.epoch, Event::ObservationFailed(process));
                    return Err(refusal);
                }
            }
        }
    }

    /// Reads the node's facts, record and clock. The first read also checks permissions.
    async fn read_node(&mut self) -> Result<Event, StepFailure> {
        let env = &self.context.env;
        let is_first = self.facts.is_none();
        let access = self
            .facts
            .as_ref()
            .map_or(ConfigAccess::Allowed, |facts| facts.config_access);
        let mut pipeline = Pipeline::default();
        let fact_replies = server_facts::add_requests(&mut pipeline, access);
        if is_first {
            add_permission_check(&mut pipeline);
        }
        pipeline
            .push(&stored_record::read_request())
            .push(&read_time());
        let sent = env.now();
        let replies = self.mux.request_all(pipeline).await;
        let mut replies = replies.map_err(classify_errors::from_connect_error)?;
        let received = env.now();
        // Parse the facts first, because they explain why the server may refuse the other commands.
        let mut rest = replies.split_off(fact_replies.min(replies.len()));
        let mut facts = NodeFacts::parse(replies)?;
        facts.missing_commands = match &self.facts {
            Some(earlier) => earlier.missing_commands.clone(),
            None => rest.first().map(missing_commands).unwrap_or_default(),
        };
        facts.permits_getrange = match &self.facts {
            Some(earlier) => earlier.permits_getrange,
            None => rest.first().is_some_and(permits_getrange),
        };
        let is_full = facts.memory_failure().is_some();
        self.mux.status().set_full(is_full);
        let facts = Arc::new(facts);
        self.facts = Some(Arc::clone(&facts));
        facts
            .check_can_vote()
            .map_err(|failure| self.with_facts(failure))?;
        let slot = match facts.is_member() {
            true => Some(read_slot_state(self.mux).await),
            false => None,
        };
        if slot == Some(SlotState::Migrating) {
            // Skip the reply to the permission check. The check names an absent key, and a cluster
            // member refuses such commands while it migrates our slot.
            rest.drain(..rest.len().saturating_sub(TRAILING_REPLIES));
        }
        let identity = facts.identity();
        let (stored, clock) = parse_replies(rest).map_err(|failure| StepFailure {
            refusal: self.with_facts(failure),
            process: identity.as_ref().map(|identity| identity.process.clone()),
        })?;
        // A migrating member would redirect the test. It gets no vote, but must get its record.
        if identity.is_none() && !self.is_tested && slot != Some(SlotState::Migrating) {
            let prepared = self.prepare_server_without_identity().await;
            prepared.map_err(|failure| self.with_facts(failure))?;
            self.is_tested = true;
        }
        let selection = match self.context.connector.discovered_address() {
            Some(_) => MasterSelection::ByVote,
            None => MasterSelection::Direct,
        };
        let report = ServerReport {
            identity,
            uptime: facts.reported_uptime(),
            storage: facts.storage(selection, slot),
            record: stored.record.clone(),
            is_declared_new: stored.is_declared,
            reading: ClockReading {
                sent,
                received,
                clock,
            },
        };
        self.stored = stored;
        // Any 64 of the 128 random bits are enough.
        let random = env.random() as u64;
        Ok(Event::Observed { report, random })
    }

    /// Runs the compatibility test, and switches the connection to the portable dialect. Does
    /// nothing if the state machine will refuse the server anyway, because the test writes keys.
    async fn prepare_server_without_identity(&self) -> Result<(), NodeFailure> {
        let NodeContext { tracker, node, .. } = self.context;
        if !tracker.read(|snapshot| snapshot.allows_lost_writes(*node)) {
            return Ok(());
        }
        self.mux.set_dialect(Dialect::Portable);
        match compatibility::check(self.mux).await {
            // A read-only client takes no locks, and its user need not be allowed to write.
            Err(NodeFailure::Permission { .. }) if self.context.is_read_only => Ok(()),
            result => result,
        }
    }

    async fn write_record(&self, record: Arc<NodeRecord>) -> Result<Event, StepFailure> {
        match self.stored.write_if_unchanged(&record, self.mux).await {
            Ok(WriteOutcome::Written) => Ok(Event::RecordWritten(record)),
            Ok(WriteOutcome::Outdated) => Ok(Event::WriteConflict),
            Err(failure) => Err(self.with_facts(failure).into()),
        }
    }

    fn with_facts(&self, failure: NodeFailure) -> UnusableNode {
        UnusableNode {
            failure,
            facts: self.facts.clone(),
        }
    }
}

/// Describes why the state machine closes a connection. `facts` are the server's latest facts.
pub(in crate::node) fn close_refusal(
    context: &NodeContext,
    reason: CloseReason,
    facts: Option<Arc<NodeFacts>>,
) -> UnusableNode {
    let lost = |detail: &str| NodeFailure::ConnectionLost {
        detail: detail.into(),
    };
    let failure = match reason {
        CloseReason::Duplicate(other) => NodeFailure::Duplicate {
            other: context.tracker.node_name(other).to_owned(),
        },
        CloseReason::MayEvict => NodeFailure::MayEvict {
            policy: facts.iter().map(|facts| facts.eviction_policy()).collect(),
        },
        CloseReason::MayLoseWrites => NodeFailure::MayLoseWrites {
            detail: facts
                .iter()
                .filter_map(|facts| facts.missing_facts())
                .collect(),
        },
        CloseReason::Migrating => NodeFailure::Cluster {
            detail: "the lock keys are moving to another master".into(),
        },
        CloseReason::SeveralMasters => NodeFailure::SeveralMasters,
        CloseReason::RecordContended => {
            return stored_record::too_many_conflicts_failure().into();
        }
        CloseReason::ProcessChanged => {
            return lost("the address now belongs to another server process; reconnecting").into();
        }
        CloseReason::NamesMoved => {
            return lost("the nodes' host names now lead to other servers; reconnecting").into();
        }
        CloseReason::Ended => return lost("closed by the client").into(),
    };
    UnusableNode { failure, facts }
}

/// Parses the replies that follow the facts into the stored record and the node's clock. A reply
/// before these two is that of the permission check. Fails if any reply is an error.
fn parse_replies(mut replies: Vec<Value>) -> Result<(StoredRecord, u64), NodeFailure> {
    // Check each reply separately, because the error of a whole pipeline hides the server's
    // message.
    for reply in &replies {
        if let Value::ServerError(error) = reply {
            return Err(classify_errors::from_connect_error(RedisError::from(
                error.clone(),
            )));
        }
    }
    let (Some(time), Some(stored)) = (replies.pop(), replies.pop()) else {
        return Err(classify_errors::unexpected_reply(
            "an observation",
            &Value::Array(replies),
        ));
    };
    if let Some(permissions) = replies.last() {
        check_permissions(permissions)?;
    }
    Ok((StoredRecord::parse(&stored)?, parse_wall_micros(&time)?))
}

/// Asks a cluster member whether it is migrating our keys to another master. If so, it answers a
/// request for an absent key with an `ASK` redirect.
async fn read_slot_state(mux: &Multiplexer) -> SlotState {
    let exists = Request::new("EXISTS", ReplyShape::Number(0, 1)).arg(internal_key(ABSENT_KEY));
    match mux.request(&exists).await {
        Err(error) if error.code() == Some("ASK") => SlotState::Migrating,
        Ok(_) | Err(_) => SlotState::Stable,
    }
}

/// Adds a script call that checks whether our user may run the commands that a lock needs after it
/// was granted. Pass the reply to [`check_permissions`]. An error reply means that our user may not
/// run `EVAL`, which is needed on a node that has lost its script cache.
fn add_permission_check(pipeline: &mut Pipeline) {
    let [eval, text] = PERMISSIONS.eval_args();
    pipeline.push(
        &Request::new(eval, ReplyShape::Text)
            .arg(text)
            .arg(1)
            .arg(internal_key(ABSENT_KEY)),
    );
}

/// Checks the reply to [`add_permission_check`].
///
/// # Errors
///
/// [`NodeFailure::Permission`], with the names of the forbidden commands.
fn check_permissions(reply: &Value) -> Result<(), NodeFailure> {
    let found: String = connection::parse("EVAL", reply)?;
    let is_refused = |name: &&str| !name.starts_with(MISSING) && *name != GETRANGE_PERMITTED;
    let refused = found.split(' ').filter(is_refused);
    let refused = refused.collect::<Vec<_>>().join(" ");
    if refused.is_empty() {
        return Ok(());
    }
    Err(NodeFailure::Permission {
        detail: classify_errors::sanitize_detail(format_args!(
            "scripts of this user may not run {refused}"
        )),
    })
}

/// Whether the reply to [`add_permission_check`] permits `GETRANGE`.
fn permits_getrange(reply: &Value) -> bool {
    let found = connection::parse::<String>("EVAL", reply).unwrap_or_default();
    found.split(' ').any(|name| name == GETRANGE_PERMITTED)
}

/// The commands that the server lacks, according to the reply to [`add_permission_check`]. They do
/// not cost the node its vote, because a lock that simply expires needs neither `DEL` nor `PEXPIRE`.
fn missing_commands(reply: &Value) -> Vec<String> {
    let found: String = connection::parse("EVAL", reply).unwrap_or_default();
    let found = classify_errors::sanitize_detail(found);
    let missing = found
        .split(' ')
        .filter_map(|name| name.strip_prefix(MISSING));
    missing.map(str::to_owned).collect()
}
