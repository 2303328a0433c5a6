//! A node that is a Redis Cluster. All keys of ours are in one slot, so that one master serves them at a
//! time: the members of the cluster say which.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _};
use redis::Value;

use super::connector::{Connector, MemberOfCluster, Opened};
use super::login::{Ask, ask};
use super::majority::{Counts, Majority, Report, Server, Voters};
use super::tag::SLOT;
use super::tcp::{Tcp, Transport};
use crate::error::NodeFailure;
use crate::node::bytes::{self, Stream, failure};
use crate::types::Login;

/// What a server says that is no member.
const NO_MEMBER: &str = "cluster support disabled";

/// The node at an address: the server there, or the cluster that this server belongs to.
pub(crate) struct AtAddress {
    tcp: Tcp,
    cluster: Majority<Members>,
    is_cluster: AtomicBool,
}

impl AtAddress {
    /// `limit` is the time in which a connection must become usable.
    pub(crate) fn new(tcp: Tcp, login: Ask<Login>, limit: Duration) -> Self {
        let has_tls = !matches!(tcp.transport, Transport::Plain);
        let cluster = Majority::new(Members::new(has_tls), tcp.transport.clone(), login, limit);
        Self {
            tcp,
            cluster,
            is_cluster: AtomicBool::new(false),
        }
    }

    /// What connects to the node, as far as we know.
    fn present(&self) -> &dyn Connector {
        if self.is_cluster.load(Ordering::Relaxed) {
            &self.cluster
        } else {
            &self.tcp
        }
    }

    /// Connects to the master of our slot. The server at the address says who belongs to the cluster. While
    /// it is silent, those that were known before are asked.
    async fn connect_to_master(&self) -> Result<Opened, NodeFailure> {
        // Somebody may have given the permission since.
        let may_ask_where = &self.cluster.voters.may_ask_where;
        may_ask_where.store(true, Ordering::Relaxed);
        let at_address = Server {
            id: String::new(),
            host: self.tcp.host.clone(),
            port: self.tcp.port,
            certified_as: None,
        };
        match self.cluster.ask_one(at_address).await {
            Ok(report) => self.cluster.set_voters(&report.members),
            // Another server may have taken the address, which is no member.
            Err(NodeFailure::Refused { detail }) if detail.contains(NO_MEMBER) => {
                self.is_cluster.store(false, Ordering::Relaxed);
                return self.tcp.connect().await;
            }
            Err(failure) if !self.cluster.has_voters() => return Err(failure),
            Err(_) => {}
        }
        self.cluster.connect().await
    }
}

impl Connector for AtAddress {
    fn connect(&self) -> BoxFuture<'_, Result<Opened, NodeFailure>> {
        if self.is_cluster.load(Ordering::Relaxed) {
            self.connect_to_master().boxed()
        } else {
            self.tcp.connect()
        }
    }

    fn superseded(&self) -> BoxFuture<'_, NodeFailure> {
        self.present().superseded()
    }

    fn chosen(&self) -> Option<String> {
        self.present().chosen()
    }

    fn addresses(&self) -> BoxFuture<'_, Vec<IpAddr>> {
        self.tcp.addresses()
    }

    fn probed_address(&self) -> Option<String> {
        self.present().probed_address()
    }

    fn handle_member(&self) -> MemberOfCluster {
        if self.is_cluster.swap(true, Ordering::Relaxed) {
            MemberOfCluster::IsNode
        } else {
            MemberOfCluster::LeadsToNode
        }
    }
}

/// The members of a cluster, masters and replicas.
///
/// All of them vote, although only masters elect. A master and the replica that replaces it are two masters
/// in a row, and two majorities of masters, one with the former and one with the latter, may share none.
/// Members stay the same in a failover.
pub(crate) struct Members {
    has_tls: bool,
    /// Whether our user may ask where members are preferably reached.
    may_ask_where: AtomicBool,
}

impl Members {
    fn new(has_tls: bool) -> Self {
        Self {
            has_tls,
            may_ask_where: AtomicBool::new(true),
        }
    }
}

impl Voters for Members {
    async fn ask(
        &self,
        stream: &mut Box<dyn Stream>,
        voter: &Server,
    ) -> Result<Report, NodeFailure> {
        let reply = ask(stream, redis::cmd("CLUSTER").arg("NODES")).await;
        let reply = reply.map_err(failure::of_first_command)?;
        let mut report = self.parse(&bytes::parse::<String>("CLUSTER NODES", &reply)?, voter)?;
        if self.may_ask_where.load(Ordering::Relaxed) {
            match ask(stream, redis::cmd("CLUSTER").arg("SLOTS")).await {
                Ok(slots) => {
                    let mut endpoints = endpoints(&slots, &voter.host);
                    // As in `parse`: of its own address a member may be wrong.
                    endpoints.remove(&voter.id);
                    report.prefer(&endpoints);
                }
                // Not with each check, because servers count what they refuse.
                Err(_) => self.may_ask_where.store(false, Ordering::Relaxed),
            }
        }
        Ok(report)
    }

    fn disagreement(
        &self,
        Counts {
            knowing,
            all,
            majority,
            ..
        }: &Counts,
    ) -> String {
        if knowing < majority {
            format!("{knowing} of {all} members tell who serves our keys, {majority} have to")
        } else {
            format!(
                "its members disagree on who serves our keys, as during a failover; {majority} of {all} have to agree"
            )
        }
    }

    fn failure(&self, detail: String) -> NodeFailure {
        NodeFailure::Cluster { detail }
    }
}

