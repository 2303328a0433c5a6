//! Injection and healing of faults.

use std::sync::Arc;
use std::time::Duration;

use redlock_sim::{Data, Server, Snapshot};

use super::CALM_WIRE;
use super::clients::Client;
use super::fault_kind::{FaultKind, Loss};
use super::faults::{Fault, FaultTrigger, SENDING_MAX};
use super::locks::KEYS;
use super::network::{RouteState, SimServer, SimulatedNetwork};
use super::oracle::Oracle;

/// The interval at which [`FaultKind::DeleteKeys`] deletes the keys.
const DELETE_EVERY: Duration = Duration::from_millis(40);

/// Applies faults to the network, the servers and the clients of a run.
#[derive(Clone)]
pub(super) struct FaultInjector {
    pub(super) internet: Arc<SimulatedNetwork>,
    pub(super) clients: Vec<Arc<Client>>,
    pub(super) oracle: Arc<Oracle>,
    /// See [`WorldSize::observation_window`](super::faults::WorldSize::observation_window).
    pub(super) observed: Duration,
}

/// The state that is saved when a fault is injected, and is needed to heal it.
enum ActiveFault {
    /// Healing needs no saved state.
    Plainly,
    /// The server's data at the start of the fault.
    With(Snapshot),
    /// The index of the server to which the address led before the fault.
    From(usize),
    /// The index of the spare server that became a replica.
    Copied(usize),
    /// The fault was skipped, because no spare server was free or a server was down.
    NotAtAll,
}

impl FaultInjector {
    /// Waits for the fault's time and trigger, injects it, and heals it after its duration.
    pub(super) async fn play(self, fault: Fault) {
        let Fault { what, lasts, .. } = fault;
        let time = self.internet.time();
        tokio::time::sleep_until(time.at(fault.at)).await;
        if let FaultTrigger::AfterSending { client, pause } = fault.begins {
            let sent = tokio::time::timeout(SENDING_MAX, self.clients[client].sends()).await;
            tokio::time::sleep(if sent.is_ok() { pause } else { Duration::ZERO }).await;
        }
        self.oracle.handle_fault(what.kind(), &format!("{what:?}"));
        let context = self.begin(what, lasts);
        self.go_on(what, lasts).await;
        self.oracle.note(&format!("healed: {what:?}"));
        self.heal(what, context);
    }

    fn begin(&self, what: FaultKind, lasts: Duration) -> ActiveFault {
        match what {
            FaultKind::Cut {
                client,
                address,
                directions: [up, down],
            } => self.set(client, address, |state| state.is_open = [!up, !down]),
            FaultKind::Slow {
                client,
                address,
                longest,
            } => self.slow(client, address, longest, Duration::ZERO),
            FaultKind::SlowClient {
                client,
                longest,
                back,
            } => self.slow_all(client, longest, back),
            FaultKind::Stall { client, address } => {
                if let Some(sockets) = self.clients[client].sockets() {
                    sockets.stall(address, lasts);
                }
            }
            FaultKind::LateReplies { client, address } => {
                if let Some(sockets) = self.clients[client].sockets() {
                    sockets.delay_replies(address, lasts);
                }
            }
            FaultKind::Block(client) => self.clients[client].ambient().block(),
            FaultKind::Reset { client, address } => {
                if let Some(sockets) = self.clients[client].sockets() {
                    sockets.reset(address);
                }
            }
            FaultKind::Disconnect(server) => self.server(server).drop_connections(),
            FaultKind::Pause(server) => self.server(server).pause(true),
            FaultKind::Crash(server, _) => self.server(server).crash(),
            FaultKind::Restore(server) => {
                return ActiveFault::With(self.server(server).with(|server| server.snapshot()));
            }
            FaultKind::Full(server) => self.server(server).with(|server| server.set_full(true)),
            FaultKind::Evict(server) => self.set_policy(server, 100_000_000, "allkeys-lru"),
            FaultKind::Replica(server) => attach_replica(self.server(server)),
            FaultKind::Failover { address, .. } => return self.copy(address),
            FaultKind::Revoke(server, command) => self.server(server).with(|server| {
                for user in server.settings_mut().users.values_mut() {
                    user.denied.insert(command.to_owned());
                }
            }),
            FaultKind::Freeze(client) | FaultKind::StandStill(client) => {
                self.clients[client].ambient().freeze();
                self.open_wires(client, false);
            }
            FaultKind::Kill(client) => self.clients[client].kill(),
            FaultKind::Swap(address) => {
                let Some(spare) = self.internet.spare() else {
                    return ActiveFault::NotAtAll;
                };
                let before = self.internet.leads_to(address);
                self.lead(address, spare);
                return ActiveFault::From(before);
            }
            FaultKind::StepClock(server, by) => self.server(server).step_clock(by),
            FaultKind::SetClockBack(server, by) => self.server(server).set_clock_back(by),
            FaultKind::Delete => {}
        }
        ActiveFault::Plainly
    }

