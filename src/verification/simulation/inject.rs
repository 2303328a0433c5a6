//! Injection and healing of faults.

use std::sync::Arc;
use std::time::Duration;

use redlock_sim::{Data, Server, Snapshot};

use super::CALM_WIRE;
use super::clients::Client;
use super::fault_kind::{Loss, What};
use super::faults::{Begins, Fault, SENDING_MAX};
use super::locks::KEYS;
use super::network::{Internet, SimServer, WireState};
use super::oracle::Oracle;

/// How often keys are deleted.
const DELETE_EVERY: Duration = Duration::from_millis(40);

/// What faults are played on.
#[derive(Clone)]
pub(super) struct Stage {
    pub(super) internet: Arc<Internet>,
    pub(super) clients: Vec<Arc<Client>>,
    pub(super) oracle: Arc<Oracle>,
    /// See [`Size`](super::faults::Size).
    pub(super) observed: Duration,
}

/// What healing a fault needs to know.
enum Begun {
    Plainly,
    With(Snapshot),
    /// The address led there before.
    From(usize),
    /// The replica is there.
    Copied(usize),
    NotAtAll,
}

impl Stage {
    pub(super) async fn play(self, fault: Fault) {
        let Fault { what, lasts, .. } = fault;
        let time = self.internet.time();
        tokio::time::sleep_until(time.at(fault.at)).await;
        if let Begins::AfterSending { client, pause } = fault.begins {
            let sent = tokio::time::timeout(SENDING_MAX, self.clients[client].sends()).await;
            tokio::time::sleep(if sent.is_ok() { pause } else { Duration::ZERO }).await;
        }
        self.oracle.handle_fault(what.kind(), &format!("{what:?}"));
        let begun = self.begin(what, lasts);
        self.go_on(what, lasts).await;
        self.oracle.note(&format!("healed: {what:?}"));
        self.heal(what, begun);
    }

    fn begin(&self, what: What, lasts: Duration) -> Begun {
        match what {
            What::Cut {
                client,
                address,
                directions: [up, down],
            } => self.set(client, address, |state| state.is_open = [!up, !down]),
            What::Slow {
                client,
                address,
                longest,
            } => self.slow(client, address, longest, Duration::ZERO),
            What::SlowClient {
                client,
                longest,
                back,
            } => self.slow_all(client, longest, back),
            What::Stall { client, address } => {
                if let Some(sockets) = self.clients[client].sockets() {
                    sockets.stall(address, lasts);
                }
            }
            What::LateReplies { client, address } => {
                if let Some(sockets) = self.clients[client].sockets() {
                    sockets.delay_replies(address, lasts);
                }
            }
            What::Block(client) => self.clients[client].ambient().block(),
            What::Reset { client, address } => {
                if let Some(sockets) = self.clients[client].sockets() {
                    sockets.reset(address);
                }
            }
            What::Disconnect(server) => self.server(server).drop_connections(),
            What::Pause(server) => self.server(server).pause(true),
            What::Crash(server, _) => self.server(server).crash(),
            What::Restore(server) => {
                return Begun::With(self.server(server).with(|server| server.snapshot()));
            }
            What::Full(server) => self.server(server).with(|server| server.set_full(true)),
            What::Evict(server) => self.set_policy(server, 100_000_000, "allkeys-lru"),
            What::Replica(server) => attach_replica(self.server(server)),
            What::Failover { address, .. } => return self.copy(address),
            What::Revoke(server, command) => self.server(server).with(|server| {
                for user in server.settings_mut().users.values_mut() {
                    user.denied.insert(command.to_owned());
                }
            }),
            What::Freeze(client) | What::StandStill(client) => {
                self.clients[client].ambient().freeze();
                self.open_wires(client, false);
            }
            What::Kill(client) => self.clients[client].kill(),
            What::Swap(address) => {
                let Some(spare) = self.internet.spare() else {
                    return Begun::NotAtAll;
                };
                let before = self.internet.leads_to(address);
                self.lead(address, spare);
                return Begun::From(before);
            }
            What::StepClock(server, by) => self.server(server).step_clock(by),
            What::SetClockBack(server, by) => self.server(server).set_clock_back(by),
            What::Delete => {}
        }
        Begun::Plainly
    }

    async fn go_on(&self, what: What, lasts: Duration) {
        if let What::Evict(server) = what {
            let first = self.observed.min(lasts);
            tokio::time::sleep(first).await;
            let server = self.server(server);
            self.oracle.note("the locks are evicted");
            let now = server.wall();
            for key in &*KEYS {
                server.with(|state| state.evict(0, key.as_bytes(), now));
            }
            tokio::time::sleep(lasts - first).await;
        } else if what == What::Delete {
            let time = self.internet.time();
            let end = time.now() + lasts;
            while time.now() < end {
                let servers = self.internet.servers().iter();
                servers.for_each(|server| server.delete(&KEYS));
                tokio::time::sleep(DELETE_EVERY).await;
            }
        } else {
            tokio::time::sleep(lasts).await;
        }
    }

