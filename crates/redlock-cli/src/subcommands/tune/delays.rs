//! The stalls and outages of a node, derived from its surveys. Does no IO.
//!
//! During a *stall*, a node leaves requests waiting, and afterwards it replies again. An *outage*
//! is a series of failed surveys that outlasts a reconnect, or a stall of more than [`OUTAGE_MAX`].

use std::ops::Range;
use std::time::Duration;

use super::rules::PAUSE_BETWEEN_SURVEYS;

/// The longest time without a quorum that passes as an isolated event. A lease with the default TTL
/// survives little more.
pub(super) const OUTAGE_MAX: Duration = Duration::from_secs(3);
/// The node timeouts that a survey or a reconnect may take on a healthy node. A survey that fails
/// later has met a stall, because the client closes a silent connection after four at the earliest.
const NODE_TIMEOUTS_OF_GRACE: u32 = 3;
/// The longest time that a reconnect may take on a nearby node: the grace of the default timeout.
/// A longer timeout does not slow a reconnect, and would hide outages of a second.
const RECONNECT_GRACE_MAX: Duration = Duration::from_millis(750);

/// The timing of one survey.
#[derive(Clone, Debug)]
pub(super) struct Sample {
    /// When the survey ran, counted from the start of the measurement.
    pub(super) during: Range<Duration>,
    /// The longest time for which this process did not run meanwhile.
    pub(super) own_pause: Duration,
    /// The slowest reply, read or write; `None` if the survey failed. A stalled server delays the
    /// reads that begin a survey, so the votes rarely show it.
    pub(super) slowest_reply: Option<Duration>,
    pub(super) votes: Vec<Duration>,
}

/// The delays that a node has caused, without the pauses of this process.
#[derive(Clone, Debug, Default)]
pub(super) struct Delays {
    pub(super) name: String,
    /// Whether the node has `appendfsync always`.
    pub(super) syncs_each_write: bool,
    /// The slowest reply of each survey, and the length of each stall that ended a connection.
    pub(super) replies: Vec<Duration>,
    pub(super) votes: Vec<Duration>,
    /// An outage that outlasts the measurement ends at [`Duration::MAX`].
    pub(super) outages: Vec<Range<Duration>>,
}

impl Delays {
    /// Evaluates the surveys of a client that has this `node_timeout`.
    pub(super) fn of(samples: &[Sample], node_timeout: Duration) -> Self {
        // A node can be too distant for its timeout.
        let answered = samples.iter().filter(|it| it.slowest_reply.is_some());
        let usual = answered
            .map(|it| length(&it.during))
            .min()
            .unwrap_or_default();
        let grace = usual
            .max(node_timeout * NODE_TIMEOUTS_OF_GRACE)
            .min(OUTAGE_MAX);
        let reconnect_grace = grace.min(usual.max(RECONNECT_GRACE_MAX));
        let mut delays = Self::default();
        let mut first_failure: Option<Range<Duration>> = None;
        let mut due = Duration::ZERO;
        for sample in samples {
            // The node may have returned while this process did not run.
            if let Some(failure) = &mut first_failure {
                let mut pause = sample.during.start.saturating_sub(due);
                if sample.slowest_reply.is_none() {
                    pause += sample.own_pause;
                }
                *failure = failure.start + pause..failure.end + pause;
            }
            due = sample.during.end + PAUSE_BETWEEN_SURVEYS;
            let waited = sample.during.start + sample.own_pause..sample.during.end;
            let Some(reply) = sample.slowest_reply else {
                first_failure.get_or_insert(waited);
                continue;
            };
            if let Some(failure) = first_failure.take() {
                let recovered = sample.during.start;
                if length(&failure) > grace {
                    delays.replies.push(recovered - failure.start);
                    delays.outages.push(failure.start..recovered);
                } else if recovered > failure.end + reconnect_grace {
                    delays.outages.push(failure.end..recovered);
                }
            }
            let reply = reply.saturating_sub(sample.own_pause);
            if reply > OUTAGE_MAX.max(node_timeout) {
                delays.outages.push(waited);
            }
            delays.replies.push(reply);
            for vote in &sample.votes {
                delays.votes.push(vote.saturating_sub(sample.own_pause));
            }
        }
        if let Some(failure) = first_failure {
            delays.outages.push(failure.start..Duration::MAX);
        }
        delays
    }

    /// Returns the longest stall that recurs, which is the second longest reply.
    pub(super) fn recurring_stall(&self) -> Duration {
        nth_longest(&self.replies, 1)
    }

    /// Returns the latency of the slow votes: the 99th percentile, but at most the third longest,
    /// because one pause can delay two votes. The median hides jitter, and a disk that is slow only
    /// at times.
    pub(super) fn slow_vote(&self) -> Duration {
        nth_longest(&self.votes, (self.votes.len() / 100).max(2))
    }

    /// Returns how long a vote can wait for the disk: for the sync of an earlier write, and then
    /// for its own.
    pub(super) fn disk_wait(&self) -> Duration {
        if self.syncs_each_write {
            self.slow_vote() * 2
        } else {
            Duration::ZERO
        }
    }

    /// Returns the delay that the timeouts must cover for this node's votes to count.
    pub(super) fn recurring_delay(&self) -> Duration {
        self.recurring_stall().max(self.disk_wait())
    }

    fn is_out_at(&self, time: Duration) -> bool {
        self.outages.iter().any(|outage| outage.contains(&time))
    }
}

/// Returns the total time for which more than `tolerated` nodes had an outage at once.
pub(super) fn time_without_quorum(nodes: &[Delays], tolerated: usize) -> Duration {
    let outages = nodes.iter().flat_map(|node| &node.outages);
    let mut changes: Vec<_> = outages.flat_map(|it| [it.start, it.end]).collect();
    changes.sort_unstable();
    let without_quorum = changes.array_windows().filter(|[from, _]| {
        let out = nodes.iter().filter(|node| node.is_out_at(*from));
        out.count() > tolerated
    });
    without_quorum.map(|[from, to]| *to - *from).sum()
}

pub(super) fn length(period: &Range<Duration>) -> Duration {
    period.end.saturating_sub(period.start)
}

/// Returns the longest time after `skipped` longer ones, or zero if there are too few.
fn nth_longest(times: &[Duration], skipped: usize) -> Duration {
    let mut times = times.to_vec();
    times.sort_unstable();
    times.into_iter().nth_back(skipped).unwrap_or_default()
}
