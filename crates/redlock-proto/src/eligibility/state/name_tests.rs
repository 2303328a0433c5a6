//! When a client follows host names to other servers.

use std::ops::Range;
use std::time::Duration;

use super::tests::{at, settings};
use crate::fixtures::{Client, Server, main_connection, side_connection};
use crate::types::NodeId;
use crate::{
    Action, CloseReason, ConnectionId, EligibilitySettings, Event, NameAction, NameEvent,
    NodeRecord, NodeSet, ProbeResult, Quorum, QuorumSize, UsedServer,
};
use Dns::{Changed, ChangedWithOutage, Flaky, Stale};
use Name::{Down, Foreign, Gone, Home, Known, Literal, New, Offline};
use Outcome::{Follows, Leaves, Stays};

/// The second at which DNS changes.
const CHANGE: u64 = 100;
/// The second at which a run ends.
const END: u64 = 300;
/// The seconds of the outage in [`ChangedWithOutage`].
const OUTAGE: Range<u64> = 150..200;

/// Where the name of a node leads after the change.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Name {
    /// To the connected server.
    Home,
    /// Nowhere: the lookup fails.
    Gone,
    /// To a server that is down.
    Down,
    /// To an empty server, which another client begins to use.
    New,
    /// To a server that has long been used with other nodes.
    Foreign,
    /// To a server that another client has used with one of our nodes.
    Known,
    /// The node is connected through an IP address.
    Literal,
    /// The node is not connected.
    Offline,
}