    fn heal(&self, what: What, begun: Begun) {
        let WireState {
            longest,
            back,
            is_open,
            ..
        } = CALM_WIRE;
        match what {
            What::Cut {
                client, address, ..
            } => self.set(client, address, |state| state.is_open = is_open),
            What::Slow {
                client, address, ..
            } => self.slow(client, address, longest, back),
            What::SlowClient { client, .. } => self.slow_all(client, longest, back),
            What::Block(client) => self.clients[client].ambient().unblock(),
            What::Stall { .. }
            | What::LateReplies { .. }
            | What::Reset { .. }
            | What::Disconnect(_)
            | What::Kill(_)
            | What::StepClock(..)
            | What::SetClockBack(..)
            | What::Delete => {}
            What::Pause(server) => self.server(server).pause(false),
            What::Crash(server, loss) => {
                let server = self.server(server);
                server.restart(match loss {
                    Loss::Nothing => Data::Kept,
                    Loss::LastSecond => server.lost_second(),
                    Loss::Everything => Data::Wiped,
                });
                self.excuse(server);
            }
            What::Restore(server) => {
                if let Begun::With(snapshot) = begun {
                    let server = self.server(server);
                    server.crash();
                    server.restart(Data::Saved(snapshot));
                    self.excuse(server);
                }
            }
            What::Full(server) => self.server(server).with(|server| server.set_full(false)),
            What::Evict(server) => self.set_policy(server, 0, "noeviction"),
            What::Replica(server) => self.server(server).with(Server::detach_replica),
            What::Failover { address, lag } => self.promote(address, lag, &begun),
            What::Revoke(server, command) => self.server(server).with(|server| {
                for user in server.settings_mut().users.values_mut() {
                    user.denied.remove(command);
                }
            }),
            What::Freeze(client) | What::StandStill(client) => {
                let machine = Arc::clone(&self.clients[client]);
                let ambient = machine.ambient();
                if let What::Freeze(_) = what {
                    ambient.thaw();
                } else {
                    ambient.thaw_machine();
                }
                self.open_wires(client, true);
                // The answers that have come meanwhile are read before or after the work goes on.
                let is_after = self.internet.time().now().as_micros().is_multiple_of(2);
                let pause = Duration::from_millis(if is_after { 2 } else { 0 });
                tokio::spawn(async move {
                    tokio::time::sleep(pause).await;
                    machine.ambient().wake();
                });
            }
            What::Swap(address) => {
                if let Begun::From(before) = begun
                    && self.internet.is_free(before)
                    && !self.server(before).is_replica()
                {
                    self.lead(address, before);
                }
            }
        }
    }

    /// Makes a spare server a replica of the one at the address.
    fn copy(&self, address: usize) -> Begun {
        let Some(spare) = self.internet.spare() else {
            return Begun::NotAtAll;
        };
        let (master, replica) = (self.internet.server_at(address), self.server(spare));
        if ![master, replica]
            .iter()
            .all(|server| server.with(|server| server.is_up()))
        {
            return Begun::NotAtAll;
        }
        attach_replica(master);
        replica.follow(master, Duration::ZERO);
        Begun::Copied(spare)
    }

    /// The master dies, and its replica takes its place. The master comes back later as a server that nobody
    /// uses.
    fn promote(&self, address: usize, lag: Duration, begun: &Begun) {
        let Begun::Copied(number) = *begun else {
            return;
        };
        let master = self.internet.server_at(address);
        let replica = self.server(number);
        let is_there = replica.with(|replica| replica.is_up() && replica.is_replica());
        if !is_there || !self.internet.is_free(number) {
            return;
        }
        replica.follow(master, lag);
        master.crash();
        replica.with(Server::promote);
        self.lead(address, number);
        master.restart(Data::Kept);
    }

    fn lead(&self, address: usize, server: usize) {
        // A release that is under way goes to the wrong server.
        self.excuse(self.internet.server_at(address));
        self.internet.lead(address, server);
        self.excuse(self.server(server));
    }

    /// A server has a lock that was released, or will be, and nobody can know: its data is from before the
    /// release, or the release goes to another server. The lock lasts for its TTL.
    fn excuse(&self, server: &SimServer) {
        let holders = KEYS.iter().flat_map(|key| server.holders(key));
        holders.for_each(|holder| self.oracle.excuse(holder));
    }

    fn server(&self, server: usize) -> &Arc<SimServer> {
        &self.internet.servers()[server]
    }

    fn set(&self, client: usize, address: usize, change: impl FnOnce(&mut WireState)) {
        self.internet.wire((client, address)).change(change);
    }

    fn slow(&self, client: usize, address: usize, longest: Duration, back: Duration) {
        self.set(client, address, |state| {
            (state.longest, state.back) = (longest, back);
        });
    }

    /// The same to all addresses.
    fn slow_all(&self, client: usize, longest: Duration, back: Duration) {
        let addresses = 0..self.internet.addresses();
        addresses.for_each(|address| self.slow(client, address, longest, back));
    }

    fn open_wires(&self, client: usize, is_open: bool) {
        for address in 0..self.internet.addresses() {
            self.set(client, address, |state| state.is_open = [is_open; 2]);
        }
    }

    fn set_policy(&self, server: usize, max_memory: u64, policy: &str) {
        self.server(server).with(|server| {
            let settings = server.settings_mut();
            settings.max_memory = max_memory;
            policy.clone_into(&mut settings.max_memory_policy);
        });
    }
}

/// Only what the master tells of its replica matters.
fn attach_replica(master: &SimServer) {
    let now = master.wall();
    master.with(|master| drop(master.attach_replica("of nobody", now)));
}
