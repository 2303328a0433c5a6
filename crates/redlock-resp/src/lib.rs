//! A codec for the Redis protocol, RESP2 and RESP3, for simple servers and clients. Converts
//! requests and replies between values and bytes. Performs no IO except through a reader that the
//! caller passes in.

#[cfg(feature = "lua")]
pub mod lua;
mod reply;
mod request;

pub use reply::{Protocol, Reply};
pub use request::{Limits, Request, encode, number, read_inline, read_request};
