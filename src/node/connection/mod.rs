//! Building blocks of a connection: the byte stream, the RESP codec, error classification, stall
//! detection and the table of pending calls.
//!
//! This module knows nothing about locks, fencing tokens, scripts or discovery.

mod decode;
mod encode;
pub(super) mod failure;
mod info;
mod pending_calls;
mod request;
mod stall;
mod stream;
#[cfg(feature = "tls")]
mod tls_failure;

pub(super) use decode::{
    Inbound, REPLY_MAX, answer, closed, malformed, misplaced, parse, read_time, wall_micros,
};
pub(super) use encode::{Argument, push_line, start};
pub(super) use info::{CLUSTER, Info, MODES};
pub(super) use pending_calls::Calls;
pub(super) use request::{Pipeline, Question, Shape};
pub(super) use stall::Silence;
pub(crate) use stream::Stream;
pub(super) use stream::{Activity, WatchedStream};