impl Report {
    /// Takes the hosts that are preferred, by the ids of the members.
    fn prefer(&mut self, endpoints: &HashMap<String, String>) {
        for server in self.members.iter_mut().chain([&mut self.master]) {
            if let Some(endpoint) = endpoints.get(&server.id) {
                server.host.clone_from(endpoint);
            }
        }
    }
}

/// The preferred host of each member in a reply to `CLUSTER SLOTS`, by the members' ids. Each range of slots has
/// its first and its last slot, and then its members as `[HOST, PORT, ID, ...]`. A member without a host is at the one
/// that was asked.
fn endpoints(slots: &Value, asked: &str) -> HashMap<String, String> {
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
        // `?` stands for a name that was not set.
        if !host.is_empty() && host != b"?" {
            let [id, host] = [id, host].map(|text| String::from_utf8_lossy(text).into_owned());
            endpoints.insert(id, host);
        }
    }
    endpoints
}

/// A line of `CLUSTER NODES`.
struct Line<'a> {
    server: Server,
    flags: &'a str,
    epoch: u64,
    serves_our_slot: bool,
}

impl Line<'_> {
    fn has(&self, flag: &str) -> bool {
        self.flags.split(',').any(|word| word == flag)
    }
}

impl Members {
    fn parse(&self, text: &str, voter: &Server) -> Result<Report, NodeFailure> {
        let lines: Option<Vec<_>> = text
            .lines()
            .map(|line| self.parse_line(line, voter))
            .collect();
        let mut lines = lines.unwrap_or_default();
        for line in &mut lines {
            // A member that was given another address may still tell its old one. It has just answered at this
            // one; the address of a URL may lead to any member.
            if !voter.id.is_empty() && line.server.id == voter.id {
                line.server = voter.clone();
            }
        }
        // Those that somebody has only just introduced, or that are introduced in vain.
        lines.retain(|line| !line.has("handshake"));
        let Some(this) = lines.iter().find(|line| line.has("myself")) else {
            let reply = Value::SimpleString(text.to_owned());
            return Err(failure::of_reply("CLUSTER NODES", &reply));
        };
        if !voter.id.is_empty() && voter.id != this.server.id {
            return Err(self.failure("another server has taken the address of a member".to_owned()));
        }
        let Some(master) = lines.iter().find(|line| line.serves_our_slot) else {
            return Err(self.failure(format!("no master serves slot {SLOT}, where our keys are")));
        };
        Ok(Report {
            master: master.server.clone(),
            epoch: master.epoch,
            voters: lines.len(),
            members: lines.iter().map(|line| line.server.clone()).collect(),
        })
    }

    /// Parses `ID HOST:PORT@BUS[,NAME] FLAGS MASTER PING PONG EPOCH LINK SLOTS...`.
    fn parse_line<'a>(&self, line: &'a str, voter: &Server) -> Option<Line<'a>> {
        let mut words = line.split(' ');
        let id = words.next()?;
        let address = words.next()?;
        let flags = words.next()?;
        let epoch = words.nth(3)?.parse().ok()?;
        let (address, names) = address.split_once(',').unwrap_or((address, ""));
        let (host, port) = address.split('@').next()?.rsplit_once(':')?;
        // Certificates are for names.
        let name = names.split(',').next();
        let name = name.filter(|name| self.has_tls && !name.is_empty() && !name.contains('='));
        // A member that nobody has met does not know its own address.
        let host = if host.is_empty() { &voter.host } else { host };
        let server = Server {
            id: id.to_owned(),
            host: name.unwrap_or(host).to_owned(),
            port: port.parse().ok()?,
            certified_as: name.map(str::to_owned),
        };
        let serves_our_slot = words.skip(1).any(|slots| {
            let (first, last) = slots.split_once('-').unwrap_or((slots, slots));
            // `[2643->-ID]` is a slot that moves.
            matches!((first.parse::<u16>(), last.parse()), (Ok(first), Ok(last)) if (first..=last).contains(&SLOT))
        });
        Some(Line {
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

    fn parse(has_tls: bool, text: &str, id: &str) -> Result<Report, String> {
        let voter = Server {
            id: id.into(),
            host: "seed".into(),
            port: 1,
            certified_as: None,
        };
        Members::new(has_tls)
            .parse(text, &voter)
            .map_err(|failure| failure.to_string())
    }

    #[test]
    fn the_members_and_the_master_of_our_slot_are_read() {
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
        let hosts = |report: &Report| {
            let hosts = report.members.iter().map(|server| server.host.clone());
            hosts.collect::<Vec<_>>()
        };
        assert_eq!(hosts(&report), ["a.test", "10.0.0.2", "c.test", "seed"]);
        // The names may be those that only members know. Certificates are for them all the same.
        let slots = b"*1\r\n*4\r\n:0\r\n:16383\r\n*3\r\n$8\r\n10.0.0.1\r\n:7001\r\n$2\r\naa\r\n*3\r\n$-1\r\n:7003\r\n$2\r\ncc\r\n";
        report.prefer(&endpoints(
            &redis::parse_redis_value(slots).unwrap(),
            "seed",
        ));
        assert_eq!(hosts(&report), ["10.0.0.1", "10.0.0.2", "seed", "seed"]);
        assert_eq!(report.members[0].certified_as.as_deref(), Some("a.test"));
        // The bug: a member that had got another address told its old one, and some clients followed it.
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
    fn what_proves_no_master_is_none() {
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
