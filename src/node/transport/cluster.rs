//! Master discovery for a node that is a Redis Cluster.
//!
//! All our keys are in one hash slot, so a single master serves them at any time. The members of
//! the cluster report which master that is.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _};
use redis::Value;

use super::connector::{Accepted, ClusterMemberAction, Connector};
use super::hash_tag::SLOT;
use super::login::{AsyncSupplier, send_request};
use super::master_discovery::{
    DiscoveryProtocol, MasterDiscovery, MasterReport, RoundOutcome, Server, VoterReply, VoterTally,
    majority_master,
};
use super::tcp::{Tcp, Transport};
use crate::error::NodeFailure;
use crate::node::connection::{self, Stream, classify_errors};
use crate::types::Login;

/// Part of the error with which a server outside a cluster rejects `CLUSTER` commands.
const CLUSTER_DISABLED: &str = "cluster support disabled";

/// The connector for a node that is configured by address. Connects directly to the server at that
/// address or, if that server is a cluster member, to the master of our slot.
pub(crate) struct DirectOrCluster {
    tcp: Tcp,
    cluster: MasterDiscovery<ClusterMembers>,
    is_cluster: AtomicBool,
}

impl DirectOrCluster {
    /// Creates a connector that starts in direct mode. `limit` is the connect timeout.
    pub(crate) fn new(tcp: Tcp, login: AsyncSupplier<Login>, limit: Duration) -> Self {
        let has_tls = !matches!(tcp.transport, Transport::Plain);
        let cluster = MasterDiscovery::new(
            ClusterMembers::new(has_tls),
            tcp.transport.clone(),
            login,
            limit,
        );
        Self {
            tcp,
            cluster,
            is_cluster: AtomicBool::new(false),
        }
    }

    /// Returns the direct or the cluster connector, depending on what the node is known to be.
    fn current_connector(&self) -> &dyn Connector {
        if self.is_cluster.load(Ordering::Relaxed) {
            &self.cluster
        } else {
            &self.tcp
        }
    }

    /// Connects to the master of our slot. The server at the configured address supplies the list
    /// of members. If that server does not reply, the previous list is used.
    async fn connect_to_master(&self) -> Result<Accepted, NodeFailure> {
        // Try `CLUSTER SLOTS` again: the permission may have been granted in the meantime.
        let may_ask_where = &self.cluster.voters.may_query_slots;
        may_ask_where.store(true, Ordering::Relaxed);
        let at_address = Server {
            id: String::new(),
            host: self.tcp.host.clone(),
            port: self.tcp.port,
            certified_as: None,
        };
        match self.cluster.query_once(at_address).await {
            Ok(report) => self.cluster.set_voters(&report.members),
            // The address may now belong to a server that is not in a cluster.
            Err(NodeFailure::Refused { detail }) if detail.contains(CLUSTER_DISABLED) => {
                self.is_cluster.store(false, Ordering::Relaxed);
                return self.tcp.connect().await;
            }
            Err(failure) if !self.cluster.has_voters() => return Err(failure),
            Err(_) => {}
        }
        // The TLS handshake gets only the connect timeout. The master is also a voter, so watching
        // for a failover during a slow handshake would send it a further handshake with each poll.
        let accepted = self.cluster.connect().await?;
        accepted.open().await.map(Accepted::Open)
    }
}

impl Connector for DirectOrCluster {
    fn connect(&self) -> BoxFuture<'_, Result<Accepted, NodeFailure>> {
        if self.is_cluster.load(Ordering::Relaxed) {
            self.connect_to_master().boxed()
        } else {
            self.tcp.connect()
        }
    }

    fn handle_node_login(&self, login: &Login) {
        self.cluster.login.set(login.clone());
    }

    fn wait_until_no_longer_master(&self) -> BoxFuture<'_, NodeFailure> {
        self.current_connector().wait_until_no_longer_master()
    }

    fn discovered_address(&self) -> Option<String> {
        self.current_connector().discovered_address()
    }

    fn addresses(&self) -> BoxFuture<'_, Vec<IpAddr>> {
        self.tcp.addresses()
    }

    fn lookup_timeout(&self, limit: Duration) -> Option<NodeFailure> {
        let of_master = self.cluster.lookup_timeout(limit);
        of_master.or_else(|| self.tcp.lookup_timeout(limit))
    }

    fn address_to_probe(&self) -> Option<String> {
        self.current_connector().address_to_probe()
    }

    fn handle_cluster_member(&self) -> ClusterMemberAction {
        if self.is_cluster.swap(true, Ordering::Relaxed) {
            ClusterMemberAction::UseConnection
        } else {
            ClusterMemberAction::Reconnect
        }
    }
}

