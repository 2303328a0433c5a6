//! Injection and healing of faults.

use std::sync::Arc;
use std::time::Duration;

use redlock_sim::{Data, Server, Snapshot};

use super::clients::Client;
use super::fault_kind::{DataLoss, FaultKind};
use super::fault_schedule::{Fault, FaultTrigger, TRIGGER_WAIT_MAX};
use super::locks::LOCK_KEYS;
use super::network::{RouteState, SimServer, SimulatedNetwork};
use crate::verification::simulation::HEALTHY_ROUTE;
use crate::verification::simulation::oracles::safety::Oracle;

/// The interval at which [`FaultKind::DeleteKeys`] deletes the keys.
const DELETE_EVERY: Duration = Duration::from_millis(40);

/// Applies faults to the network, the servers and the clients of a run.
#[derive(Clone)]
pub(crate) struct FaultInjector {
    pub(crate) network: Arc<SimulatedNetwork>,
    pub(crate) clients: Vec<Arc<Client>>,
    pub(crate) oracle: Arc<Oracle>,
    /// See [`WorldSize::observation_window`](super::fault_schedule::WorldSize::observation_window).
    pub(crate) observation_window: Duration,
}

/// The state that is saved when a fault is injected, and is needed to heal it.
enum HealingContext {
    /// Healing needs no saved state.
    Empty,
    /// The server's data at the start of the fault.
    Backup(Snapshot),
    /// The index of the server to which the address led before the fault.
    PreviousServer(usize),
    /// The index of the spare server that became a replica.
    Replica(usize),
    /// The fault was skipped, because no spare server was free or a server was down.
    NotInjected,
}

impl FaultInjector {
    /// Waits for the fault's time and trigger, injects it, and heals it after its duration.
    pub(crate) async fn inject_and_heal(self, fault: Fault) {
        let Fault {
            kind: what, lasts, ..
        } = fault;
        let time = self.network.time();
        tokio::time::sleep_until(time.to_instant(fault.at)).await;
        if let FaultTrigger::AfterSending { client, pause } = fault.trigger {
            let sent =
                tokio::time::timeout(TRIGGER_WAIT_MAX, self.clients[client].wait_for_next_send())
                    .await;
            tokio::time::sleep(if sent.is_ok() { pause } else { Duration::ZERO }).await;
        }
        self.oracle.record_fault(what.label(), &format!("{what:?}"));
        let context = self.inject(what, lasts);
        self.sustain_fault(what, lasts).await;
        self.oracle.log(&format!("healed: {what:?}"));
        self.heal(what, context);
    }

    fn inject(&self, what: FaultKind, lasts: Duration) -> HealingContext {
        match what {
            FaultKind::Partition {
                client,
                address,
                directions: [up, down],
            } => self.update_route(client, address, |state| state.is_open = [!up, !down]),
            FaultKind::SlowRoute {
                client,
                address,
                longest,
            } => self.set_route_delay(client, address, longest, Duration::ZERO),
            FaultKind::SlowClient {
                client,
                longest,
                back,
            } => self.set_all_route_delays(client, longest, back),
            FaultKind::Stall { client, address } => {
                if let Some(sockets) = self.clients[client].sockets() {
                    sockets.stall_connections(address, lasts);
                }
            }
            FaultKind::LateReplies { client, address } => {
                if let Some(sockets) = self.clients[client].sockets() {
                    sockets.delay_replies(address, lasts);
                }
            }
            FaultKind::BlockRuntime(client) => self.clients[client].env().block_runtime(),
            FaultKind::Reset { client, address } => {
                if let Some(sockets) = self.clients[client].sockets() {
                    sockets.reset_connections(address);
                }
            }
            FaultKind::Disconnect(server) => self.server(server).drop_connections(),
            FaultKind::PauseServer(server) => self.server(server).set_paused(true),
            FaultKind::SlowServer(server, cost) => self.server(server).set_command_cost(cost),
            FaultKind::Burst(client, calls) => self.clients[client].request_burst(calls),
            FaultKind::Crash(server, _) => self.server(server).crash(),
            FaultKind::RestoreBackup(server) => {
                return HealingContext::Backup(
                    self.server(server).with(|server| server.snapshot()),
                );
            }
            FaultKind::Flush(server) => self.server(server).with(Server::flush),
            FaultKind::RestartBehindProxy(server) => {
                let server = self.server(server);
                let now = server.wall_time();
                server.with(|server| server.restart_behind_proxy(now));
            }
            FaultKind::OutOfMemory(server) => {
                self.server(server).with(|server| server.set_full(true));
            }
            FaultKind::Evict(server) => {
                self.set_eviction_policy(server, 100_000_000, "allkeys-lru");
            }
            FaultKind::AttachReplica(server) => attach_dummy_replica(self.server(server)),
            FaultKind::Failover { address, .. } => return self.start_replica_on_spare(address),
            FaultKind::RevokeCommand(server, command) => self.server(server).with(|server| {
                for user in server.settings_mut().users.values_mut() {
                    user.denied.insert(command.to_owned());
                }
            }),
            FaultKind::PauseProcess(client) | FaultKind::FreezeMachine(client) => {
                self.clients[client].env().pause();
                self.set_io_paused(client, true);
            }
            FaultKind::KillClient(client) => self.clients[client].kill(),
            FaultKind::SwapServer(address) => {
                let Some(spare) = self.network.find_spare_master() else {
                    return HealingContext::NotInjected;
                };
                let before = self.network.server_index_at(address);
                self.switch_address_to_server(address, spare);
                return HealingContext::PreviousServer(before);
            }
            FaultKind::StepClock(server, by) => self.server(server).step_clock_forward(by),
            FaultKind::SetClockBack(server, by) => self.server(server).step_clock_back(by),
            FaultKind::DeleteKeys => {}
        }
        HealingContext::Empty
    }

