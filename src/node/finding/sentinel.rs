//! What Redis Sentinels are asked about the master of a service, and what they answer.

use std::collections::HashMap;
use std::str::FromStr;

use redis::{RedisError, Value};

use super::login::ask;
use super::majority::{Counts, Report, Server, Voters};
use crate::error::NodeFailure;
use crate::node::bytes::{self, Stream, failure};

/// The values of `failover-state` before a replica is promoted. Until then, the sentinel that leads the
/// failover has the old master under its own epoch. In the states that follow, `SENTINEL MASTER` shows the
/// new epoch, but the address of the old master.
const BEFORE_PROMOTION: [&str; 4] = [
    "wait_start",
    "select_slave",
    "send_slaveof_noone",
    "wait_promotion",
];

/// The sentinels of a service.
pub(crate) struct Sentinels {
    pub(crate) service: String,
}

/// The reply to `SENTINEL MASTER`.
#[derive(Debug, PartialEq, Eq)]
enum Named {
    Master(Report),
    /// The address is that of the old master, although the epoch is the new one.
    OldMaster(Report),
}

impl Voters for Sentinels {
    async fn ask(&self, stream: &mut Box<dyn Stream>, _: &Server) -> Result<Report, NodeFailure> {
        let reply = self.ask_about(stream, "MASTER").await;
        let reply = reply.map_err(failure::of_first_command)?;
        match parse(&reply)? {
            Named::Master(report) => Ok(report),
            Named::OldMaster(report) => {
                // The second question comes after the first, so that the master is never older than the
                // epoch.
                let reply = self.ask_about(stream, "GET-MASTER-ADDR-BY-NAME").await;
                let master = parse_address(&reply.map_err(of_new_master)?)?;
                Ok(Report { master, ..report })
            }
        }
    }

    fn disagreement(&self, counts: &Counts) -> String {
        let Counts {
            asked,
            knowing,
            all,
            majority,
        } = counts;
        let service = &self.service;
        if asked < all {
            format!(
                "the URL names {asked} of {all} sentinels; name all, and let them forget those that are gone (SENTINEL RESET)"
            )
        } else if knowing < majority {
            format!("{knowing} of {all} know {service:?}, {majority} have to")
        } else {
            format!(
                "they disagree on the master of {service:?}, as during a failover; {majority} of {all} have to agree"
            )
        }
    }

    fn failure(&self, detail: String) -> NodeFailure {
        NodeFailure::Sentinel { detail }
    }
}

impl Sentinels {
    async fn ask_about(
        &self,
        stream: &mut Box<dyn Stream>,
        subcommand: &str,
    ) -> Result<Value, RedisError> {
        ask(
            stream,
            redis::cmd("SENTINEL").arg(subcommand).arg(&self.service),
        )
        .await
    }
}

/// Parses the reply to `SENTINEL MASTER`: names and values alternate.
fn parse(reply: &Value) -> Result<Named, NodeFailure> {
    let fields = redis::from_redis_value_ref(reply).unwrap_or_default();
    let (Some(host), Some(port), Some(epoch), Some(others)) = (
        field(&fields, "ip"),
        field(&fields, "port"),
        field(&fields, "config-epoch"),
        field::<u16>(&fields, "num-other-sentinels"),
    ) else {
        return Err(failure::of_reply("SENTINEL MASTER", reply));
    };
    let report = Report {
        master: resolved(host, port)?,
        epoch,
        voters: usize::from(others) + 1,
        members: Vec::new(),
    };
    // The field exists only during a failover, and only at the sentinel that leads it.
    Ok(match fields.get("failover-state") {
        Some(state) if !BEFORE_PROMOTION.contains(&state.as_str()) => Named::OldMaster(report),
        Some(_) | None => Named::Master(report),
    })
}

fn field<T: FromStr>(fields: &HashMap<String, String>, name: &str) -> Option<T> {
    fields.get(name)?.parse().ok()
}

/// Parses the reply to `SENTINEL GET-MASTER-ADDR-BY-NAME`.
fn parse_address(reply: &Value) -> Result<Server, NodeFailure> {
    let (host, port) = bytes::parse("SENTINEL GET-MASTER-ADDR-BY-NAME", reply)?;
    resolved(host, port)
}

/// A sentinel that has not resolved the master's host name yet has an empty address.
fn resolved(host: String, port: u16) -> Result<Server, NodeFailure> {
    if host.is_empty() {
        return Err(failure::unexpected(
            "the sentinel cannot resolve the master's host name",
        ));
    }
    Ok(Server::at(host, port))
}

