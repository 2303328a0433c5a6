//! Observations in the restart guard model. Clients read and update node records, and decide whose
//! votes count, by the library's own rules. A scenario may disable one rule.

use std::time::Duration;

use super::{
    Client, Dataset, InitialHistory, Message, NODES, ObservedNode, Persistence, Phase,
    RestartGuardModel, Rule, SEARCH_START, Server, State,
};
use crate::protocol::{
    ClockReading, Durability, Eligibility, FenceProposal, LeaseState, Membership, NodeRecord,
    NodeView, Observation, Quorum, RecordVersion, RestartGuard, StateLoss, VotePurpose,
    missing_versions,
};
use crate::types::{Eviction, GuardMode, Moment, Ttl};

/// The length of one time step. It exceeds the interval at which clients observe nodes, and all
/// safety margins of the library.
pub(super) const STEP: Duration = Duration::from_secs(10);
/// The names of the servers: one for each of the three nodes, and a fourth that can replace one of
/// them. In most scenarios, the fourth was a node of other clients.
const SERVERS: [char; NODES + 1] = ['a', 'b', 'c', 'd'];

impl RestartGuardModel {
    pub(super) fn state_before_setup(&self) -> State {
        let server = |number: usize| {
            let is_used =
                number < NODES || self.initial_history != InitialHistory::WithUnusedServer;
            let data = Dataset {
                record: is_used.then(|| self.initial_record(number)),
                key: None,
            };
            Server {
                run: 0,
                replication_id: 0,
                was_replica: false,
                has_replica: false,
                config: self.config,
                data,
                started: 0,
                is_used,
            }
        };
        let client = Client {
            first_observed_at: None,
            seen: [None, None, None],
            membership: Membership::default(),
            previous_membership: Membership::default(),
            phase: Phase::Idle,
            sent_at: 0,
            renewed_at: 0,
            lease: new_lease_state(0, 0),
            messages: [Message::None; NODES],
        };
        State {
            now: SEARCH_START,
            server_of_node: [0, 1, 2],
            servers: (0..SERVERS.len()).map(server).collect(),
            clients: vec![client; self.clients.len()],
            happened: 0,
            snapshot: None,
        }
    }

    fn initial_record(&self, server: usize) -> NodeRecord {
        let name = SERVERS[server];
        let is_declared = self.initial_history == InitialHistory::DeclaredNew;
        let mut observation = Observation {
            run_id: &format!("{name}:0"),
            replication_id: "0",
            durability: durability(self.config),
            is_declared_new: is_declared,
            new_id: name.to_string(),
            max_ttl: ttl_of_steps(1),
            membership: if server < NODES {
                "2 of a b c"
            } else {
                "2 of d x y"
            }
            .into(),
            ..Observation::of_durable(if is_declared {
                steps_to_micros(SEARCH_START)
            } else {
                0
            })
        };
        let mut record = NodeRecord::after_observation(None, &observation);
        if self.initial_history == InitialHistory::AlternatingServers {
            // The fourth server has temporarily replaced the second node's server.
            let others = SERVERS.into_iter().filter(|other| *other != name);
            let met = others.map(|other| {
                let change = RecordVersion {
                    run: format!("{other}:0"),
                    sequence: 1,
                };
                (other.to_string(), change)
            });
            observation.peers = met.collect();
            for list in ["2 of a b c", "2 of a c d"] {
                observation.membership = list.into();
                record = NodeRecord::after_observation(Some(&record), &observation);
            }
        }
        record
    }

    /// Observes a node as the library's connection task (supervisor) does, but atomically. The
    /// library instead retries if another client has updated the node record in the meantime.
    pub(super) fn observe(&self, state: &mut State, number: usize, node: usize) {
        let now = state.now;
        let server = state.server_of_node[node];
        let run_id = state.run_id(server);
        let server = &mut state.servers[server];
        let client = &mut state.clients[number];
        let since = *client.first_observed_at.get_or_insert(now);
        let mut old = server.data.record.clone();
        let is_of_old =
            |seen: &&ObservedNode| old.as_ref().is_some_and(|old| old.id == seen.record.id);
        let others = (0..NODES).filter(|i| *i != node);
        let others: Vec<_> = others.filter_map(|i| client.seen[i].as_ref()).collect();
        let is_copy = others.iter().any(|other| is_of_old(other) && other.is_up);
        let own = client.seen[node].as_ref().filter(is_of_old);
        let mut missing = Vec::new();
        if let Some(old) = &old
            && self.rule != Rule::RollbackNotNoticed
        {
            let known: Vec<_> = others.iter().map(|other| other.to_view()).collect();
            missing = missing_versions(old, &known);
            let own = own.map(|own| own.record.version());
            missing.extend(own.filter(|met| !old.includes_version(met)));
        }
        let met = others
            .iter()
            .map(|other| (other.record.id.clone(), other.record.version()));
        let met = met.collect();
        if let Some(old) = &mut old {
            old.is_durable |= self.rule == Rule::DurabilityAssumed;
        }
        let mut durability = durability(server.config);
        durability.syncs_every_write &= !server.has_replica;
        let was_used = std::mem::replace(&mut server.is_used, true);
        let is_used = was_used && self.rule != Rule::FlushedTreatedAsUnused;
        let is_believed = self.rule == Rule::YoungProcessTrusted;
        let started = if is_believed { 0 } else { server.started };
        let observation = Observation {
            run_id: &run_id,
            replication_id: &server.replication_id.to_string(),
            was_replica: server.was_replica && self.rule != Rule::PromotionIgnored,
            durability,
            unused_for: (self.all_nodes_local && !is_used).then(|| STEP * u32::from(now - started)),
            // Derive the node id from the server's `run_id`, so that a node gets a new id each time
            // it restarts without data.
            new_id: run_id.replace(':', ""),
            is_copy,
            missing_versions: missing,
            max_ttl: ttl_of_steps(self.clients[number].ttl),
            client_age: STEP * u32::from(now - since),
            membership: client.membership.clone(),
            previous_membership: client.previous_membership.clone(),
            peers: met,
            ..Observation::of_durable(steps_to_micros(now))
        };
        let mut record = NodeRecord::after_observation(old.as_ref(), &observation);
        if self.rule == Rule::DeclarationKept {
            record.is_declared_new |=
                old.is_some_and(|old| old.is_declared_new && old.id == record.id);
        }
        client.handle_observed(node, record.clone(), now);
        server.data.record = Some(record);
    }