#[derive(Clone, Copy, Debug)]
enum Dns {
    Changed,
    /// A cache gives the other answers for 10 s of every 30.
    Stale,
    /// Every second lookup fails.
    Flaky,
    ChangedWithOutage,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Outcome {
    /// The client keeps its connections, and logs this many warnings.
    Stays(usize),
    /// The connection to this node ends, and no other.
    Follows(usize),
    /// All connections end at once.
    Leaves,
}

/// The bugs: a misled client followed some names, and its list shut out all correct clients. A
/// client waited for the name of a server that was down, and held locks beside new clients for
/// good. A client left so late that its lease outlasted the quarantine of the new servers.
#[test]
fn names_are_followed_to_known_servers_or_all_together() {
    let table: &[(Dns, &[Name], Outcome)] = &[
        // Stale answers
        (Stale, &[Known, Home, Home], Stays(0)),
        (Stale, &[Foreign, Foreign, Home], Stays(0)),
        (Stale, &[Foreign, Foreign, Gone], Stays(0)),
        (Stale, &[Foreign; 3], Stays(0)),
        (Stale, &[Foreign], Stays(0)),
        // Failed lookups
        (Changed, &[Gone; 3], Stays(0)),
        (Flaky, &[Known, Home, Home], Follows(0)),
        (ChangedWithOutage, &[Foreign, Foreign, Home], Stays(2)),
        // One misled client
        (Changed, &[Foreign, Home, Home], Stays(1)),
        (Changed, &[Foreign, Gone, Down], Stays(2)),
        (Changed, &[Foreign, Foreign, Home], Stays(2)),
        (Changed, &[Foreign, Foreign, Literal], Stays(2)),
        (Changed, &[Foreign, Foreign, Foreign, Gone, Home], Stays(3)),
        // One misled client that cannot tell its answers from a move
        (Changed, &[Foreign, Foreign, Gone], Leaves),
        (Changed, &[Foreign, Foreign, Down], Leaves),
        (Changed, &[Foreign; 3], Leaves),
        // Moved names
        (Changed, &[Known, Home, Home], Follows(0)),
        (Changed, &[Known, Literal, Literal], Follows(0)),
        (Changed, &[New, Home, Home], Stays(1)),
        (Changed, &[New, New, Home], Stays(2)),
        (Changed, &[New, Down, Down], Stays(3)),
        (Changed, &[New, Offline, Offline], Stays(1)),
        (Changed, &[New, New, Down, Down, Down], Stays(5)),
        (Changed, &[Down; 3], Stays(3)),
        (Changed, &[New, New, Down], Leaves),
        (Changed, &[New, New, Gone], Leaves),
        (Changed, &[New, New, Offline], Leaves),
        (Changed, &[New, New, New, Down, Gone], Leaves),
        (Changed, &[New; 3], Leaves),
        (Changed, &[New], Leaves),
    ];
    for &(dns, names, expected) in table {
        for timing in Timing::all() {
            let case = format!("{dns:?} {names:?} {timing:?}");
            let mut run = Run::new(dns, names, timing, Quorum::majority(names.len()));
            assert_eq!(run.finish(), expected, "{case}");
            if expected == Leaves && names.contains(&New) {
                let lease_end = run.second + 10;
                assert!(lease_end < timing.first_use + 22, "{lease_end}: {case}");
            }
        }
    }
}

#[test]
fn a_quorum_of_either_list_is_enough_during_a_membership_change() {
    let current = Quorum::of(NodeSet::first_n(3), QuorumSize::Majority).unwrap();
    let next = [2, 3, 4].map(NodeId).into_iter().collect();
    let quorum = current.with_next(next, QuorumSize::Majority).unwrap();
    for (names, expected) in [
        ([New, New, Down, Down, Down], Leaves),
        ([Down, Down, Down, New, New], Leaves),
        ([New, Down, Down, Down, New], Stays(5)),
        ([New, New, New, Home, Home], Stays(3)),
    ] {
        let mut run = Run::new(Changed, &names, Timing::PLAIN, quorum);
        assert_eq!(run.finish(), expected, "{names:?}");
    }
}

/// Only an open connection has a name check, so the client would wait for ever.
#[test]
fn a_node_that_is_still_connecting_does_not_keep_a_client_from_leaving() {
    let mut run = Run::new(
        Changed,
        &[New, New, Offline],
        Timing::PLAIN,
        Quorum::majority(3),
    );
    run.client
        .feed(main_connection(2), Event::Connecting, at(0));
    assert_eq!(run.finish(), Leaves);
}

/// The watchdog's connection is idle here, and a third one is still in its handshake.
#[test]
fn leaving_ends_every_connection_and_the_next_ones_begin_afresh() {
    let mut run = Run::new(Changed, &[New; 3], Timing::PLAIN, Quorum::majority(3));
    let probed = Event::Probed(ProbeResult::OneMaster);
    let client = &mut run.client;
    client.connect(side_connection(0), &mut run.servers[0], at(0));
    client.feed(side_connection(0), probed, at(0));
    client.feed(side_connection(1), Event::Connecting, at(0));
    assert_eq!(run.finish(), Leaves);
    assert!(run.is_closing(side_connection(0)) && run.is_closing(side_connection(1)));

    run.client.disconnect(0, at(run.second));
    let _ = (run.client).observe(0, &mut Server::declared_new(7), at(run.second));
    run.feed(0, NameEvent::OtherAddresses);
    run.feed(1, NameEvent::OtherAddresses);
    assert!(!run.is_closing(main_connection(0)));
}

/// A misled client has left for two other servers. DNS is corrected, and the client reconnects to
/// its third node first. Its mixed list must not inherit the age of the correct one there.
#[test]
fn a_client_that_has_left_does_not_shut_out_the_correct_clients_when_it_returns() {
    let names = [Foreign, Foreign, Down];
    let mut run = Run::new(Changed, &names, Timing::PLAIN, Quorum::majority(3));
    let mut correct = Client::new(settings(3), at(0));
    correct.observe_all(&mut run.servers, at(0));
    assert_eq!(run.finish(), Leaves);
    let misled = &mut run.client;
    (0..3).for_each(|node| misled.disconnect(node, at(1)));
    misled.observe_all(&mut [7, 8].map(Server::declared_new), at(1));

    let _ = misled.observe(2, &mut run.servers[2], at(2));
    correct.observe_all(&mut run.servers, at(2));
    assert!((0..3).all(|node| correct.grant_counts(node, at(2))));
}

/// The third name of a misled client leads home again just as the client leaves, and connects first.
/// The bug: the client announced its old list there again, whose age its mixed list then inherited.
#[test]
fn a_client_that_leaves_does_not_shut_out_the_correct_clients_if_one_name_leads_home() {
    let names = [Foreign, Foreign, Gone];
    let mut run = Run::new(Changed, &names, Timing::PLAIN, Quorum::majority(3));
    let mut correct = Client::new(settings(3), at(0));
    correct.observe_all(&mut run.servers, at(0));
    assert_eq!(run.finish(), Leaves);
    let misled = &mut run.client;
    (0..3).for_each(|node| misled.disconnect(node, at(1)));
    for _ in 0..2 {
        let _ = misled.observe(2, &mut run.servers[2], at(1));
    }
    let mut foreign = [7, 8].map(Server::declared_new);
    for second in 2..4 {
        misled.observe_all(&mut foreign, at(second));
        let _ = misled.observe(2, &mut run.servers[2], at(second));
    }
    correct.observe_all(&mut run.servers, at(4));
    assert!((0..3).all(|node| correct.grant_counts(node, at(4))));
}

/// When the lookups of a run take place, and when another client first uses the [`New`] servers.
#[derive(Clone, Copy, Debug)]
struct Timing {
    /// The second at which the check of the first name begins.
    start: u64,
    /// The seconds between the beginnings of the checks of two names.
    skew: u64,
    first_use: u64,
}

impl Timing {
    const PLAIN: Self = Self {
        start: 0,
        skew: 0,
        first_use: CHANGE,
    };

