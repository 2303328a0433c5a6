//! Opens a connection to a node, and logs in.

use std::sync::Arc;
use std::sync::atomic::AtomicU32;

use redis::ProtocolVersion;
use tokio_util::task::AbortOnDropHandle;

use super::connection::{CLUSTER, WatchedStream};
use super::facts::not_standalone;
use super::multiplexer::Wire;
use super::reconnect::Peer;
use super::transport::{Certificate, MemberOfCluster, Opened, TaggedStream, log_in};
use super::{NodeConfig, failure};
use crate::error::{FailureCause, NodeFailure};
use crate::types::sync::Mutex;
use crate::types::{Login, Moment};

/// Why a time limit was over at once: nothing else makes tokio's time faster than the machine's.
const PAUSED: &str = "tokio's time is paused, and that of a server goes on: test with nodes of InProcessCluster, \
                      or without start_paused";

/// Connects to one node, again and again.
pub(super) struct Dialer {
    pub(super) config: Arc<NodeConfig>,
    /// How far the last attempt has got.
    pub(super) step: Mutex<Step>,
    /// How many probes in a row still have to find one master, after a probe has found several.
    pub(super) clean_probes_needed: AtomicU32,
}

/// What an attempt to connect waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Credentials,
    Connection,
    Greeting,
    /// The answers to all that makes the connection usable.
    Observation,
}

/// A connection after the login, before the first observation.
pub(super) struct Dialed {
    pub(super) connection: Wire,
    pub(super) driver: AbortOnDropHandle<()>,
    pub(super) certificates: Vec<Certificate>,
    pub(super) protocol: ProtocolVersion,
    is_member: bool,
}

impl Dialer {
    pub(super) fn new(config: Arc<NodeConfig>) -> Self {
        Self {
            config,
            step: Mutex::new(Step::Credentials),
            clean_probes_needed: AtomicU32::new(0),
        }
    }

    /// Whether anything answers the last attempt.
    pub(super) fn peer(&self) -> Peer {
        match *self.step.lock() {
            Step::Credentials | Step::Connection => Peer::Silent,
            Step::Greeting | Step::Observation => Peer::Answered,
        }
    }

    /// What the last attempt, which began at `began`, waits for beyond the connect timeout.
    pub(super) fn lateness(&self, began: Moment) -> NodeFailure {
        let limit = self.config.connect_timeout;
        if began.until(self.config.ambient.now()) < limit / 2 {
            return failure::unreachable(PAUSED);
        }
        let detail = match *self.step.lock() {
            Step::Credentials => {
                let detail = format!("none within {limit:?}");
                return NodeFailure::Credentials { detail };
            }
            Step::Connection => format!("{} {limit:?}", FailureCause::NoConnection),
            Step::Greeting => format!("{} {limit:?} of connecting", FailureCause::NoGreeting),
            Step::Observation => format!("{} {limit:?}", FailureCause::TooSlow),
        };
        failure::unreachable(detail)
    }

    /// Awaits a step that a server may never end which hangs while others elect another one.
    pub(super) async fn unless_superseded<T, E: From<NodeFailure>>(
        &self,
        step: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        tokio::select! {
            biased;
            done = step => done,
            failure = self.config.connector.superseded() => Err(failure.into()),
        }
    }

    /// Notes the step of a connection that is to be the node's, not of one that only looks where it leads.
    fn enter(&self, step: Step) {
        let mut present = self.step.lock();
        if *present != Step::Observation {
            *present = step;
        }
    }

    /// Connects to the node, over another member where the node is a cluster.
    pub(super) async fn dial(&self, login: &Login) -> Result<Dialed, NodeFailure> {
        loop {
            let dialed = match self.dial_by(ProtocolVersion::RESP3, login).await {
                // Without `HELLO`, which the server may not know. An unreachable server or a wrong password is
                // not solved by that.
                Err(
                    NodeFailure::Refused { .. }
                    | NodeFailure::Permission { .. }
                    | NodeFailure::Unexpected { .. },
                ) => self.dial_by(ProtocolVersion::RESP2, login).await?,
                dialed => dialed?,
            };
            if !dialed.is_member {
                return Ok(dialed);
            }
            match self.config.connector.handle_member() {
                MemberOfCluster::IsNode => return Ok(dialed),
                MemberOfCluster::LeadsToNode => {}
                MemberOfCluster::Refused => return Err(not_standalone(CLUSTER)),
            }
        }
    }

    async fn dial_by(
        &self,
        protocol: ProtocolVersion,
        login: &Login,
    ) -> Result<Dialed, NodeFailure> {
        self.enter(Step::Connection);
        let opened = self.config.connector.connect().await;
        // A server with which TLS fails has answered as well.
        if let Ok(_) | Err(NodeFailure::Tls { .. }) = opened {
            self.enter(Step::Greeting);
        }
        let Opened {
            stream,
            certificates,
        } = opened?;
        let mut stream = WatchedStream::new(stream);
        let greeting = log_in(&mut stream, protocol, login, self.config.db);
        let is_member = self.unless_superseded(greeting).await;
        // The stream's own fault is more precise.
        let is_member =
            is_member.map_err(|failure| stream.activity().fault().unwrap_or(failure))?;
        // Before the first name of ours goes out: a script that meets keys of two slots may spoil all scripts
        // of the server.
        if is_member {
            stream.wrap(TaggedStream::new);
        }
        let (connection, driver) = Wire::new(stream, self.config.clone());
        let driver = AbortOnDropHandle::new(self.config.spawn(driver));
        Ok(Dialed {
            connection,
            driver,
            certificates,
            protocol,
            is_member,
        })
    }
}
