//! The roster of a service's Sentinels: which addresses are queried, and whose replies count.
//!
//! If the URL omits some Sentinels, the roster adds the peers that the listed ones report. A listed
//! name may lead to any Sentinel, so replies are then told apart by run id.

use std::cmp::Reverse;
use std::collections::HashSet;

use super::master_discovery::{
    DiscoveryProtocol, MasterReport, RoundOutcome, Server, VoterReply, majority_master,
};

/// The maximum number of discovered Sentinels, each of which is polled once a second. This is twice
/// as many as a URL may list, because Sentinels also report peers that no longer exist.
const DISCOVERED_MAX: usize = 30;

pub(super) struct SentinelRoster {
    /// The addresses in the URL. They are always queried, because all others may change.
    listed: Vec<Server>,
    /// The reported peers, whose ids are run ids.
    discovered: Vec<Server>,
    /// The most Sentinels that have replied in one round, unless a majority has since reported fewer.
    /// A Sentinel that has lost its configuration knows no peers, and must not decide alone. Peers
    /// that never replied are not remembered, so that `SENTINEL RESET` can remove them.
    total_min: usize,
}

impl SentinelRoster {
    pub(super) fn new(listed: Vec<Server>) -> Self {
        Self {
            total_min: listed.len(),
            listed,
            discovered: Vec::new(),
        }
    }

    pub(super) fn is_listed(&self, voter: &Server) -> bool {
        self.listed.contains(voter)
    }

    /// Whether the Sentinel that sent `report` must be asked for its run id and its peers.
    pub(super) fn needs_discovery(&self, report: &MasterReport) -> bool {
        !self.discovered.is_empty() || self.omits_some_of(report.voters)
    }

    fn omits_some_of(&self, reported: usize) -> bool {
        self.listed.len() < reported.max(self.total_min)
    }

    /// Evaluates the replies of one round, and updates the roster.
    pub(super) fn conclude(
        &mut self,
        protocol: &impl DiscoveryProtocol,
        mut replies: Vec<VoterReply>,
    ) -> RoundOutcome {
        let reported = reports(&replies).map(|report| report.voters).max();
        let reported = reported.unwrap_or_default();
        let mut peers = self.peers_in(&replies);
        self.remove_duplicates(&mut replies);
        if self.listed_are_majority(&replies, reported) {
            self.total_min = self.listed.len();
        }
        let master = majority_master(protocol, &replies, self.total_min.max(reported));
        // Only a majority can make the roster forget a Sentinel.
        if master.is_ok() {
            self.total_min = self.total_min.min(reported).max(self.listed.len());
            self.discovered.clear();
        }
        self.total_min = self.total_min.max(reports(&replies).count());
        if self.omits_some_of(reported) {
            peers.append(&mut self.discovered);
            for peer in peers {
                if self.discovered.len() < DISCOVERED_MAX && !self.discovered.contains(&peer) {
                    self.discovered.push(peer);
                }
            }
        }
        let voters = [&self.listed[..], &self.discovered].concat();
        RoundOutcome { master, voters }
    }

    /// Whether several listed Sentinels have replied, and are a majority without any discovery. They
    /// then decide as they would for a new client, however many others there once were.
    fn listed_are_majority(&self, replies: &[VoterReply], reported: usize) -> bool {
        let listed = replies
            .iter()
            .filter(|(voter, reply)| reply.is_ok() && self.is_listed(voter));
        let count = listed.count();
        count > 1 && count > reported.max(self.listed.len()) / 2
    }

    /// Returns the discovered Sentinels that have replied, followed by all reported peers.
    fn peers_in(&self, replies: &[VoterReply]) -> Vec<Server> {
        let responders = replies
            .iter()
            .filter(|(voter, reply)| reply.is_ok() && !self.is_listed(voter))
            .map(|(voter, _)| voter);
        let reported = reports(replies).flat_map(|report| &report.members);
        responders.chain(reported).cloned().collect()
    }

    /// Keeps one report per Sentinel, that of the latest epoch. A listed Sentinel that hides its run
    /// id could be any of the discovered Sentinels, so none of those counts beside it.
    fn remove_duplicates(&self, replies: &mut Vec<VoterReply>) {
        if reports(replies).any(|report| report.run_id.is_none()) {
            replies.retain(|(voter, _)| self.is_listed(voter));
        }
        replies.sort_by_key(|(voter, reply)| {
            let epoch = reply.as_ref().ok().map(|report| report.epoch);
            Reverse((epoch, self.is_listed(voter)))
        });
        let mut counted = HashSet::new();
        replies.retain(|(_, reply)| {
            let run_id = reply.as_ref().ok().and_then(|report| report.run_id.clone());
            run_id.is_none_or(|run_id| counted.insert(run_id))
        });
    }
}

fn reports(replies: &[VoterReply]) -> impl Iterator<Item = &MasterReport> {
    replies.iter().filter_map(|(_, reply)| reply.as_ref().ok())
}

#[cfg(test)]
mod tests;