/// The members of a cluster, both masters and replicas, as voters in master discovery.
///
/// All members vote here, although only masters vote in a cluster's own elections. Any two
/// majorities must share a voter, even across a failover. That holds for the members, which stay
/// the same, but not for the masters, which a failover changes.
pub(crate) struct ClusterMembers {
    has_tls: bool,
    /// Whether to send `CLUSTER SLOTS`, which reports the members' preferred endpoints. Cleared
    /// when that command fails, for example for lack of permission.
    may_query_slots: AtomicBool,
}

impl ClusterMembers {
    fn new(has_tls: bool) -> Self {
        Self {
            has_tls,
            may_query_slots: AtomicBool::new(true),
        }
    }
}

impl DiscoveryProtocol for ClusterMembers {
    async fn ask(
        &self,
        stream: &mut Box<dyn Stream>,
        voter: &Server,
    ) -> Result<MasterReport, NodeFailure> {
        let reply = send_request(stream, redis::cmd("CLUSTER").arg("NODES")).await;
        let reply = reply.map_err(classify_errors::from_first_command_error)?;
        let mut report = self.parse_cluster_nodes(
            &connection::parse::<String>("CLUSTER NODES", &reply)?,
            voter,
        )?;
        if self.may_query_slots.load(Ordering::Relaxed) {
            match send_request(stream, redis::cmd("CLUSTER").arg("SLOTS")).await {
                Ok(slots) => {
                    let mut endpoints = parse_preferred_endpoints(&slots, &voter.host);
                    // Keep the address at which this member just replied, because a member may be
                    // wrong about its own address.
                    endpoints.remove(&voter.id);
                    report.apply_endpoints(&endpoints);
                }
                // Stop sending `CLUSTER SLOTS` with each periodic check, because servers count
                // refused commands.
                Err(_) => self.may_query_slots.store(false, Ordering::Relaxed),
            }
        }
        Ok(report)
    }

    fn conclude(&self, replies: Vec<VoterReply>) -> RoundOutcome {
        let master = majority_master(self, &replies, replies.len());
        // Adopt the longest member list that a voter reported. New members are queried only in the
        // next round, but already count towards the total from which the majority is computed.
        let reports = replies.iter().filter_map(|(_, reply)| reply.as_ref().ok());
        let voters = match reports.max_by_key(|report| report.members.len()) {
            Some(report) => report.members.clone(),
            None => replies.into_iter().map(|(voter, _)| voter).collect(),
        };
        RoundOutcome { master, voters }
    }

    fn disagreement(
        &self,
        VoterTally {
            knowing,
            all,
            majority,
            ..
        }: &VoterTally,
    ) -> String {
        if knowing < majority {
            format!(
                "{knowing} of {all} members report the master of the lock keys, but {majority} \
                 are needed"
            )
        } else {
            format!(
                "the members disagree on the master of the lock keys, as during a failover; \
                 {majority} of {all} must agree"
            )
        }
    }

    fn failure(&self, detail: String) -> NodeFailure {
        NodeFailure::Cluster { detail }
    }
}

impl MasterReport {
    /// Replaces each server's host with its preferred endpoint. `endpoints` is keyed by member id.
    fn apply_endpoints(&mut self, endpoints: &HashMap<String, String>) {
        for server in self.members.iter_mut().chain([&mut self.master]) {
            if let Some(endpoint) = endpoints.get(&server.id) {
                server.host.clone_from(endpoint);
            }
        }
    }
}

