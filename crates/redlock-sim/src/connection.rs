//! The server-side state of one client connection.

use std::collections::BTreeSet;

use crate::settings::DEFAULT_USER;
use redlock_resp::{Limits, Protocol, Reply, Request, read_request};

/// Identifies a connection to a server. Ids come from [`Server::connect`](crate::Server::connect),
/// and are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId(pub(crate) u64);

#[derive(Debug)]
pub(crate) struct Connection {
    input: Vec<u8>,
    output: Vec<u8>,
    /// Messages that this connection has published to itself. Since Redis 7.2, they are sent after
    /// the reply to the publishing command.
    deferred: Vec<Reply>,
    pub(crate) protocol: Protocol,
    pub(crate) db: usize,
    pub(crate) user: String,
    pub(crate) channels: BTreeSet<Vec<u8>>,
}

impl Connection {
    pub(crate) fn new() -> Self {
        Self {
            input: Vec::new(),
            output: Vec::new(),
            deferred: Vec::new(),
            protocol: Protocol::Resp2,
            db: 0,
            user: DEFAULT_USER.to_owned(),
            channels: BTreeSet::new(),
        }
    }

    /// Buffers `bytes`, and returns the requests that are now complete.
    pub(crate) fn receive_requests(&mut self, bytes: &[u8]) -> Vec<Request> {
        self.input.extend_from_slice(bytes);
        let mut requests = Vec::new();
        let mut taken = 0;
        while let Some((request, length)) =
            read_request(&self.input[taken..], Limits::REDIS).expect("clients send requests")
        {
            requests.push(request);
            taken += length;
        }
        self.input.drain(..taken);
        requests
    }

    pub(crate) fn send(&mut self, reply: &Reply) {
        reply.write(self.protocol, &mut self.output);
    }

    /// Queues a push message to be sent after the reply to the current command.
    pub(crate) fn push_after_reply(&mut self, message: Reply) {
        self.deferred.push(message);
    }

    pub(crate) fn send_deferred_pushes(&mut self) {
        for message in std::mem::take(&mut self.deferred) {
            self.send(&message);
        }
    }

    pub(crate) fn has_output(&self) -> bool {
        !self.output.is_empty()
    }

    pub(crate) fn take_output(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.output)
    }
}