    /// Waits for the duration of the fault, and meanwhile evicts or deletes keys if the fault calls
    /// for it.
    async fn sustain_fault(&self, what: FaultKind, lasts: Duration) {
        if let FaultKind::Evict(server) = what {
            let first = self.observation_window.min(lasts);
            tokio::time::sleep(first).await;
            let server = self.server(server);
            self.oracle.log("the locks are evicted");
            let now = server.wall_time();
            for key in &*LOCK_KEYS {
                server.with(|state| state.evict(0, key.as_bytes(), now));
            }
            tokio::time::sleep(lasts - first).await;
        } else if what == FaultKind::DeleteKeys {
            let time = self.network.time();
            let end = time.now() + lasts;
            while time.now() < end {
                let servers = self.network.servers().iter();
                servers.for_each(|server| server.delete_keys(&LOCK_KEYS));
                tokio::time::sleep(DELETE_EVERY).await;
            }
        } else {
            tokio::time::sleep(lasts).await;
        }
    }

    fn heal(&self, what: FaultKind, context: HealingContext) {
        let RouteState {
            delay_max: longest,
            extra_reply_delay: back,
            is_open,
            ..
        } = HEALTHY_ROUTE;
        match what {
            FaultKind::Partition {
                client, address, ..
            } => self.update_route(client, address, |state| state.is_open = is_open),
            FaultKind::SlowRoute {
                client, address, ..
            } => self.set_route_delay(client, address, longest, back),
            FaultKind::SlowClient { client, .. } => {
                self.set_all_route_delays(client, longest, back);
            }
            FaultKind::BlockRuntime(client) => self.clients[client].env().unblock_runtime(),
            FaultKind::Stall { .. }
            | FaultKind::LateReplies { .. }
            | FaultKind::Reset { .. }
            | FaultKind::Disconnect(_)
            | FaultKind::Flush(_)
            | FaultKind::RestartBehindProxy(_)
            | FaultKind::KillClient(_)
            | FaultKind::Burst(..)
            | FaultKind::StepClock(..)
            | FaultKind::SetClockBack(..)
            | FaultKind::DeleteKeys => {}
            FaultKind::PauseServer(server) => self.server(server).set_paused(false),
            FaultKind::SlowServer(server, _) => {
                self.server(server).set_command_cost(Duration::ZERO);
            }
            FaultKind::Crash(server, loss) => {
                let server = self.server(server);
                server.restart(match loss {
                    DataLoss::Nothing => Data::Kept,
                    DataLoss::LastSecond => server.data_after_power_loss(),
                    DataLoss::Everything => Data::Wiped,
                });
                self.tolerate_stale_keys(server);
            }
            FaultKind::RestoreBackup(server) => {
                if let HealingContext::Backup(snapshot) = context {
                    let server = self.server(server);
                    server.crash();
                    server.restart(Data::Saved(snapshot));
                    self.tolerate_stale_keys(server);
                }
            }
            FaultKind::OutOfMemory(server) => {
                self.server(server).with(|server| server.set_full(false));
            }
            FaultKind::Evict(server) => self.set_eviction_policy(server, 0, "noeviction"),
            FaultKind::AttachReplica(server) => self.server(server).with(Server::detach_replica),
            FaultKind::Failover { address, lag } => {
                self.fail_over_to_replica(address, lag, &context);
            }
            FaultKind::RevokeCommand(server, command) => self.server(server).with(|server| {
                for user in server.settings_mut().users.values_mut() {
                    user.denied.remove(command);
                }
            }),
            FaultKind::PauseProcess(client) | FaultKind::FreezeMachine(client) => {
                let machine = Arc::clone(&self.clients[client]);
                let env = machine.env();
                if let FaultKind::PauseProcess(_) = what {
                    env.resume_process();
                } else {
                    env.resume_machine();
                }
                self.set_io_paused(client, false);
                // Varies whether the replies that arrived during the pause are read before or after
                // the workload resumes.
                let reads_replies_first = self.network.time().now().as_micros().is_multiple_of(2);
                let pause = Duration::from_millis(if reads_replies_first { 2 } else { 0 });
                tokio::spawn(async move {
                    tokio::time::sleep(pause).await;
                    machine.env().wake_suspended_tasks();
                });
            }
            FaultKind::SwapServer(address) => {
                if let HealingContext::PreviousServer(before) = context
                    && self.network.has_no_address(before)
                    && !self.server(before).is_replica()
                {
                    self.switch_address_to_server(address, before);
                }
            }
        }
    }