    /// The eligibility of `node`, as the client derives it from its observations.
    pub(super) fn eligibility(
        &self,
        state: &State,
        number: usize,
        node: usize,
        purpose: VotePurpose,
    ) -> Eligibility {
        let max_ttl = ttl_of_steps(self.clients[number].ttl);
        let is_left_out = |rules: &[Rule]| rules.contains(&self.rule);
        let known = |seen: &Option<ObservedNode>| {
            let mut known = seen.as_ref()?.to_view();
            let record = known.record_mut();
            // Under `RecreatedRecordTrusted`, also disable the check for replaced servers. A wiped
            // node gets a new id, so that check would quarantine it and hide the omitted rule.
            let ignores_replacement =
                is_left_out(&[Rule::RecreatedRecordTrusted, Rule::ReplacementNotNoticed]);
            if ignores_replacement {
                record.memberships.clear();
            }
            let is_of_another_process =
                record.state_loss == StateLoss::NoRecord && !record.run.ends_with(":0");
            if is_left_out(&[Rule::RecreatedRecordTrusted]) && is_of_another_process {
                record.intact_since = 0;
            }
            if is_left_out(&[Rule::OwnTtlOnly]) {
                let announced = &mut record.announced_ttls;
                announced.retain(|ttl, _| *ttl == max_ttl.as_millis());
            }
            known.replaced_at = known.replaced_at.filter(|_| !ignores_replacement);
            if is_left_out(&[Rule::TtlNotReadAgain]) {
                known.reading.sent = moment_at(state.now);
            }
            Some(known)
        };
        let guard = RestartGuard {
            guarding: GuardMode::On,
            clock_drift_factor: 0.0,
            eviction: Eviction::Refused,
            max_ttl,
            all_nodes_local: self.all_nodes_local,
        };
        let known = state.clients[number].seen.each_ref().map(known);
        let mut eligibility = guard.eligibility(node, &known, purpose);
        let counts = &mut eligibility.counts_during;
        if is_left_out(&[Rule::QuarantineTooShort]) {
            counts.start = counts.start.saturating_sub(STEP + STEP / 2);
        }
        // Under these two wrong rules, let votes count forever. Otherwise the client would have to
        // observe the nodes again, to tell each node about the others. That extra observation would
        // hide the bug.
        if is_left_out(&[Rule::ReplacementNotNoticed, Rule::TtlNotReadAgain]) {
            counts.end = Moment::NEVER;
        }
        eligibility
    }
}

impl Client {
    fn handle_observed(&mut self, node: usize, record: NodeRecord, now: u8) {
        let before = self.seen[node].take();
        let replaced = before.and_then(|before| {
            let is_same = before.record.id == record.id;
            if is_same { before.replaced } else { Some(now) }
        });
        self.seen[node] = Some(ObservedNode {
            record,
            at: now,
            is_up: true,
            replaced,
            announced: self.membership.clone(),
        });
        let seen = self.seen.iter().flatten();
        let mut ids: Vec<_> = seen.map(|seen| seen.record.id.as_str()).collect();
        let met = ids.len();
        ids.sort_unstable();
        ids.dedup();
        if ids.len() < met || met < 2 {
            return;
        }
        ids.resize(NODES, "~");
        let list = Membership::from(&*format!("2 of {}", ids.join(" ")));
        if list != self.membership {
            self.previous_membership = std::mem::replace(&mut self.membership, list);
        }
    }
}

impl ObservedNode {
    fn to_view(&self) -> NodeView {
        let reading = ClockReading::at(moment_at(self.at), steps_to_micros(self.at));
        NodeView {
            is_up: self.is_up,
            replaced_at: self.replaced.map(moment_at),
            ..NodeView::new(self.record.clone(), reading, self.announced.clone())
        }
    }
}

impl State {
    pub(super) fn run_id(&self, server: usize) -> String {
        format!("{}:{}", SERVERS[server], self.servers[server].run)
    }
}

fn durability(config: Persistence) -> Durability {
    Durability {
        syncs_every_write: config == Persistence::Durable,
        ..Durability::FULL
    }
}

/// Creates the lease state for an attempt that starts at step `now`.
pub(super) fn new_lease_state(ttl_steps: u8, now: u8) -> LeaseState {
    LeaseState::exact(
        Quorum::majority(NODES),
        ttl_of_steps(ttl_steps),
        FenceProposal::Off,
        moment_at(now),
    )
}

pub(super) fn ttl_of_steps(steps: u8) -> Ttl {
    Ttl::from_duration(STEP * u32::from(steps))
}

pub(super) fn moment_at(steps: u8) -> Moment {
    Moment::from_nanos(0) + STEP * u32::from(steps)
}

fn steps_to_micros(steps: u8) -> u64 {
    u64::from(steps) * 10_000_000
}
