//! The node faults in the restart guard model.

use super::observing::moment_at;
use super::{DataLoss, Dataset, Fault, Message, Persistence, State};

impl State {
    /// Applies a fault; `None` if the fault is impossible.
    pub(super) fn apply_fault(&mut self, fault: Fault) -> Option<()> {
        match fault {
            Fault::Observe(..) => None,
            Fault::Restart(node, lost, config) => self.restart(node, lost, config),
            Fault::Flush(node) => {
                self.servers[self.server_of_node[node]].data = Dataset {
                    record: None,
                    key: None,
                };
                Some(())
            }
            Fault::RestartBehindProxy(node) => {
                self.replace_process(node);
                self.apply_fault(Fault::Flush(node))
            }
            Fault::AttachReplica(node) => self.attach_replica(node),
            Fault::PromoteReplica(node) => self.promote_replica(node),
            Fault::ReplaceServer(node, server) => self.replace_server(node, server),
            Fault::SaveSnapshot(node) => {
                self.snapshot = Some(self.servers[self.server_of_node[node]].data.clone());
                Some(())
            }
            Fault::LoadSnapshot(node) => self.restart_from_snapshot(node),
        }
    }

    fn restart(&mut self, node: usize, lost: DataLoss, config: Persistence) -> Option<()> {
        let server = self.server_of_node[node];
        if !self.is_process_observed(server) && self.servers[server].was_replica {
            return None;
        }
        let data = self.servers[server].data.clone();
        let data = match (lost, self.servers[server].config) {
            (DataLoss::Nothing, _) => data,
            (DataLoss::Locks, Persistence::NotDurable) => Dataset { key: None, ..data },
            // A durable server loses all of its data or none of it.
            (DataLoss::Locks, Persistence::Durable) => return None,
            (DataLoss::All, _) => Dataset {
                record: None,
                key: None,
            },
        };
        self.start_new_process(node);
        self.servers[server].data = data;
        self.servers[server].config = config;
        Some(())
    }

    fn attach_replica(&mut self, node: usize) -> Option<()> {
        let server = &mut self.servers[self.server_of_node[node]];
        let is_first = !std::mem::replace(&mut server.has_replica, true);
        server.was_replica = false;
        server.replication_id += 1;
        is_first.then_some(())
    }

    fn promote_replica(&mut self, node: usize) -> Option<()> {
        let server = self.server_of_node[node];
        if !self.servers[server].has_replica {
            return None;
        }
        self.start_new_process(node);
        let server = &mut self.servers[server];
        server.was_replica = true;
        server.data.key = None;
        Some(())
    }

    fn replace_server(&mut self, node: usize, server: usize) -> Option<()> {
        if self.server_of_node.contains(&server) {
            return None;
        }
        self.disconnect_clients(node);
        self.server_of_node[node] = server;
        Some(())
    }

    fn restart_from_snapshot(&mut self, node: usize) -> Option<()> {
        let server = self.server_of_node[node];
        let saved = self.snapshot.clone()?;
        let latest = &self.servers[server].data.record.as_ref()?.run;
        if saved
            .record
            .as_ref()
            .is_some_and(|record| record.run == *latest)
        {
            return None;
        }
        self.start_new_process(node);
        self.servers[server].data = saved;
        Some(())
    }

    /// Whether a client has observed the server's current process.
    fn is_process_observed(&self, server: usize) -> bool {
        let record = self.servers[server].data.record.as_ref();
        record.is_some_and(|record| record.run == self.run_id(server))
    }

    fn start_new_process(&mut self, node: usize) {
        self.disconnect_clients(node);
        self.replace_process(node);
    }

    fn replace_process(&mut self, node: usize) {
        let server = &mut self.servers[self.server_of_node[node]];
        server.run += 1;
        (server.started, server.is_used) = (self.now, false);
        server.replication_id += 1;
        (server.was_replica, server.has_replica) = (false, false);
    }

    /// Closes all clients' connections to a node. Pending commands are lost, and each client must
    /// observe the node again before using it.
    fn disconnect_clients(&mut self, node: usize) {
        for client in &mut self.clients {
            if let Message::Sent(command) = client.messages[node] {
                client.messages[node] = Message::Lost(command);
            }
            if let Some(eligibility) = &mut client.eligibility {
                eligibility.disconnect(node, moment_at(self.now));
            }
        }
    }
}