    fn all() -> impl Iterator<Item = Self> {
        let lookups = (0..10).flat_map(|start| [0, 3, 7].map(|skew| (start, skew)));
        lookups.flat_map(|(start, skew)| {
            [CHANGE, CHANGE + 5, CHANGE + 21].map(|first_use| Self {
                start,
                skew,
                first_use,
            })
        })
    }
}

/// A connected client whose name checks are driven as the library drives them.
struct Run<'a> {
    dns: Dns,
    names: &'a [Name],
    timing: Timing,
    client: Client,
    servers: Vec<Server>,
    second: u64,
    /// For each node, the second at which its name check began to wait.
    waiting_since: Vec<u64>,
    /// For each node, the number of its lookups.
    lookups: Vec<u64>,
    warnings: usize,
}

impl<'a> Run<'a> {
    fn new(dns: Dns, names: &'a [Name], timing: Timing, quorum: Quorum) -> Self {
        let count = names.len();
        let mut servers: Vec<_> = (1..=count as u64).map(Server::declared_new).collect();
        let ours = EligibilitySettings {
            quorum,
            ..settings(count)
        };
        let mut client = Client::new(ours, at(0));
        client.observe_all(&mut servers, at(0));
        if names[0] == Known {
            let former = std::mem::replace(&mut servers[0], Server::declared_new(9));
            Client::new(ours, at(0)).observe_all(&mut servers, at(0));
            servers[0] = former;
            client.observe_all(&mut servers, at(0));
        }
        for node in (0..count).filter(|node| names[*node] == Offline) {
            client.disconnect(node, at(0));
        }
        let starts = (0..count as u64).map(|node| timing.start + node * timing.skew);
        Self {
            dns,
            names,
            timing,
            client,
            servers,
            second: 0,
            waiting_since: starts.collect(),
            lookups: vec![0; count],
            warnings: 0,
        }
    }

    /// Runs until a connection ends, or until [`END`].
    fn finish(&mut self) -> Outcome {
        let nodes = 0..self.names.len();
        let connected: Vec<_> = nodes.filter(|node| self.names[*node] != Offline).collect();
        for second in 0..END {
            self.second = second;
            for &node in &connected {
                if self.names[node] != Literal && self.check_name(node) == NameAction::Follow {
                    return Follows(node);
                }
                let ids = connected.iter().map(|node| main_connection(*node));
                let closing = ids.filter(|id| self.is_closing(*id)).count();
                if closing > 0 {
                    assert_eq!(closing, connected.len());
                    return Leaves;
                }
            }
        }
        Stays(self.warnings)
    }

    /// Performs the actions that are due, and returns the next one.
    fn check_name(&mut self, node: usize) -> NameAction {
        loop {
            let action = self.client.machine.name_action(main_connection(node));
            let waited = Duration::from_secs(self.second.saturating_sub(self.waiting_since[node]));
            let event = match action {
                NameAction::Resolve(after) if after <= waited => self.resolve(node),
                NameAction::Identify if !self.is_closing(main_connection(node)) => {
                    self.identify(node)
                }
                NameAction::Resolve(_) | NameAction::Identify | NameAction::Follow => {
                    return action;
                }
            };
            self.waiting_since[node] = self.second;
            self.feed(node, event);
        }
    }

    fn resolve(&mut self, node: usize) -> NameEvent {
        self.lookups[node] += 1;
        if self.second < CHANGE {
            return NameEvent::SameServer;
        }
        let name = match self.dns {
            Stale if (self.second - CHANGE) % 30 >= 10 => Home,
            Flaky if self.lookups[node].is_multiple_of(2) => Gone,
            ChangedWithOutage if OUTAGE.contains(&self.second) => Gone,
            Changed | Stale | Flaky | ChangedWithOutage => self.names[node],
        };
        match name {
            Home | Literal | Offline => NameEvent::SameServer,
            Gone => NameEvent::LookupFailed,
            Down | New | Foreign | Known => NameEvent::OtherAddresses,
        }
    }

    fn identify(&self, node: usize) -> NameEvent {
        let (id, first_use) = match self.names[node] {
            New if self.timing.first_use <= self.second => (8, self.timing.first_use),
            Foreign => (8, 0),
            Known => (9, 0),
            Home | Gone | Down | New | Literal | Offline => return NameEvent::NoUsedServer,
        };
        let record = NodeRecord {
            id: format!("{id:016x}"),
            intact_since: first_use * 1_000_000,
            ..NodeRecord::default()
        };
        NameEvent::UsedServer(UsedServer::new(&record, self.second * 1_000_000))
    }

    fn feed(&mut self, node: usize, event: NameEvent) {
        let effects = (self.client.machine).handle_name_event(main_connection(node), event);
        self.warnings += usize::from(effects.warn_of_moved_name);
    }

    fn is_closing(&self, id: ConnectionId) -> bool {
        self.client.machine.action(id) == Action::Close(CloseReason::NamesMoved)
    }
}
