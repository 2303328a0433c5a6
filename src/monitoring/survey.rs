//! Asks the nodes about themselves. The protocol does not use the answers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::{join, join_all};
use futures::stream::FuturesUnordered;

use super::status::{Measured, NodeResult, NodeStatus, NodeSurvey};
use super::vote;
use crate::config::Fencing;
use crate::error::{NodeFailure, NodeVote, Votes};
use crate::group::Nodes;
use crate::node::{Declared, Link, count_clients, declare, list_clients, read_clock, try_write};
use crate::protocol::{ClockReading, ORDINARY_TTL};
use crate::types::micros;

/// How often a survey asks a node for its time: enough for a median and a rough maximum of the round trips.
pub(crate) const PROBES: usize = 50;

/// A survey asks again when the node has answered, or after this time: fifty questions then take half a
/// second on the longest way, and not fifty round trips.
const PROBE_INTERVAL: Duration = Duration::from_millis(10);

/// How often a survey writes to a node.
const WRITES: usize = 5;

impl Nodes {
    /// What the client knows of each node. Sends nothing.
    pub(crate) fn known(&self) -> Vec<NodeStatus> {
        let links = self.links();
        let now = self.now();
        let latest_start = self.filter.usual_start(now);
        let nodes = self.ids().map(|node| {
            let link = links[node.0].as_ref();
            NodeStatus {
                name: Arc::clone(self.node(node).name()),
                failure: match link {
                    Ok(_) if self.roster.has_left() => Some(NodeFailure::ShutDown),
                    Ok(_) => self.refusal(node, &links, now, latest_start),
                    Err(failure) => Some(failure.clone()),
                },
                facts: self.node(node).facts(),
                id: self.roster.id(node),
                others: self.roster.others(node),
                lists: self.roster.lists(node),
                master: link.ok().and_then(|link| link.chosen.clone()),
                certificates: link.map_or_else(|_| Vec::new(), |link| link.certificates.clone()),
            }
        });
        nodes.collect()
    }

    /// The votes that the nodes would have in a round now. Sends nothing.
    pub(crate) fn present_votes(&self) -> Votes {
        let votes = self.known().into_iter().map(|known| vote(known.failure));
        self.votes(votes.collect())
    }

    /// As [`present_votes`](Self::present_votes), but for nodes that do not answer: they may have died since the client last
    /// heard of them.
    pub(crate) async fn answering_votes(&self) -> Votes {
        let known = self.known();
        let votes: Vec<_> = known.into_iter().map(|known| vote(known.failure)).collect();
        let voting = self.ids().filter(|node| votes[node.0] == NodeVote::Granted);
        let mut round = self.ask(voting.collect(), &read_clock());
        let _ = round.decide(self.settings.node_timeout(), |_, _| {}).await;
        let answered = votes.into_iter().zip(round.votes);
        let votes = answered.map(|(vote, answer)| match answer {
            NodeVote::Unknown(failure) if vote == NodeVote::Granted => NodeVote::Unknown(failure),
            NodeVote::Granted | NodeVote::Denied | NodeVote::NotAwaited | NodeVote::Unknown(_) => {
                vote
            }
        });
        self.votes(votes.collect())
    }

    /// Measures every connected node, and learns which nodes its other clients use.
    pub(crate) async fn survey(&self) -> Vec<NodeSurvey> {
        self.refresh().await;
        let addresses = join_all(self.ids().map(|node| self.node(node).addresses()));
        let measured = self.of_each(|link| self.measure(link));
        let (addresses, measured) = join(addresses, measured).await;
        let heard = join_all(self.ids().map(|node| self.roster.heard(node)));
        // For a node that does not answer in time, the other clients stay unknown.
        let _ = tokio::time::timeout(self.settings.node_timeout(), heard).await;
        let surveys = self.known().into_iter().zip(measured).zip(addresses);
        surveys
            .map(|((status, measured), addresses)| NodeSurvey {
                status,
                addresses,
                probed: measured.result,
            })
            .collect()
    }

