//! Building blocks of a connection: the byte stream, the RESP codec, error classification, stall
//! detection and the table of pending calls.
//!
//! This module knows nothing about locks, fencing tokens, scripts or discovery.

pub(super) mod classify_errors;
mod decode;
mod encode;
mod info;
mod pending_calls;
mod request;
mod stall;
mod stream;
#[cfg(feature = "tls-no-provider")]
mod tls_failure;

pub(super) use decode::{
    REPLY_MAX, ReadBuffer, check_reply, closed_connection_error, malformed_reply_error,
    mismatched_reply_error, parse, parse_wall_micros, read_time,
};
pub(super) use encode::{Argument, push_command_header, push_line};
pub(super) use info::{CLUSTER_MODE, Info, MODE_FIELDS};
pub(super) use pending_calls::{IDLE_CAPACITY, PendingCalls};
pub(super) use request::{Pipeline, ReplyShape, Request};
pub(super) use stall::StallDetector;
pub(crate) use stream::Stream;
pub(super) use stream::{ConnectionStatus, MonitoredStream};
