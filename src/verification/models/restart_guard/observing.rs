//! Observations in the restart guard model. Clients observe, announce and derive eligibility by the
//! library's own rules; a scenario may disable one rule.

use std::time::Duration;

use super::{
    BEGIN, Client, Config, Data, Founding, Message, NODES, Phase, Restarts, Rule, Seen, Server,
    State,
};
use crate::protocol::{
    ClockReading, Durability, Fence, Hold, MemoryBreak, NamedNodes, NodeView, Observation, Purpose,
    Quorum, Record, RecordChange, RestartGuard, Standing, lacking,
};
use crate::types::{Eviction, Guarding, Moment, Ttl};

/// A step of time: longer than the observation interval and all margins.
pub(super) const STEP: Duration = Duration::from_secs(10);
/// The servers: the three nodes, and a fourth that was a node of other clients.
const SERVERS: [char; NODES + 1] = ['a', 'b', 'c', 'd'];

impl Restarts {
    pub(super) fn first_state(&self) -> State {
        let server = |number: usize| {
            let is_used = number < NODES || self.founding != Founding::BesideIdle;
            let data = Data {
                record: is_used.then(|| self.first_record(number)),
                key: None,
            };
            Server {
                run: 0,
                replication: 0,
                was_replica: false,
                has_replica: false,
                config: self.config,
                data,
                started: 0,
                is_used,
            }
        };
        let client = Client {
            since: None,
            seen: [None, None, None],
            list: NamedNodes::default(),
            left: NamedNodes::default(),
            phase: Phase::Idle,
            sent_at: 0,
            renewed_at: 0,
            hold: ask(0, 0),
            messages: [Message::None; NODES],
        };
        State {
            now: BEGIN,
            names: [0, 1, 2],
            servers: (0..SERVERS.len()).map(server).collect(),
            clients: vec![client; self.clients.len()],
            happened: 0,
            saved: None,
        }
    }

    fn first_record(&self, server: usize) -> Record {
        let name = SERVERS[server];
        let is_declared = self.founding == Founding::Declared;
        let mut look = Observation {
            run_id: &format!("{name}:0"),
            replication_id: "0",
            durability: durability(self.config),
            is_declared,
            new_id: name.to_string(),
            max_ttl: ttl(1),
            list: if server < NODES {
                "2 of a b c"
            } else {
                "2 of d x y"
            }
            .into(),
            ..Observation::of_durable(if is_declared { micros(BEGIN) } else { 0 })
        };
        let mut record = Record::after(None, &look);
        if self.founding == Founding::InTurns {
            // The fourth server has been the second node for a time.
            let others = SERVERS.into_iter().filter(|other| *other != name);
            let met = others.map(|other| {
                let change = RecordChange {
                    run: format!("{other}:0"),
                    sequence: 1,
                };
                (other.to_string(), change)
            });
            look.met = met.collect();
            for list in ["2 of a b c", "2 of a c d"] {
                look.list = list.into();
                record = Record::after(Some(&record), &look);
            }
        }
        record
    }

    /// Observes a node as its supervisor does, but in one step; in the library, a client that is overtaken by
    /// another one begins again.
    pub(super) fn observe(&self, state: &mut State, number: usize, node: usize) {
        let now = state.now;
        let server = state.names[node];
        let run_id = state.run_id(server);
        let server = &mut state.servers[server];
        let client = &mut state.clients[number];
        let since = *client.since.get_or_insert(now);
        let mut old = server.data.record.clone();
        let is_of_old = |seen: &&Seen| old.as_ref().is_some_and(|old| old.id == seen.record.id);
        let others = (0..NODES).filter(|i| *i != node);
        let others: Vec<_> = others.filter_map(|i| client.seen[i].as_ref()).collect();
        let is_copy = others.iter().any(|other| is_of_old(other) && other.is_up);
        let own = client.seen[node].as_ref().filter(is_of_old);
        let mut lacks = Vec::new();
        if let Some(old) = &old
            && self.rule != Rule::RollbackNotNoticed
        {
            let known: Vec<_> = others.iter().map(|other| other.known()).collect();
            lacks = lacking(old, &known);
            let own = own.map(|own| own.record.change());
            lacks.extend(own.filter(|met| !old.knows(met)));
        }
        let met = others
            .iter()
            .map(|other| (other.record.id.clone(), other.record.change()));
        let met = met.collect();
        if let Some(old) = &mut old {
            old.is_durable |= self.rule == Rule::DurabilityNotNoted;
        }
        let mut durability = durability(server.config);
        durability.syncs &= !server.has_replica;
        let was_used = std::mem::replace(&mut server.is_used, true);
        let is_used = was_used && self.rule != Rule::FlushedBelieved;
        let is_believed = self.rule == Rule::YoungBelieved;
        let started = if is_believed { 0 } else { server.started };
        let look = Observation {
            run_id: &run_id,
            replication_id: &server.replication.to_string(),
            was_replica: server.was_replica && self.rule != Rule::PromotionIgnored,
            durability,
            unused_for: (self.are_here && !is_used).then(|| STEP * u32::from(now - started)),
            // The id is derived from the process, so that a wiped node gets a new id each time.
            new_id: run_id.replace(':', ""),
            is_copy,
            lacks,
            max_ttl: ttl(self.clients[number].ttl),
            age: STEP * u32::from(now - since),
            list: client.list.clone(),
            left: client.left.clone(),
            met,
            ..Observation::of_durable(micros(now))
        };
        let mut record = Record::after(old.as_ref(), &look);
        if self.rule == Rule::DeclarationKept {
            record.is_declared |= old.is_some_and(|old| old.is_declared && old.id == record.id);
        }
        client.handle_observed(node, record.clone(), now);
        server.data.record = Some(record);
    }

