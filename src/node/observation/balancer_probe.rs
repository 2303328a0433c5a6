//! The IO of the load-balancer probe: opens further connections to a node's address, and shares the
//! result with other clients. `eligibility/probe.rs` in `redlock-proto` has the purpose and the
//! rules.

use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use redis::Value;

use crate::node::commands::RECORD_KEY;
use crate::node::connection::{Pipeline, ReplyShape, Request, read_time};
use crate::node::dial::Dialer;
use crate::node::lock_multiplexer::Multiplexer;
use crate::protocol::{ProbePlan, ProbeResult};
use crate::types::{Login, Moment, internal_key};

/// How many connections a probe opens, all at once. If a balancer picks one of two masters at
/// random, one probe in 256 misses the second master.
const PROBE_CONNECTIONS: usize = 8;
/// The round trips of a probe connection: TCP, two for TLS, the login and the request.
const PROBE_ROUND_TRIPS: usize = 5;

/// The key that marks a server as suspect. While it exists, every client of the server runs its own
/// probe.
const SUSPICION_KEY: &str = "several";
/// The value stored under a [`result_key`] once a probe has found only one master. While the probe
/// is still running, the value is empty.
const ONE_MASTER: &str = "1";
/// The TTL of [`SUSPICION_KEY`] and of a stored probe result.
const RESULT_TTL_MS: u32 = 10 * 60 * 1000;
/// How long other clients wait for a running probe before one of them starts the next.
const RUNNING_TTL_MS: u32 = 2000;
/// The bounds of the interval at which a client polls for the result of another client's probe.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(10);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(1);

impl Dialer {
    /// Finds out whether the node's address also leads to a master other than the one behind
    /// `mux`. A server whose node record has the same id does not count: it is a replica of
    /// that master, or has replaced it in a failover.
    ///
    /// Probe connections may be refused or hang, so they have a timeout. The timeout grows with the
    /// time since `began`, when `mux` was opened, because a busy server is equally slow for
    /// every connection.
    pub(in crate::node) async fn probe(
        &self,
        plan: ProbePlan,
        login: &Login,
        mux: &Multiplexer,
        began: Moment,
    ) -> ProbeResult {
        let context = &*self.context;
        let Some(address) = context.connector.address_to_probe() else {
            return ProbeResult::OneMaster;
        };
        let key = result_key(&address);
        let took = began.until(context.env.now());
        let must_probe = match plan {
            ProbePlan::Skip => false,
            ProbePlan::AwaitOthers => !self.await_other_probe(mux, &key, began).await,
            ProbePlan::RelyOnOthers => claim_probe(mux, &key).await == ProbeState::MustProbe,
            ProbePlan::Probe | ProbePlan::ProbeSuspect => true,
        };
        if !must_probe {
            return ProbeResult::OneMaster;
        }
        let id = context
            .tracker
            .read(|snapshot| snapshot.record_id(context.node).to_owned());
        let probes = (0..PROBE_CONNECTIONS).map(|_| self.reaches_another_master(login, &id));
        // Take the results in order of completion, so that a connection to a hung master does not
        // hold up the others.
        let mut probes: FuturesUnordered<_> = probes.collect();
        let mut has_connected = false;
        let probing = async {
            while let Some(is_another) = probes.next().await {
                has_connected |= is_another.is_some();
                if is_another == Some(true) {
                    return ProbeResult::SeveralMasters;
                }
            }
            ProbeResult::OneMaster
        };
        let found = tokio::select! {
            biased;
            found = probing => Some(found),
            () = wait_for_probe_timeout(mux, context.connect_timeout / 2 + took * 2) => None,
        };
        let result = found.unwrap_or(plan.result_after_timeout());
        if context.is_read_only {
            return result;
        }
        if result == ProbeResult::SeveralMasters {
            store_probe_state(mux, SUSPICION_KEY, "", RESULT_TTL_MS).await;
        } else if has_connected {
            store_probe_state(mux, &key, ONE_MASTER, RESULT_TTL_MS).await;
        } else if found.is_some() {
            // The server refuses further connections. Marking it as suspect makes all waiting
            // clients probe at once, instead of one after the other.
            store_probe_state(mux, SUSPICION_KEY, "", RUNNING_TTL_MS).await;
        }
        result
    }