    /// Waits for the duration of the fault, and meanwhile evicts or deletes keys if the fault calls
    /// for it.
    async fn go_on(&self, what: FaultKind, lasts: Duration) {
        if let FaultKind::Evict(server) = what {
            let first = self.observed.min(lasts);
            tokio::time::sleep(first).await;
            let server = self.server(server);
            self.oracle.note("the locks are evicted");
            let now = server.wall();
            for key in &*KEYS {
                server.with(|state| state.evict(0, key.as_bytes(), now));
            }
            tokio::time::sleep(lasts - first).await;
        } else if what == FaultKind::Delete {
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

    fn heal(&self, what: FaultKind, context: ActiveFault) {
        let RouteState {
            longest,
            back,
            is_open,
            ..
        } = CALM_WIRE;
        match what {
            FaultKind::Cut {
                client, address, ..
            } => self.set(client, address, |state| state.is_open = is_open),
            FaultKind::Slow {
                client, address, ..
            } => self.slow(client, address, longest, back),
            FaultKind::SlowClient { client, .. } => self.slow_all(client, longest, back),
            FaultKind::Block(client) => self.clients[client].ambient().unblock(),
            FaultKind::Stall { .. }
            | FaultKind::LateReplies { .. }
            | FaultKind::Reset { .. }
            | FaultKind::Disconnect(_)
            | FaultKind::Kill(_)
            | FaultKind::StepClock(..)
            | FaultKind::SetClockBack(..)
            | FaultKind::Delete => {}
            FaultKind::Pause(server) => self.server(server).pause(false),
            FaultKind::Crash(server, loss) => {
                let server = self.server(server);
                server.restart(match loss {
                    Loss::Nothing => Data::Kept,
                    Loss::LastSecond => server.lost_second(),
                    Loss::Everything => Data::Wiped,
                });
                self.excuse(server);
            }
            FaultKind::Restore(server) => {
                if let ActiveFault::With(snapshot) = context {
                    let server = self.server(server);
                    server.crash();
                    server.restart(Data::Saved(snapshot));
                    self.excuse(server);
                }
            }
            FaultKind::Full(server) => self.server(server).with(|server| server.set_full(false)),
            FaultKind::Evict(server) => self.set_policy(server, 0, "noeviction"),
            FaultKind::Replica(server) => self.server(server).with(Server::detach_replica),
            FaultKind::Failover { address, lag } => self.promote(address, lag, &context),
            FaultKind::Revoke(server, command) => self.server(server).with(|server| {
                for user in server.settings_mut().users.values_mut() {
                    user.denied.remove(command);
                }
            }),
            FaultKind::Freeze(client) | FaultKind::StandStill(client) => {
                let machine = Arc::clone(&self.clients[client]);
                let ambient = machine.ambient();
                if let FaultKind::Freeze(_) = what {
                    ambient.thaw();
                } else {
                    ambient.thaw_machine();
                }
                self.open_wires(client, true);
                // Varies whether the replies that arrived during the pause are read before or after
                // the workload resumes.
                let reads_replies_first = self.internet.time().now().as_micros().is_multiple_of(2);
                let pause = Duration::from_millis(if reads_replies_first { 2 } else { 0 });
                tokio::spawn(async move {
                    tokio::time::sleep(pause).await;
                    machine.ambient().wake();
                });
            }
            FaultKind::Swap(address) => {
                if let ActiveFault::From(before) = context
                    && self.internet.is_free(before)
                    && !self.server(before).is_replica()
                {
                    self.lead(address, before);
                }
            }
        }
    }

    /// Makes a spare server a replica of the server at `address`.
    fn copy(&self, address: usize) -> ActiveFault {
        let Some(spare) = self.internet.spare() else {
            return ActiveFault::NotAtAll;
        };
        let (master, replica) = (self.internet.server_at(address), self.server(spare));
        if ![master, replica]
            .iter()
            .all(|server| server.with(|server| server.is_up()))
        {
            return ActiveFault::NotAtAll;
        }
        attach_replica(master);
        replica.follow(master, Duration::ZERO);
        ActiveFault::Copied(spare)
    }

    /// Crashes the master and promotes its replica, which takes over the address. The old master
    /// restarts as a spare server.
    fn promote(&self, address: usize, lag: Duration, context: &ActiveFault) {
        let ActiveFault::Copied(number) = *context else {
            return;
        };
        let master = self.internet.server_at(address);
        let replica = self.server(number);
        let is_replica_ready = replica.with(|replica| replica.is_up() && replica.is_replica());
        if !is_replica_ready || !self.internet.is_free(number) {
            return;
        }
        replica.follow(master, lag);
        master.crash();
        replica.with(Server::promote);
        self.lead(address, number);
        master.restart(Data::Kept);
    }

    fn lead(&self, address: usize, server: usize) {
        // A release that is in flight may reach the wrong server.
        self.excuse(self.internet.server_at(address));
        self.internet.lead(address, server);
        self.excuse(self.server(server));
    }

    /// Tells the oracle that the lock keys now on `server` may outlive their release, until their
    /// TTL expires. No client can prevent that: the server's data predates the release, or the
    /// release goes to another server.
    fn excuse(&self, server: &SimServer) {
        let holders = KEYS.iter().flat_map(|key| server.holders(key));
        holders.for_each(|holder| self.oracle.excuse(holder));
    }

    fn server(&self, server: usize) -> &Arc<SimServer> {
        &self.internet.servers()[server]
    }

    fn set(&self, client: usize, address: usize, change: impl FnOnce(&mut RouteState)) {
        self.internet.wire((client, address)).change(change);
    }

    fn slow(&self, client: usize, address: usize, longest: Duration, back: Duration) {
        self.set(client, address, |state| {
            (state.longest, state.back) = (longest, back);
        });
    }

    /// Sets the delays of the client's routes to all addresses.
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

/// Makes `master` report a replica. No replica server exists, because clients see only what the
/// master reports.
fn attach_replica(master: &SimServer) {
    let now = master.wall();
    master.with(|master| drop(master.attach_replica("of nobody", now)));
}