    /// Whether a node's answers count, as the client concludes it.
    pub(super) fn standing(
        &self,
        state: &State,
        number: usize,
        node: usize,
        purpose: Purpose,
    ) -> Standing {
        let max_ttl = ttl(self.clients[number].ttl);
        let is_left_out = |rules: &[Rule]| rules.contains(&self.rule);
        let known = |seen: &Option<Seen>| {
            let mut known = seen.as_ref()?.known();
            let record = known.record_mut();
            // A wiped node is also another node, which hides that another process made its record.
            let are_alike = is_left_out(&[Rule::MadeRecordBelieved, Rule::ServerNotNoticed]);
            if are_alike {
                record.lists.clear();
            }
            let is_of_another_process =
                record.broken_by == MemoryBreak::Made && !record.run.ends_with(":0");
            if is_left_out(&[Rule::MadeRecordBelieved]) && is_of_another_process {
                record.memory_since = 0;
            }
            if is_left_out(&[Rule::OwnTtlAlone]) {
                let announced = &mut record.announced;
                announced.retain(|ttl, _| *ttl == max_ttl.as_millis());
            }
            known.replaced = known.replaced.filter(|_| !are_alike);
            if is_left_out(&[Rule::TtlNotReadAgain]) {
                known.reading.sent = at(state.now);
            }
            Some(known)
        };
        let guard = RestartGuard {
            guarding: Guarding::On,
            clock_drift_factor: 0.0,
            eviction: Eviction::Refused,
            max_ttl,
            are_here: self.are_here,
        };
        let known = state.clients[number].seen.each_ref().map(known);
        let mut standing = guard.standing(node, &known, purpose);
        let counts = &mut standing.counts;
        if is_left_out(&[Rule::TooShort]) {
            counts.start = counts.start.ago(STEP + STEP / 2);
        }
        // Introducing nodes to each other requires observing them again as well.
        if is_left_out(&[Rule::ServerNotNoticed, Rule::TtlNotReadAgain]) {
            counts.end = Moment::NEVER;
        }
        standing
    }
}

impl Client {
    fn handle_observed(&mut self, node: usize, record: Record, now: u8) {
        let before = self.seen[node].take();
        let replaced = before.and_then(|before| {
            let is_same = before.record.id == record.id;
            if is_same { before.replaced } else { Some(now) }
        });
        self.seen[node] = Some(Seen {
            record,
            at: now,
            is_up: true,
            replaced,
            told: self.list.clone(),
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
        let list = NamedNodes::from(&*format!("2 of {}", ids.join(" ")));
        if list != self.list {
            self.left = std::mem::replace(&mut self.list, list);
        }
    }
}

impl Seen {
    fn known(&self) -> NodeView {
        let reading = ClockReading::at(at(self.at), micros(self.at));
        NodeView {
            is_up: self.is_up,
            replaced: self.replaced.map(at),
            ..NodeView::new(self.record.clone(), reading, self.told.clone())
        }
    }
}

impl State {
    pub(super) fn run_id(&self, server: usize) -> String {
        format!("{}:{}", SERVERS[server], self.servers[server].run)
    }
}

fn durability(config: Config) -> Durability {
    Durability {
        syncs: config == Config::Durable,
        ..Durability::FULL
    }
}

/// A client is about to ask for a lock.
pub(super) fn ask(lasts: u8, now: u8) -> Hold {
    Hold::exact(Quorum::majority(NODES), ttl(lasts), Fence::Off, at(now))
}

pub(super) fn ttl(steps: u8) -> Ttl {
    Ttl::from_duration(STEP * u32::from(steps))
}

pub(super) fn at(steps: u8) -> Moment {
    Moment::from_nanos(0) + STEP * u32::from(steps)
}

fn micros(steps: u8) -> u64 {
    u64::from(steps) * 10_000_000
}
