//! Bytes to and from a server: the stream, Redis' protocol, what its errors mean, and who waits for which reply.
//! Nothing here knows of locks, fencing tokens or scripts, nor how the server was found.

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