/// Extracts each member's preferred host from a reply to `CLUSTER SLOTS`, keyed by member id.
///
/// Each slot range lists its first and last slot, and then its members as `[HOST, PORT, ID, ...]`.
/// A nil host stands for `asked`, the host to which the command was sent.
fn parse_preferred_endpoints(slots: &Value, asked: &str) -> HashMap<String, String> {
    let ranges: Vec<Vec<Value>> = redis::from_redis_value_ref(slots).unwrap_or_default();
    let mut endpoints = HashMap::new();
    for member in ranges.iter().flatten() {
        let Value::Array(member) = member else {
            continue;
        };
        let (host, id) = match &member[..] {
            [Value::BulkString(host), _, Value::BulkString(id), ..] => (&host[..], id),
            [Value::Nil, _, Value::BulkString(id), ..] => (asked.as_bytes(), id),
            _ => continue,
        };
        // `?` stands for a host name that is not configured.
        if !host.is_empty() && host != b"?" {
            let [id, host] = [id, host].map(|text| String::from_utf8_lossy(text).into_owned());
            endpoints.insert(id, host);
        }
    }
    endpoints
}

/// A parsed line of the reply to `CLUSTER NODES`, which describes one member.
struct ClusterNodesLine<'a> {
    server: Server,
    flags: &'a str,
    epoch: u64,
    serves_our_slot: bool,
}

impl ClusterNodesLine<'_> {
    fn has_flag(&self, flag: &str) -> bool {
        self.flags.split(',').any(|word| word == flag)
    }
}

impl ClusterMembers {
    fn parse_cluster_nodes(&self, text: &str, voter: &Server) -> Result<MasterReport, NodeFailure> {
        let lines: Option<Vec<_>> = text
            .lines()
            .map(|line| self.parse_line(line, voter))
            .collect();
        let mut lines = lines.unwrap_or_default();
        for line in &mut lines {
            // A member whose address has changed may still report the old one, so keep the address
            // at which it just replied. The exception is a voter with an empty id: it stands for
            // the URL's address, which may lead to any member.
            if !voter.id.is_empty() && line.server.id == voter.id {
                line.server = voter.clone();
            }
        }
        // Ignore members whose cluster handshake is still running or will never complete.
        lines.retain(|line| !line.has_flag("handshake"));
        let Some(this) = lines.iter().find(|line| line.has_flag("myself")) else {
            let reply = Value::SimpleString(text.to_owned());
            return Err(classify_errors::unexpected_reply("CLUSTER NODES", &reply));
        };
        if !voter.id.is_empty() && voter.id != this.server.id {
            return Err(self.failure("another server has taken the address of a member".to_owned()));
        }
        let Some(master) = lines.iter().find(|line| line.serves_our_slot) else {
            return Err(self.failure(format!(
                "no master serves slot {SLOT}, which has the lock keys"
            )));
        };
        Ok(MasterReport {
            master: master.server.clone(),
            epoch: master.epoch,
            voters: lines.len(),
            run_id: None,
            members: lines.iter().map(|line| line.server.clone()).collect(),
        })
    }

