//! Master discovery through Redis Sentinel: the requests to a Sentinel, and the parsing of its
//! replies.

use std::collections::HashMap;
use std::str::FromStr;

use redis::{RedisError, Value};

use super::login::send_request;
use super::master_discovery::{
    DiscoveryProtocol, MasterReport, RoundOutcome, Server, VoterReply, VoterTally,
};
use super::sentinel_roster::SentinelRoster;
use crate::error::NodeFailure;
use crate::node::connection::{self, Stream, classify_errors};
use crate::types::sync::Mutex;

/// The values of `failover-state` before a replica is promoted. In these states, the Sentinel that
/// leads the failover reports the old master with the old epoch. In later states, `SENTINEL MASTER`
/// shows the new epoch but still the old master's address.
const STATES_BEFORE_PROMOTION: [&str; 4] = [
    "wait_start",
    "select_slave",
    "send_slaveof_noone",
    "wait_promotion",
];

/// The Sentinels that monitor a service, as voters in master discovery.
pub(crate) struct Sentinels {
    service: String,
    roster: Mutex<SentinelRoster>,
}

/// The parsed reply to `SENTINEL MASTER`.
#[derive(Debug, PartialEq, Eq)]
enum MasterReply {
    Master(MasterReport),
    /// A failover is in progress: the report has the new epoch, but the old master's address.
    OldMaster(MasterReport),
}

impl DiscoveryProtocol for Sentinels {
    async fn ask(
        &self,
        stream: &mut Box<dyn Stream>,
        voter: &Server,
    ) -> Result<MasterReport, NodeFailure> {
        let mut report = self.query_master(stream).await?;
        if self.roster.lock().needs_discovery(&report) {
            self.query_id_and_peers(stream, &mut report).await?;
        }
        // The address of a removed Sentinel may now belong to another deployment.
        if !self.roster.lock().is_listed(voter) && report.run_id.as_ref() != Some(&voter.id) {
            return Err(classify_errors::unexpected(
                "`SENTINEL MYID` does not confirm the run id that its peers report",
            ));
        }
        Ok(report)
    }

    fn conclude(&self, replies: Vec<VoterReply>) -> RoundOutcome {
        self.roster.lock().conclude(self, replies)
    }

    fn disagreement(&self, counts: &VoterTally) -> String {
        let VoterTally {
            asked,
            knowing,
            all,
            majority,
            refusing,
        } = counts;
        let service = &self.service;
        if *refusing > 0 && knowing < majority {
            format!(
                "{knowing} of {all} know the service {service:?}, and {refusing} refused the login; \
                 check sentinel_password and sentinel_username, because the URL's credentials are \
                 only for the master"
            )
        } else if asked < majority {
            format!(
                "the URL lists only {asked} of {all} sentinels; list all of them, or allow their \
                 discovery with +sentinel|myid and +sentinel|sentinels; a removed sentinel still \
                 counts"
            )
        } else if asked < all {
            format!(
                "the URL lists only {asked} of {all} sentinels; list all of them; a removed \
                 sentinel still counts"
            )
        } else if knowing < majority {
            format!(
                "{knowing} of {all} know the service {service:?}, but {majority} are needed; a \
                 removed sentinel still counts"
            )
        } else {
            format!(
                "the sentinels disagree on the master of {service:?}, as during a failover; \
                 {majority} of {all} must agree"
            )
        }
    }

    fn failure(&self, detail: String) -> NodeFailure {
        NodeFailure::Sentinel { detail }
    }
}

impl Sentinels {
    /// Creates the voters for `service`. `listed` are the addresses in the URL.
    pub(crate) fn new(service: String, listed: Vec<Server>) -> Self {
        Self {
            service,
            roster: Mutex::new(SentinelRoster::new(listed)),
        }
    }

    async fn query_master(
        &self,
        stream: &mut Box<dyn Stream>,
    ) -> Result<MasterReport, NodeFailure> {
        let reply = self.send_subcommand(stream, "MASTER").await;
        let reply = reply.map_err(classify_errors::from_first_command_error)?;
        match parse(&reply)? {
            MasterReply::Master(report) => Ok(report),
            MasterReply::OldMaster(report) => {
                // The report has the new epoch but the old master's address, so ask for the new
                // address. It is read after the epoch, so it cannot belong to an earlier epoch.
                let reply = self
                    .send_subcommand(stream, "GET-MASTER-ADDR-BY-NAME")
                    .await;
                let master = parse_address(&reply.map_err(master_address_failure)?)?;
                Ok(MasterReport { master, ..report })
            }
        }
    }