/// Translates the error of `SENTINEL GET-MASTER-ADDR-BY-NAME`, which only failovers need.
fn of_new_master(error: RedisError) -> NodeFailure {
    let failure = failure::of_connect(error);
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
mod tests {
    use std::time::Duration;

    use super::super::majority::agreed;
    use super::*;

    fn report(host: &str, epoch: u64, voters: usize) -> Report {
        Report {
            master: Server::at(host.into(), 6379),
            epoch,
            voters,
            members: Vec::new(),
        }
    }

    fn ask(answers: impl IntoIterator<Item = Option<Report>>) -> Result<String, String> {
        let silent = NodeFailure::NoAnswer {
            after: Duration::from_millis(500),
        };
        let answer = |(number, report): (usize, Option<Report>)| {
            (format!("s{number}"), report.ok_or_else(|| silent.clone()))
        };
        let answers: Vec<_> = answers.into_iter().enumerate().map(answer).collect();
        let master = agreed(
            &Sentinels {
                service: "locks".into(),
            },
            &answers,
        );
        master
            .map(|master| master.host)
            .map_err(|failure| failure.to_string())
    }

    #[test]
    fn a_majority_of_all_sentinels_has_to_name_the_latest_master() {
        let of_3 = |host, epoch| Some(report(host, epoch, 3));
        let of_5 = |host, epoch| Some(report(host, epoch, 5));
        let table = [
            (
                "all agree",
                vec![of_3("a", 1), of_3("a", 1), of_3("a", 1)],
                Ok("a"),
            ),
            (
                "one is silent",
                vec![None, of_3("a", 1), of_3("a", 1)],
                Ok("a"),
            ),
            (
                "two are silent",
                vec![None, of_3("a", 1), None],
                Err("1 of 3 know \"locks\", 2 have to"),
            ),
            (
                "one has missed the failover",
                vec![of_3("b", 2), of_3("a", 1), of_3("b", 2)],
                Ok("b"),
            ),
            (
                "one alone has failed over",
                vec![of_3("a", 1), of_3("a", 1), of_3("b", 2)],
                Err("they disagree"),
            ),
            (
                "two have lost their files",
                vec![of_3("b", 2), of_3("a", 0), of_3("a", 0)],
                Err("they disagree"),
            ),
            (
                "one epoch, two masters",
                vec![of_3("a", 2), of_3("b", 2), None],
                Err("they disagree"),
            ),
            (
                "one epoch, a majority",
                vec![of_3("a", 2), of_3("a", 2), of_3("b", 2)],
                Ok("a"),
            ),
            (
                "the same, in another order",
                vec![of_3("b", 2), of_3("a", 2), of_3("a", 2)],
                Ok("a"),
            ),
            ("a single sentinel", vec![Some(report("a", 0, 1))], Ok("a")),
            (
                "the URL names one",
                vec![of_3("a", 1)],
                Err("the URL names 1 of 3 sentinels; name all"),
            ),
            (
                "the URL names a majority",
                vec![of_3("a", 1), of_3("a", 1)],
                Ok("a"),
            ),
            (
                "one of them is silent",
                vec![of_3("a", 1), None],
                Err("the URL names 2 of 3 sentinels"),
            ),
            (
                "one has met more",
                vec![of_3("a", 1), of_5("a", 1)],
                Err("the URL names 2 of 5 sentinels"),
            ),
            (
                "half",
                vec![of_3("a", 1), of_3("a", 1), None, None],
                Err("2 of 4 know \"locks\", 3 have to"),
            ),
        ];
        for (case, answers, expected) in table {
            match (ask(answers), expected) {
                (Ok(found), Ok(expected)) => assert_eq!(found, expected, "{case}"),
                (Err(error), Err(part)) => assert!(error.contains(part), "{case}: {error}"),
                (found, expected) => panic!("{case}: {found:?} instead of {expected:?}"),
            }
        }
    }

    /// Whatever three sentinels name, after failovers with a majority or without one, and whichever of them
    /// each client reaches.
    #[test]
    fn two_clients_never_find_different_masters() {
        let known =
            [("a", 1), ("a", 2), ("b", 1), ("b", 2)].map(|(host, epoch)| report(host, epoch, 3));
        for state in 0..known.len().pow(3) {
            let sentinels = [state % 4, state / 4 % 4, state / 16].map(|known_by| &known[known_by]);
            let heard = |client: usize, sentinel: usize| (client >> sentinel) & 1 == 1;
            let answers =
                |client| (0..3).map(move |s| heard(client, s).then(|| sentinels[s].clone()));
            let mut found: Vec<_> = (0..8)
                .filter_map(|client| ask(answers(client)).ok())
                .collect();
            found.dedup();
            assert!(found.len() <= 1, "{sentinels:?}: {found:?}");
        }
    }

    #[test]
    fn the_address_is_the_old_masters_from_the_promotion_on() {
        let parse = |changed: &[(&str, &str)]| {
            let fields = [
                ("ip", "a"),
                ("port", "6379"),
                ("config-epoch", "2"),
                ("num-other-sentinels", "2"),
            ];
            let fields = fields
                .iter()
                .chain(changed)
                .flat_map(|(name, value)| [name, value]);
            let text = |text: &&str| Value::BulkString((*text).into());
            super::parse(&Value::Array(fields.map(text).collect()))
        };
        assert_eq!(parse(&[]), Ok(Named::Master(report("a", 2, 3))));
        for state in BEFORE_PROMOTION {
            assert_eq!(
                parse(&[("failover-state", state)]),
                Ok(Named::Master(report("a", 2, 3))),
                "{state}"
            );
        }
        for state in [
            "reconf_slaves",
            "update_config",
            "a state of later versions",
        ] {
            assert_eq!(
                parse(&[("failover-state", state)]),
                Ok(Named::OldMaster(report("a", 2, 3))),
                "{state}"
            );
        }
        for wrong in [
            ("ip", ""),
            ("port", "65536"),
            ("config-epoch", "-1"),
            ("num-other-sentinels", ""),
        ] {
            assert!(
                matches!(parse(&[wrong]), Err(NodeFailure::Unexpected { .. })),
                "{wrong:?}"
            );
        }
    }
}