    /// Makes a spare server a replica of the server at `address`.
    fn start_replica_on_spare(&self, address: usize) -> HealingContext {
        let Some(spare) = self.network.find_spare_master() else {
            return HealingContext::NotInjected;
        };
        let (master, replica) = (self.network.server_at(address), self.server(spare));
        if ![master, replica]
            .iter()
            .all(|server| server.with(|server| server.is_up()))
        {
            return HealingContext::NotInjected;
        }
        attach_dummy_replica(master);
        replica.replicate_from(master, Duration::ZERO);
        HealingContext::Replica(spare)
    }

    /// Crashes the master and promotes its replica, which takes over the address. The old master
    /// restarts as a spare server.
    fn fail_over_to_replica(&self, address: usize, lag: Duration, context: &HealingContext) {
        let HealingContext::Replica(number) = *context else {
            return;
        };
        let master = self.network.server_at(address);
        let replica = self.server(number);
        let is_replica_ready = replica.with(|replica| replica.is_up() && replica.is_replica());
        if !is_replica_ready || !self.network.has_no_address(number) {
            return;
        }
        replica.replicate_from(master, lag);
        master.crash();
        replica.with(Server::promote);
        self.switch_address_to_server(address, number);
        master.restart(Data::Kept);
    }

    fn switch_address_to_server(&self, address: usize, server: usize) {
        // A release that is in flight may reach the wrong server, so keys may remain on both.
        self.tolerate_stale_keys(self.network.server_at(address));
        self.network.disconnect_and_redirect(address, server);
        self.tolerate_stale_keys(self.server(server));
    }

    /// Tells the oracle that the lock keys now on `server` may outlive their release, until their
    /// TTL expires. No client can prevent that: the server's data predates the release, or the
    /// release goes to another server.
    fn tolerate_stale_keys(&self, server: &SimServer) {
        let holders = LOCK_KEYS.iter().flat_map(|key| server.holder_tokens(key));
        holders.for_each(|holder| self.oracle.tolerate_leftover_key(holder));
    }

    fn server(&self, server: usize) -> &Arc<SimServer> {
        &self.network.servers()[server]
    }

    fn update_route(&self, client: usize, address: usize, change: impl FnOnce(&mut RouteState)) {
        self.network.route((client, address)).modify(change);
    }

    fn set_route_delay(&self, client: usize, address: usize, longest: Duration, back: Duration) {
        self.update_route(client, address, |state| {
            (state.delay_max, state.extra_reply_delay) = (longest, back);
        });
    }

    /// Sets the delays of the client's routes to all addresses.
    fn set_all_route_delays(&self, client: usize, longest: Duration, back: Duration) {
        let addresses = 0..self.network.address_count();
        addresses.for_each(|address| self.set_route_delay(client, address, longest, back));
    }

    fn set_io_paused(&self, client: usize, is_paused: bool) {
        for address in 0..self.network.address_count() {
            self.update_route(client, address, |state| state.is_open = [!is_paused; 2]);
        }
        if let Some(sockets) = self.clients[client].sockets() {
            sockets.set_paused(is_paused);
        }
    }

    fn set_eviction_policy(&self, server: usize, max_memory: u64, policy: &str) {
        self.server(server).with(|server| {
            let settings = server.settings_mut();
            settings.max_memory = max_memory;
            policy.clone_into(&mut settings.max_memory_policy);
        });
    }
}

/// Makes `master` report a replica. No replica server exists, because clients see only what the
/// master reports.
fn attach_dummy_replica(master: &SimServer) {
    let now = master.wall_time();
    master.with(|master| drop(master.attach_replica("of nobody", now)));
}