    /// Adds the Sentinel's run id and peers to its report, as far as it permits these commands.
    async fn query_id_and_peers(
        &self,
        stream: &mut Box<dyn Stream>,
        report: &mut MasterReport,
    ) -> Result<(), NodeFailure> {
        let run_id = send_request(stream, redis::cmd("SENTINEL").arg("MYID")).await;
        let Some(run_id) = unless_refused(run_id)? else {
            return Ok(());
        };
        report.run_id = Some(connection::parse("SENTINEL MYID", &run_id)?);
        if let Some(peers) = unless_refused(self.send_subcommand(stream, "SENTINELS").await)? {
            let peers: Vec<HashMap<String, String>> =
                connection::parse("SENTINEL SENTINELS", &peers)?;
            report.members = peers.iter().filter_map(parse_peer).collect();
        }
        Ok(())
    }

    async fn send_subcommand(
        &self,
        stream: &mut Box<dyn Stream>,
        subcommand: &str,
    ) -> Result<Value, RedisError> {
        send_request(
            stream,
            redis::cmd("SENTINEL").arg(subcommand).arg(&self.service),
        )
        .await
    }
}

/// Returns `None` for an error reply, and fails only if the connection has failed.
fn unless_refused(reply: Result<Value, RedisError>) -> Result<Option<Value>, NodeFailure> {
    match reply {
        Ok(reply) => Ok(Some(reply)),
        Err(error) if error.code().is_some() => Ok(None),
        Err(error) => Err(classify_errors::from_connect_error(error)),
    }
}

/// Parses one entry of the reply to `SENTINEL SENTINELS`.
fn parse_peer(fields: &HashMap<String, String>) -> Option<Server> {
    Some(Server {
        id: parse_field(fields, "runid")?,
        host: parse_field(fields, "ip")?,
        port: parse_field(fields, "port")?,
        certified_as: None,
    })
}

/// Parses the reply to `SENTINEL MASTER`: names and values alternate.
fn parse(reply: &Value) -> Result<MasterReply, NodeFailure> {
    let fields = redis::from_redis_value_ref(reply).unwrap_or_default();
    let (Some(host), Some(port), Some(epoch), Some(others)) = (
        parse_field(&fields, "ip"),
        parse_field(&fields, "port"),
        parse_field(&fields, "config-epoch"),
        parse_field::<u16>(&fields, "num-other-sentinels"),
    ) else {
        return Err(classify_errors::unexpected_reply("SENTINEL MASTER", reply));
    };
    let report = MasterReport {
        master: require_resolved(host, port)?,
        epoch,
        voters: usize::from(others) + 1,
        members: Vec::new(),
        run_id: None,
    };
    // The field exists only during a failover, and only on the Sentinel that leads it.
    Ok(match fields.get("failover-state") {
        Some(state) if !STATES_BEFORE_PROMOTION.contains(&state.as_str()) => {
            MasterReply::OldMaster(report)
        }
        Some(_) | None => MasterReply::Master(report),
    })
}

fn parse_field<T: FromStr>(fields: &HashMap<String, String>, name: &str) -> Option<T> {
    fields.get(name)?.parse().ok()
}

/// Parses the reply to `SENTINEL GET-MASTER-ADDR-BY-NAME`.
fn parse_address(reply: &Value) -> Result<Server, NodeFailure> {
    let (host, port) = connection::parse("SENTINEL GET-MASTER-ADDR-BY-NAME", reply)?;
    require_resolved(host, port)
}

/// Returns the server at an address that a Sentinel reported. Fails if the host is empty, which
/// means that the Sentinel has not resolved the master's host name yet.
fn require_resolved(host: String, port: u16) -> Result<Server, NodeFailure> {
    if host.is_empty() {
        return Err(classify_errors::unexpected(
            "the sentinel cannot resolve the master's host name",
        ));
    }
    Ok(Server::from_address(host, port))
}

/// Translates an error of `SENTINEL GET-MASTER-ADDR-BY-NAME`, which is sent only during a failover.
fn master_address_failure(error: RedisError) -> NodeFailure {
    let failure = classify_errors::from_connect_error(error);
    if !matches!(failure, NodeFailure::Permission { .. }) {
        return failure;
    }
    let detail =
        "+sentinel|get-master-addr-by-name, to learn the new master before the failover has ended";
    NodeFailure::Permission {
        detail: detail.into(),
    }
}

#[cfg(test)]
mod tests;
