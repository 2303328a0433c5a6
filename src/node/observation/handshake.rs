//! The handshake that makes a connection usable: the first observation, the load-balancer probe,
//! the subscription and script loading.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::SystemTime;

use futures::future::join4;
use redis::{ProtocolVersion, Value};
use tokio_util::task::AbortOnDropHandle;

use super::established_connection::Link;
use super::observe::{close_refusal, observe_first};
use super::server_facts::{NodeFacts, UnusableNode};
use crate::error::NodeFailure;
use crate::node::ConnectionRole;
use crate::node::commands::command::CompareAndDelete;
use crate::node::commands::scripts::mark_server_as_used;
use crate::node::connection::classify_errors;
use crate::node::dial::{ConnectStep, Dialer, LoggedInConnection};
use crate::node::lock_multiplexer::Multiplexer;
use crate::node::reconnect::HandshakeTimeout;
use crate::node::transport::NamedPeer;
use crate::protocol::{Action, CloseReason, Event};
use crate::types::{Epoch, Login, Moment, Subscription};

/// A live connection as its supervisor owns it: the shared link and the driver task.
pub(in crate::node) struct Connection {
    pub(in crate::node) link: Arc<Link>,
    /// The task that reads and writes the stream. Dropping this handle closes the stream.
    pub(in crate::node) driver: AbortOnDropHandle<()>,
    /// When the credentials of the login expire.
    pub(in crate::node) credentials_expiry: Option<SystemTime>,
    /// The server, if it was reached through a host name.
    pub(in crate::node) peer: Option<NamedPeer>,
}

impl Dialer {
    /// Opens a connection and performs the handshake. Gives up if the server is silent for longer
    /// than `handshake_timeout` allows.
    ///
    /// # Errors
    ///
    /// The reason why the node cannot be used.
    pub(in crate::node) async fn open_connection(
        &self,
        login: &Login,
        epoch: Epoch,
        handshake_timeout: HandshakeTimeout,
    ) -> Result<Connection, UnusableNode> {
        let began = self.context.env.now();
        let mut stall_timeout = handshake_timeout.duration(self.context.connect_timeout);
        let mut dialing = pin!(self.dial(login));
        let mut dialed = tokio::time::timeout(stall_timeout, &mut dialing).await;
        if self.has_reached_tls() {
            let with_tls = handshake_timeout.duration_with_tls(self.context.connect_timeout);
            if dialed.is_err() {
                dialed = tokio::time::timeout(with_tls - stall_timeout, dialing).await;
            }
            stall_timeout = with_tls;
        }
        let dialed = dialed.map_err(|_| self.timeout_failure(began))??;
        dialed.mux.set_stall_timeout(stall_timeout);
        *self.step.lock() = ConnectStep::Observation;
        let usable = self.handshake(dialed, login, epoch, began);
        self.abort_if_master_changes(usable).await
    }