    /// Waits for the result of another client's probe of the address. Returns `true` if that probe
    /// has found only this master, and `false` if this client has to probe.
    async fn await_other_probe(&self, mux: &Multiplexer, key: &str, began: Moment) -> bool {
        loop {
            match claim_probe(mux, key).await {
                ProbeState::OneMaster => return true,
                ProbeState::MustProbe | ProbeState::Unknown => return false,
                ProbeState::Running => {}
            }
            // Poll about twice per probe. A probe takes about as long as our own connection has
            // taken since `began`.
            let interval = began.until(self.context.env.now()) / 2;
            tokio::time::sleep(interval.clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX)).await;
        }
    }

    /// Opens a new connection, and returns whether it reaches a master whose record id differs from
    /// `id`; `None` if the connection or the request fails.
    async fn reaches_another_master(&self, login: &Login, id: &str) -> Option<bool> {
        let dialed = self.dial(login).await.ok()?;
        let is_another = read_record_id(&dialed.mux).await?.as_deref() != Some(id);
        if is_another && !self.context.is_read_only {
            store_probe_state(&dialed.mux, SUSPICION_KEY, "", RESULT_TTL_MS).await;
        }
        Some(is_another)
    }
}

/// Reads the id of the server's node record, if it has one; `None` if the request fails.
async fn read_record_id(mux: &Multiplexer) -> Option<Option<String>> {
    let ask = Request::new("HMGET", ReplyShape::ListOf(1)).arg(internal_key(RECORD_KEY));
    let Ok(Value::Array(ids)) = mux.request(&ask.arg("id")).await else {
        return None;
    };
    Some(
        ids.first()
            .and_then(|id| redis::from_redis_value_ref(id).ok()),
    )
}

/// The key with the state of the probe of `address`. A server can have several addresses, and a
/// probe of its own address says nothing about a load balancer in front of it.
fn result_key(address: &str) -> String {
    format!("probed:{address}")
}

/// Completes when a probe should time out: after `limit`, plus as many round trips on `mux`
/// as a probe takes. A fixed timeout is too short when many clients start at once: the first client
/// connects quickly, but its probe connections queue up behind all other clients.
async fn wait_for_probe_timeout(mux: &Multiplexer, limit: Duration) {
    tokio::time::sleep(limit).await;
    for _ in 0..PROBE_ROUND_TRIPS {
        let _ = mux.request(&read_time()).await;
    }
}

/// Stores a value for the other clients of this server. An error is ignored: it only changes how
/// often other clients probe.
async fn store_probe_state(mux: &Multiplexer, key: &str, value: &str, ttl_ms: u32) {
    let set = Request::new("SET", ReplyShape::Okay).arg(internal_key(key));
    let _ = mux.request(&set.arg(value).arg("PX").arg(ttl_ms)).await;
}

/// The state of the probe of one address, as stored on one server.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ProbeState {
    /// This client has to probe: no other client is probing, or the server is marked as suspect.
    MustProbe,
    /// Another client is probing.
    Running,
    /// Another client has probed the address, and has found only this master.
    OneMaster,
    /// The server refused the commands.
    Unknown,
}

/// Reads the probe state stored under `key`. If there is none, marks a probe as running, so that
/// other clients wait for this client's probe.
async fn claim_probe(mux: &Multiplexer, key: &str) -> ProbeState {
    let read = |key| Request::new("GET", ReplyShape::TextOrNil).arg(internal_key(key));
    let claim = Request::new("SET", ReplyShape::OkayOrNil).arg(internal_key(key));
    let claim = claim.arg("").arg("NX").arg("PX").arg(RUNNING_TTL_MS);
    let mut pipeline = Pipeline::default();
    pipeline
        .push(&read(SUSPICION_KEY))
        .push(&claim)
        .push(&read(key));
    match &mux.request_all(pipeline).await.unwrap_or_default()[..] {
        [Value::BulkString(_), ..] | [_, Value::Okay, _] => ProbeState::MustProbe,
        [Value::Nil, _, Value::BulkString(found)] if found == ONE_MASTER.as_bytes() => {
            ProbeState::OneMaster
        }
        [Value::Nil, Value::Nil, Value::BulkString(_) | Value::Nil] => ProbeState::Running,
        _ => ProbeState::Unknown,
    }
}
