//! The compatibility test, which a server without an identity must pass before it votes.
//! `dangerous_allow_lost_writes` waives lost writes and nothing else, so no setting overrides a
//! failure of this test.

use redis::Value;

use crate::error::NodeFailure;
use crate::node::commands::scripts::COMPATIBILITY;
use crate::node::connection::{self, ReplyShape, Request, classify_errors};
use crate::node::lock_multiplexer::Multiplexer;
use crate::types::internal_key;

/// The scratch keys of the test. Like a lock and its queue, they have different hash slots, except
/// on a Redis Cluster, where the transport gives all our keys the same hash tag.
const SCRATCH_KEYS: [&str; 2] = ["test:string", "test:set"];

const ACTIVE_ACTIVE: &str = "an Active-Active database grants the same lock in each region; use a \
                             database without geo-replication";
const SHARDED: &str = "the database has several shards, and refuses scripts whose keys are in \
                       different hash slots; use a database with one shard";

/// Checks that the server is a single master, and that it executes our commands as Redis does.
///
/// # Errors
///
/// The reason why the server must not vote, or the failure of a request.
pub(in crate::node) async fn check(mux: &Multiplexer) -> Result<(), NodeFailure> {
    if is_active_active(mux).await? {
        return Err(classify_errors::refused(ACTIVE_ACTIVE));
    }
    let [eval, text] = COMPATIBILITY.eval_args();
    let [string, set] = SCRATCH_KEYS.map(internal_key);
    let test = Request::new(eval, ReplyShape::Text).arg(text).arg(2);
    let reply = mux.request(&test.arg(string).arg(set)).await;
    let reply = reply.map_err(|error| {
        // Proxies send this word either as the error's code, or in the message of an `ERR`.
        let detail = error.detail().unwrap_or_default();
        if error.code() == Some("CROSSSLOT") || detail.contains("CROSSSLOT") {
            classify_errors::refused(SHARDED)
        } else {
            classify_errors::from_connect_error(error)
        }
    })?;
    let failure: String = connection::parse("EVAL", &reply)?;
    if failure.is_empty() {
        return Ok(());
    }
    Err(classify_errors::refused(format_args!(
        "it has failed the compatibility test: {}; use another server for locks",
        classify_errors::sanitize_detail(failure)
    )))
}

/// Whether the server is an Active-Active database of Redis Enterprise, which has a section `crdt`
/// in `INFO`. Other servers reply with an empty text, or with an error.
async fn is_active_active(mux: &Multiplexer) -> Result<bool, NodeFailure> {
    let info = Request::new("INFO", ReplyShape::Text).arg("crdt");
    let reply = match mux.request(&info).await {
        Err(error) if error.code() == Some("ERR") => Value::Nil,
        reply => reply.map_err(classify_errors::from_connect_error)?,
    };
    let text: Option<String> = connection::parse("INFO", &reply)?;
    Ok(text.is_some_and(|text| text.lines().any(|line| line.starts_with("crdt_"))))
}