    /// Performs the handshake on a connection that has logged in. `began` is when dialing started.
    async fn handshake(
        &self,
        dialed: LoggedInConnection,
        login: &Login,
        epoch: Epoch,
        began: Moment,
    ) -> Result<Connection, UnusableNode> {
        let mux = &dialed.mux;
        let observed = observe_first(&self.context, mux, epoch).await;
        let fault = mux.status().fault();
        let (mut facts, plan) =
            observed.map_err(|refusal| fault.map_or(refusal, UnusableNode::from))?;
        let obstacle = reason_not_to_subscribe(dialed.protocol, &facts);
        Arc::make_mut(&mut facts).lacks_notifications = obstacle.is_some();
        let preparing = async {
            let listening = self.subscribe(mux, obstacle);
            let deletion = choose_compare_and_delete(mux, facts.supported_delete_command());
            let probing = self.probe(plan, login, mux, began);
            // This script marks the server as used, so load it only after the node record is
            // written. A used server without a record looks as if it had lost its data, including
            // its locks.
            let loading = mux.request_all(mark_server_as_used());
            join4(probing, listening, deletion, loading).await
        };
        let (probed, subscription, (), loaded) = tokio::select! {
            biased;
            prepared = preparing => prepared,
            never = self.report_connect_timeout(epoch) => match never {},
        };
        for reply in loaded.map_err(classify_errors::from_connect_error)? {
            let reply = reply.extract_error();
            match reply.map_err(classify_errors::from_connect_error) {
                // With full memory, Valkey since 9.2 refuses `SCRIPT LOAD`, but still renews locks.
                // The server looks used anyway: the first client of each server process writes the
                // record, which caches the same script.
                Ok(_) | Err(NodeFailure::OutOfMemory) => {}
                Err(failure) => return Err(failure.into()),
            }
        }
        self.context.report(epoch, Event::Probed(probed));
        let id = self.context.connection_id(epoch);
        if let Action::Close(reason) = self.context.tracker.action(id) {
            return Err(close_refusal(&self.context, reason, Some(facts)));
        }
        let Some(process) = self.context.tracker.process(id) else {
            return Err(close_refusal(
                &self.context,
                CloseReason::Ended,
                Some(facts),
            ));
        };
        let uses_getrange = AtomicBool::new(facts.can_use_getrange());
        let link = Link {
            mux: dialed.mux,
            epoch,
            process,
            facts,
            discovered_address: self.context.connector.discovered_address(),
            certificates: dialed.certificates,
            can_subscribe: self.context.role == ConnectionRole::Main && obstacle.is_none(),
            is_subscribed: AtomicBool::new(subscription == Subscription::Active),
            uses_getrange,
        };
        Ok(Connection {
            link: Arc::new(link),
            driver: dialed.driver,
            credentials_expiry: login.expiry,
            peer: dialed.peer,
        })
    }

    /// Tells the eligibility state machine when the rest of the handshake has taken a whole connect
    /// timeout. Never returns.
    async fn report_connect_timeout(&self, epoch: Epoch) -> ! {
        tokio::time::sleep(self.context.connect_timeout).await;
        self.context.report(epoch, Event::Timer);
        std::future::pending().await
    }

    /// Subscribes to notifications, unless this is a side connection or `obstacle` gives a reason
    /// not to.
    async fn subscribe(&self, mux: &Multiplexer, obstacle: Option<&'static str>) -> Subscription {
        if self.context.role == ConnectionRole::Side {
            return Subscription::Absent;
        }
        let notifications = &self.context.notifications;
        let name = &self.context.name;
        if let Some(obstacle) = obstacle {
            notifications.warn_once(name, obstacle);
            return Subscription::Absent;
        }
        notifications.subscribe(mux, name).await
    }
}

/// The reason why this connection must not subscribe to notifications; `None` if it may.
fn reason_not_to_subscribe(protocol: ProtocolVersion, facts: &NodeFacts) -> Option<&'static str> {
    if !protocol.supports_resp3() {
        return Some("the server does not speak RESP3, or the URL asks for RESP2");
    }
    // Some Valkey versions corrupt pub/sub messages. The replies after such a message would not
    // match their requests.
    let is_torn = facts.may_corrupt_own_messages();
    is_torn.then_some(
        "the server can corrupt pub/sub messages; Valkey 9.0.6, 9.1.2 and later do not; to \
         upgrade without losing locks, see docs/operations.md, \"Restart\"",
    )
}

/// Switches the connection to the server's native compare-and-delete command, if our user may run
/// it. The permission is checked in advance, because a refused release would be retried, and so
/// would run after commands that were queued later.
async fn choose_compare_and_delete(mux: &Multiplexer, command: CompareAndDelete) {
    if let Some(is_permitted) = command.permission_request()
        && let Ok(Value::Int(1)) = mux.request(&is_permitted).await
    {
        mux.set_delete_command(command);
    }
}