    /// How long leases of all clients of the nodes may last, as far as it was announced.
    pub(crate) fn longest_max_ttl(&self) -> Duration {
        let longest = self.roster.max_ttl().as_duration();
        // The milliseconds of a longer one are the mark of its client.
        if longest <= ORDINARY_TTL {
            longest
        } else {
            Duration::from_secs(longest.as_secs())
        }
    }

    async fn measure(&self, link: Arc<Link>) -> Result<Measured, NodeFailure> {
        let answers = self.probe_clock(&link).await?;
        let (reading, wall) = answers[0];
        // Assumes that the node read its clock in the middle of the round trip; wrong by at most half of it.
        let half = micros(reading.round_trip()) / 2;
        let clock_offset_micros = reading
            .clock
            .cast_signed()
            .saturating_sub(wall.saturating_add(half).cast_signed());
        let round_trips = answers
            .iter()
            .map(|(reading, _)| reading.round_trip())
            .collect();
        let clients = self.ask_one(link.clone(), count_clients()).await?;
        let writes = self.probe_writes(&link).await?;
        Ok(Measured {
            round_trips,
            clock_offset_micros,
            reading,
            clients,
            writes,
        })
    }

    /// Readings of the node's clock, each with our wall clock before it. The fastest is the first; there is
    /// one at least.
    async fn probe_clock(&self, link: &Arc<Link>) -> Result<Vec<(ClockReading, u64)>, NodeFailure> {
        let mut asked = FuturesUnordered::new();
        let mut answers = Vec::with_capacity(PROBES);
        for _ in 0..PROBES {
            asked.push(self.read_clock(link));
            // No answer yet is no failure, because each question has a time limit of its own.
            if let Ok(Some(answer)) = tokio::time::timeout(PROBE_INTERVAL, asked.next()).await {
                answers.push(answer?);
            }
        }
        while let Some(answer) = asked.next().await {
            answers.push(answer?);
        }
        answers.sort_unstable_by_key(|(reading, _)| reading.round_trip());
        Ok(answers)
    }

    async fn probe_writes(&self, link: &Arc<Link>) -> Result<Vec<Duration>, NodeFailure> {
        let mut writes = Vec::with_capacity(WRITES);
        let write = try_write(self.settings.values.fencing == Fencing::On);
        for _ in 0..WRITES {
            let began = self.now();
            match self.ask_one(link.clone(), write.clone()).await {
                Ok(()) => writes.push(began.until(self.now())),
                // A user for monitoring.
                Err(NodeFailure::Permission { .. }) => return Ok(Vec::new()),
                // The node has just answered questions, so that its disk is what takes so long.
                Err(NodeFailure::NoAnswer { after }) => {
                    writes.push(after);
                    break;
                }
                Err(failure) => return Err(failure),
            }
        }
        writes.sort_unstable();
        Ok(writes)
    }

    /// Reads a node's clock, and our wall clock before that.
    async fn read_clock(&self, link: &Arc<Link>) -> Result<(ClockReading, u64), NodeFailure> {
        let sent = self.now();
        let wall = self.ambient.wall_micros();
        let clock = self.ask_one(link.clone(), read_clock()).await?;
        let received = self.now();
        let reading = ClockReading {
            sent,
            received,
            clock,
        };
        Ok((reading, wall))
    }

    /// The clients of this library that are connected to each node.
    pub(crate) async fn clients(&self) -> Vec<NodeResult<BTreeSet<String>>> {
        self.of_each(|link| self.ask_one(link, list_clients()))
            .await
    }

    /// Declares every node new, because an operator said so.
    pub(crate) async fn declare_new(&self) -> Vec<NodeResult<Declared>> {
        self.of_each(|link| self.ask_one(link, declare())).await
    }

    /// Deletes what clients have announced to every node: their nodes, quorum and longest lease.
    pub(crate) async fn forget_clients(&self) -> Vec<NodeResult<()>> {
        self.of_each(|link| self.in_time(link.forget_clients()))
            .await
    }
}