    /// Parses `ID HOST:PORT@BUS[,NAME] FLAGS MASTER PING PONG EPOCH LINK SLOTS...`.
    fn parse_line<'a>(&self, line: &'a str, voter: &Server) -> Option<ClusterNodesLine<'a>> {
        let mut words = line.split(' ');
        let id = words.next()?;
        let address = words.next()?;
        let flags = words.next()?;
        let epoch = words.nth(3)?.parse().ok()?;
        let (address, names) = address.split_once(',').unwrap_or((address, ""));
        let (host, port) = address.split('@').next()?.rsplit_once(':')?;
        // With TLS, prefer the announced host name, because certificates are issued for names.
        let name = names.split(',').next();
        let name = name.filter(|name| self.has_tls && !name.is_empty() && !name.contains('='));
        // A member that has never been contacted by another member does not know its own address.
        let host = if host.is_empty() { &voter.host } else { host };
        let server = Server {
            id: id.to_owned(),
            host: name.unwrap_or(host).to_owned(),
            port: port.parse().ok()?,
            certified_as: name.map(str::to_owned),
        };
        let serves_our_slot = words.skip(1).any(|slots| {
            let (first, last) = slots.split_once('-').unwrap_or((slots, slots));
            // An entry such as `[2643->-ID]` is a migrating slot, and does not match.
            matches!((first.parse::<u16>(), last.parse()), (Ok(first), Ok(last)) if (first..=last).contains(&SLOT))
        });
        Some(ClusterNodesLine {
            server,
            flags,
            epoch,
            serves_our_slot,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODES: &str = "\
aa 127.0.0.1:7001@17001,a.test myself,master - 0 0 7 connected 0-2642 [2643-<-bb]
bb 10.0.0.2:7002@17002,,shard-id=ff master,fail? - 1 1 8 connected 2643 2645-16383
cc fd00::3:7003@17003,c.test slave bb 1 1 8 connected
dd 10.0.0.4:7004@17004 handshake - 1 1 0 connected
ee :0@0 slave,noaddr,fail bb 1 1 0 disconnected
";

    fn parse(has_tls: bool, text: &str, id: &str) -> Result<MasterReport, String> {
        let voter = Server {
            id: id.into(),
            host: "seed".into(),
            port: 1,
            certified_as: None,
        };
        ClusterMembers::new(has_tls)
            .parse_cluster_nodes(text, &voter)
            .map_err(|failure| failure.to_string())
    }

    #[test]
    fn cluster_nodes_reply_is_parsed_into_members_and_the_master_of_the_lock_slot() {
        let server = |id: &str, host: &str, port| Server {
            id: id.into(),
            host: host.into(),
            port,
            certified_as: None,
        };
        let bb = server("bb", "10.0.0.2", 7002);
        let report = parse(false, NODES, "").unwrap();
        assert_eq!(
            (report.master, report.epoch, report.voters),
            (bb.clone(), 8, 4)
        );
        let members = [
            server("aa", "127.0.0.1", 7001),
            bb,
            server("cc", "fd00::3", 7003),
            server("ee", "seed", 0),
        ];
        assert_eq!(report.members, members);
        let mut report = parse(true, NODES, "").unwrap();
        let hosts = |report: &MasterReport| {
            let hosts = report.members.iter().map(|server| server.host.clone());
            hosts.collect::<Vec<_>>()
        };
        assert_eq!(hosts(&report), ["a.test", "10.0.0.2", "c.test", "seed"]);
        // The host names may resolve only on the members, but the certificates are still issued for
        // them.
        let slots = b"*1\r\n*4\r\n:0\r\n:16383\r\n*3\r\n$8\r\n10.0.0.1\r\n:7001\r\n$2\r\naa\r\n*3\r\n$-1\r\n:7003\r\n$2\r\ncc\r\n";
        report.apply_endpoints(&parse_preferred_endpoints(
            &redis::parse_redis_value(slots).unwrap(),
            "seed",
        ));
        assert_eq!(hosts(&report), ["10.0.0.1", "10.0.0.2", "seed", "seed"]);
        assert_eq!(report.members[0].certified_as.as_deref(), Some("a.test"));
        // The bug: a member that had moved to another address reported its old one, and some clients
        // followed it.
        let restarted = parse(false, NODES, "aa").unwrap().members;
        assert_eq!(restarted[0], server("aa", "seed", 1));
        let alone = parse(
            false,
            "aa :7001@17001 myself,master - 0 0 0 connected 0-16383\n",
            "",
        )
        .unwrap();
        assert_eq!(alone.master, server("aa", "seed", 7001));
    }

    #[test]
    fn an_inconclusive_reply_yields_no_master() {
        let table = [
            (NODES, "bb", "another server has taken the address"),
            (
                "aa :1@2 myself,master - 0 0 0 connected 0-2642 2644-16383 [2643->-bb]",
                "",
                "no master serves slot 2643",
            ),
            (
                "aa :1@2 master - 0 0 0 connected 0-16383",
                "",
                "unexpected answer",
            ),
            ("", "", "unexpected answer"),
            ("aa :1@2 myself,master", "", "unexpected answer"),
        ];
        for (text, id, expected) in table {
            let error = parse(false, text, id).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
