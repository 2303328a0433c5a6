//! What a node that comes and goes costs: pauses between connections to it, and a limit of the log lines
//! about it.

use std::time::Duration;

use crate::error::NodeFailure;
use crate::types::Moment;

/// A connection that has lived for this long is steady: when it is lost, the next attempt is made at once.
pub(super) const STEADY_AFTER: Duration = Duration::from_secs(5);

/// The first pause. Each further attempt doubles the pause until a connection is steady.
const FIRST: Duration = Duration::from_millis(50);
/// The longest pause while nobody answers at the address. A node that comes back is used again within about
/// this time.
const LONGEST: Duration = Duration::from_secs(1);
/// The longest pause while a server answers but cannot be used or closes the connection again. Such a server
/// has work with every connection, and all clients of a service connect to it at once.
const LONGEST_WHEN_ANSWERED: Duration = Duration::from_secs(3);

/// The first and the longest [`HandshakeTimeout`], in connect timeouts.
const HANDSHAKE_FACTOR_MIN: u32 = 2;
const HANDSHAKE_FACTOR_MAX: u32 = 4;
/// For how many connect timeouts a handshake may last as a whole, while the server keeps replying.
/// A server to which thousands of clients connect at once is slow in every step.
pub(super) const WHOLE_HANDSHAKE_FACTOR: u32 = 30;

/// How long a server that has accepted a connection may be silent during the handshake. A hung
/// server is then abandoned, because its address may lead to a healthy server by now. The time
/// doubles after a timeout, because each further attempt adds to the load of an overloaded server.
#[derive(Debug)]
pub(super) struct HandshakeTimeout {
    factor: u32,
}

impl Default for HandshakeTimeout {
    fn default() -> Self {
        Self {
            factor: HANDSHAKE_FACTOR_MIN,
        }
    }
}

impl HandshakeTimeout {
    pub(super) fn get(&self, connect_timeout: Duration) -> Duration {
        connect_timeout.saturating_mul(self.factor)
    }

    pub(super) fn double(&mut self) {
        self.factor = (self.factor * 2).min(HANDSHAKE_FACTOR_MAX);
    }
}

/// Whether anything answered at the address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Peer {
    Silent,
    Answered,
}

/// The pauses between connections to one node.
#[derive(Debug)]
pub(super) struct Pauses {
    next: Duration,
    up_since: Option<Moment>,
}

impl Default for Pauses {
    fn default() -> Self {
        Self {
            next: FIRST,
            up_since: None,
        }
    }
}

impl Pauses {
    /// A usable connection has been made.
    pub(super) fn handle_up(&mut self, now: Moment) {
        self.up_since = Some(now);
    }

    /// The connection is lost. Returns the pause before the next attempt.
    pub(super) fn handle_lost(&mut self, now: Moment, random: u128) -> Duration {
        match self.up_since.take() {
            Some(since) if since.until(now) >= STEADY_AFTER => {
                self.next = FIRST;
                Duration::ZERO
            }
            Some(_) | None => self.handle_failed(Peer::Answered, random),
        }
    }

    /// An attempt has failed. Returns the pause before the next attempt.
    pub(super) fn handle_failed(&mut self, peer: Peer, random: u128) -> Duration {
        let longest = match peer {
            Peer::Silent => LONGEST,
            Peer::Answered => LONGEST_WHEN_ANSWERED,
        };
        let pause = self.next.min(longest);
        self.next = (self.next * 2).min(LONGEST_WHEN_ANSWERED);
        // A quarter of the pause is random, so that clients that lost a node together do not reconnect
        // together.
        let jitter = u32::try_from(random >> 118).unwrap_or(0);
        pause * 3 / 4 + pause / 4 * jitter / 1024
    }
}

/// The number of reasons that are remembered as logged. Further reasons of a node are treated as repetitions.
const REASONS_MAX: usize = 8;
/// The time after which a repetition is logged, with the number of those that were not. The time doubles
/// after each such line, up to `REPEATED_AFTER_MAX`.
const REPEATED_AFTER: Duration = Duration::from_secs(10);
const REPEATED_AFTER_MAX: Duration = Duration::from_secs(60 * 60);

/// Limits the log lines about a node's connection: each new event is logged at once, repetitions once with
/// their number. Has the lines that were logged since the node was last steadily up.
#[derive(Debug, Default)]
pub(super) struct ConnectionLog {
    logged: Vec<NodeFailure>,
    is_up_logged: bool,
    /// Whether the last line says that the node is down.
    is_down_logged: bool,
    /// The number of failures that were not logged.
    skipped: u64,
    /// When the next repetition is logged, and how long after the previous one.
    next: Option<(Moment, Duration)>,
}

/// Whether to write a log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LogLine {
    /// `repeated` is the number of failures since the last line that were not logged, if any.
    Write {
        repeated: Option<u64>,
    },
    Skip,
}

impl ConnectionLog {
    /// The node cannot be used, or its connection is lost.
    pub(super) fn handle_failure(&mut self, failure: &NodeFailure, now: Moment) -> LogLine {
        let is_news = !self.logged.contains(failure) && self.logged.len() < REASONS_MAX;
        let is_time = self.next.is_some_and(|(at, _)| at <= now);
        if is_news {
            self.logged.push(failure.clone());
        }
        if self.next.is_none() || is_time {
            let after = self.next.map_or(REPEATED_AFTER, |(_, after)| {
                (after * 2).min(REPEATED_AFTER_MAX)
            });
            self.next = Some((now + after, after));
        }
        if is_news || is_time {
            self.is_down_logged = true;
            return self.line();
        }
        self.skipped += 1;
        LogLine::Skip
    }

    /// The node can be used.
    pub(super) fn handle_up(&mut self) -> LogLine {
        if self.is_up_logged {
            return LogLine::Skip;
        }
        (self.is_up_logged, self.is_down_logged) = (true, false);
        self.line()
    }

    /// The connection has lasted long enough to count as steady.
    pub(super) fn handle_steady(&mut self) -> LogLine {
        let is_news = self.skipped > 0 || self.is_down_logged;
        let line = if is_news { self.line() } else { LogLine::Skip };
        *self = Self::default();
        line
    }

    fn line(&mut self) -> LogLine {
        let skipped = std::mem::take(&mut self.skipped);
        LogLine::Write {
            repeated: (skipped > 0).then_some(skipped),
        }
    }
}

#[cfg(test)]
mod tests;
