//! Bytes to and from a server: the stream, Redis' protocol, what its errors mean, and who waits for which reply.
//! Nothing here knows of locks, fencing tokens or scripts, nor how the server was found.

mod calls;
mod decode;
mod encode;
pub(super) mod failure;
mod info;
mod question;
mod silence;
mod stream;
#[cfg(feature = "tls")]
mod tls_failure;

pub(super) use calls::Calls;
pub(super) use decode::{
    Inbound, REPLY_MAX, answer, closed, malformed, misplaced, parse, read_time, wall_micros,
};
pub(super) use encode::{Argument, push_line, start};
pub(super) use info::{CLUSTER, Info, MODES};
pub(super) use question::{Pipeline, Question, Shape};
pub(super) use silence::Silence;
pub(crate) use stream::Stream;
pub(super) use stream::{Activity, WatchedStream};
