//! Setup of local servers as a Redis Cluster, whose members divide the hash slots among themselves.

use std::thread;
use std::time::Duration;

use super::cluster::LocalCluster;
use super::error::ClusterError;
use super::resp::Reply;
use super::server::localhost_address;
use super::wait::poll_with_timeout;

/// The number of hash slots in a Redis Cluster.
const SLOTS: usize = 16_384;

/// Timeout for the members to discover each other, and for replicas to sync with their masters.
/// This usually takes 2 to 5 s.
const FORMATION_TIMEOUT: Duration = Duration::from_mins(1);

/// Interval between two polls of a member.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How the servers of a [`LocalCluster`] are grouped into Redis Clusters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ClusterMode {
    /// Each server is a Redis Cluster of its own, and owns all slots.
    Alone,
    /// All servers form one Redis Cluster. The first `masters` servers are masters, with equal
    /// shares of the slots. The others are replicas, assigned to the masters round-robin.
    Joined {
        /// The number of masters.
        masters: usize,
    },
}

impl ClusterMode {
    /// Assigns the slots and replicas, and waits until the servers accept writes.
    pub(super) fn form_redis_cluster(self, cluster: &LocalCluster) -> Result<(), ClusterError> {
        let nodes = cluster.len();
        match self {
            Self::Alone => {
                for node in 0..nodes {
                    add_slots(cluster, node, 0..SLOTS)?;
                }
            }
            Self::Joined { masters } => {
                for master in 0..masters {
                    add_slots(
                        cluster,
                        master,
                        SLOTS * master / masters..SLOTS * (master + 1) / masters,
                    )?;
                    let epoch = (master + 1).to_string();
                    cluster.command(master, &["CLUSTER", "SET-CONFIG-EPOCH", &epoch])?;
                }
                for node in 1..nodes {
                    let member = localhost_address(cluster.port(node));
                    let host = member.ip().to_string();
                    let port = member.port().to_string();
                    cluster.command(0, &["CLUSTER", "MEET", &host, &port])?;
                }
                for replica in masters..nodes {
                    let id = cluster.command(replica % masters, &["CLUSTER", "MYID"])?;
                    let follow = ["CLUSTER", "REPLICATE", id.text().unwrap_or_default()];
                    poll_until_reply(cluster, replica, &follow, |answer| answer == "OK")?;
                }
            }
        }
        for node in 0..nodes {
            poll_until_reply(cluster, node, &["CLUSTER", "INFO"], |answer| {
                answer.contains("cluster_state:ok")
            })?;
        }
        if let Self::Joined { masters } = self {
            for node in 0..nodes {
                let are_known = |answer: &str| {
                    let replicas = answer.lines().filter(|line| line.contains("slave")).count();
                    answer.lines().count() == nodes && replicas == nodes - masters
                };
                poll_until_reply(cluster, node, &["CLUSTER", "NODES"], are_known)?;
            }
            for replica in masters..nodes {
                let replication = ["INFO", "replication"];
                poll_until_reply(cluster, replica, &replication, |answer| {
                    answer.contains("master_link_status:up")
                })?;
            }
        }
        Ok(())
    }
}

fn add_slots(
    cluster: &LocalCluster,
    node: usize,
    slots: std::ops::Range<usize>,
) -> Result<(), ClusterError> {
    let slots: Vec<String> = slots.map(|slot| slot.to_string()).collect();
    let mut command = vec!["CLUSTER", "ADDSLOTS"];
    command.extend(slots.iter().map(String::as_str));
    cluster.command(node, &command).map(drop)
}

/// Repeats a command until its reply satisfies `is_wanted`, for at most `FORMATION_TIMEOUT`.
fn poll_until_reply(
    cluster: &LocalCluster,
    node: usize,
    command: &[&str],
    is_wanted: impl Fn(&str) -> bool,
) -> Result<(), ClusterError> {
    let mut last = String::new();
    let wanted = poll_with_timeout(FORMATION_TIMEOUT, || {
        let reply = cluster.command(node, command)?;
        last = if let Reply::Error(text) = reply {
            text
        } else {
            reply.text().unwrap_or_default().to_owned()
        };
        if is_wanted(&last) {
            return Ok(Some(()));
        }
        // Members gossip only once a second, so there is no point in polling at full speed.
        thread::sleep(POLL_INTERVAL);
        Ok(None)
    })?;
    wanted.ok_or(ClusterError::NotFormed {
        node,
        answer: last,
        limit: FORMATION_TIMEOUT,
    })
}
