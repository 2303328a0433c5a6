//! Master discovery: finds a node's current master by a majority vote of the Sentinels that monitor
//! a service, or of the members of a cluster.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{self, BoxFuture};

use super::connector::{Accepted, Connector, OpenedStream};
use super::dns;
use super::login::{AsyncSupplier, send_auth};
use super::tcp::{Tcp, Transport};
use super::voter_login::VoterLogin;
use crate::error::NodeFailure;
use crate::node::connection::Stream;
use crate::types::Login;
use crate::types::sync::Mutex;

/// The interval at which the voters are polled for a change of master. A client must notice a
/// failover before the new master's votes start to count. The new master is quarantined for two
/// seconds longer than any lease.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout for the voters' replies in a periodic check.
const CHECK_TIMEOUT: Duration = Duration::from_millis(500);

/// A kind of voter in master discovery: Sentinels or cluster members. Defines how a voter is
/// queried, and how failures are worded.
pub(crate) trait DiscoveryProtocol: Send + Sync + 'static {
    /// Queries `voter` for the current master, over `stream`.
    fn ask(
        &self,
        stream: &mut Box<dyn Stream>,
        voter: &Server,
    ) -> impl Future<Output = Result<MasterReport, NodeFailure>> + Send;

    /// Evaluates the replies of one round.
    fn conclude(&self, replies: Vec<VoterReply>) -> RoundOutcome;

    /// Explains, for a failure message, why no majority agrees on a master.
    fn disagreement(&self, counts: &VoterTally) -> String;

    fn failure(&self, detail: String) -> NodeFailure;
}

/// A connector that connects to the master named by a majority of the voters.
///
/// All voters are queried each time, over persistent connections. Any two majorities share a voter,
/// and a voter names one master at a time, so clients that query at the same time never find
/// different masters. The voters must agree on the master itself, not just on the failover epoch. A
/// forced failover needs no majority, so two voters may each choose the same epoch for different
/// masters.
pub(crate) struct MasterDiscovery<V> {
    pub(super) voters: V,
    voter_connections: Mutex<Vec<Arc<Voter>>>,
    transport: Transport,
    pub(super) login: VoterLogin,
    /// The timeout for the voters' replies while connecting.
    limit: Duration,
    current_master: Mutex<Option<Server>>,
}

/// A server's address, and the id by which all voters know the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Server {
    pub(super) id: String,
    pub(super) host: String,
    pub(super) port: u16,
    /// The name to expect in the server's TLS certificate, if known. It may differ from `host`.
    pub(super) certified_as: Option<String>,
}

impl Server {
    /// Creates a server whose id is its address.
    pub(crate) fn from_address(host: String, port: u16) -> Self {
        Self {
            id: format!("{host}:{port}"),
            host,
            port,
            certified_as: None,
        }
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}

/// One voter's view of the current master and of the other voters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MasterReport {
    pub(super) master: Server,
    /// The configuration epoch, which grows with every failover.
    pub(super) epoch: u64,
    /// The number of voters that the reporting voter knows, including itself.
    pub(super) voters: usize,
    /// The voters that the reporting voter knows. Empty if the URL lists all Sentinels.
    pub(super) members: Vec<Server>,
    /// The run id of the reporting Sentinel. Read only if the URL omits some Sentinels.
    pub(super) run_id: Option<String>,
}

/// The result of querying all voters once.
pub(crate) struct RoundOutcome {
    pub(super) master: Result<Server, NodeFailure>,
    /// The voters to query in the next round.
    pub(super) voters: Vec<Server>,
}

/// The voter counts of a discovery round, for failure messages. Of `all` voters, `asked` were
/// queried and `knowing` reported a master. `majority` is the number that must agree.
pub(crate) struct VoterTally {
    pub(super) asked: usize,
    pub(super) knowing: usize,
    pub(super) all: usize,
    pub(super) majority: usize,
    /// The number of voters that refused the login.
    pub(super) refusing: usize,
}

/// A voter, and the connection to it if one is open.
struct Voter {
    server: Server,
    stream: tokio::sync::Mutex<Option<OpenedStream>>,
}

impl Voter {
    fn new(server: Server) -> Self {
        Self {
            server,
            stream: tokio::sync::Mutex::default(),
        }
    }
}

/// What a query does if the voter refuses the credentials.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OnRefusal {
    /// Fail, as in a connection attempt. The next attempt fetches new credentials.
    Fail,
    /// Fetch new credentials and retry, so that a rotation does not end the node's connection.
    RefreshLogin,
}

/// A voter, and its report or failure.
pub(super) type VoterReply = (Server, Result<MasterReport, NodeFailure>);

impl<V: DiscoveryProtocol> MasterDiscovery<V> {
    /// Creates a connector that has no voters yet. `limit` is the connect timeout, of which the
    /// voters get half. A discovered voter that does not reply delays each reconnect by that half.
    pub(crate) fn new(
        voters: V,
        transport: Transport,
        login: AsyncSupplier<Login>,
        limit: Duration,
    ) -> Self {
        Self {
            voters,
            voter_connections: Mutex::default(),
            transport,
            login: VoterLogin::new(login),
            limit: limit / 2,
            current_master: Mutex::default(),
        }
    }

    /// Replaces the list of voters. Voters that stay in the list keep their connections.
    pub(crate) fn set_voters(&self, voters: &[Server]) {
        let mut watched = self.voter_connections.lock();
        let voters = voters.iter().map(|server| {
            let known = watched.iter().find(|voter| voter.server == *server);
            known
                .cloned()
                .unwrap_or_else(|| Arc::new(Voter::new(server.clone())))
        });
        *watched = voters.collect();
    }

    pub(super) fn has_voters(&self) -> bool {
        self.voter_count() > 0
    }

    fn voter_count(&self) -> usize {
        self.voter_connections.lock().len()
    }

    /// Queries a single voter over a temporary connection.
    pub(super) async fn query_once(&self, voter: Server) -> Result<MasterReport, NodeFailure> {
        let limit = if self.has_voters() {
            self.limit / 2
        } else {
            // Set no timeout of our own, because there is no other voter to fall back on. The
            // connect timeout still ends the whole attempt.
            Duration::MAX
        };
        self.query_voter(&Voter::new(voter), limit, OnRefusal::Fail)
            .await
    }

    async fn query_voter(
        &self,
        voter: &Voter,
        limit: Duration,
        on_refusal: OnRefusal,
    ) -> Result<MasterReport, NodeFailure> {
        let mut timeout_failure = NodeFailure::NoAnswer { after: limit };
        let query = async {
            let reply = self.send_query(voter).await;
            if !matches!(reply, Err(NodeFailure::Authentication { .. })) {
                return reply;
            }
            self.login.handle_refused();
            if on_refusal == OnRefusal::Fail {
                return reply;
            }
            timeout_failure = NodeFailure::Credentials {
                detail: format!("the refused ones were not replaced within {limit:?}"),
            };
            self.login.refresh_if_stale().await?;
            self.send_query(voter).await
        };
        let reply = tokio::time::timeout(limit, query).await;
        reply.unwrap_or_else(|_| {
            Err(dns::lookup_timeout(&voter.server.host, limit).unwrap_or(timeout_failure))
        })
    }

    /// Queries a voter over its open connection, or else over a new one.
    async fn send_query(&self, voter: &Voter) -> Result<MasterReport, NodeFailure> {
        let mut kept = voter.stream.lock().await;
        // Take the stream out during the request, so that it is not reused if the request is
        // cancelled midway.
        if let Some(mut opened) = kept.take() {
            let answer = self.voters.ask(&mut opened.stream, &voter.server).await;
            let is_broken = match (&answer, &opened.peer) {
                // A new connection also helps if the credentials of this one have expired.
                (Err(NodeFailure::Unreachable { .. } | NodeFailure::Authentication { .. }), _) => {
                    true
                }
                // A stale DNS answer may have led to a server that is no voter.
                (Err(_), Some(peer)) => peer.has_other_addresses().await,
                (Err(_), None) | (Ok(_), _) => false,
            };
            if !is_broken {
                *kept = Some(opened);
                return answer;
            }
        }
        let accepted = self.tcp_connector(&voter.server).connect().await?;
        let mut opened = accepted.open().await?;
        send_auth(&mut opened.stream, &self.login.get()).await?;
        let answer = self.voters.ask(&mut opened.stream, &voter.server).await;
        *kept = Some(opened);
        // A provider may name another user by now.
        if let Err(NodeFailure::Permission { .. }) = answer {
            self.login.handle_refused();
        }
        answer
    }

    fn tcp_connector(&self, server: &Server) -> Tcp {
        Tcp {
            host: server.host.clone(),
            port: server.port,
            transport: self
                .transport
                .with_server_name(server.certified_as.as_deref()),
        }
    }

    /// Queries all voters, and returns the master that a majority names.
    async fn discover_master(
        &self,
        limit: Duration,
        on_refusal: OnRefusal,
    ) -> Result<Server, NodeFailure> {
        let watched = self.voter_connections.lock().clone();
        let answers = watched.iter().map(|voter| async move {
            (
                voter.server.clone(),
                self.query_voter(voter, limit, on_refusal).await,
            )
        });
        let outcome = self.voters.conclude(future::join_all(answers).await);
        self.set_voters(&outcome.voters);
        outcome.master
    }
}

impl<V: DiscoveryProtocol> Connector for MasterDiscovery<V> {
    fn connect(&self) -> BoxFuture<'_, Result<Accepted, NodeFailure>> {
        Box::pin(async {
            let known = self.voter_count();
            let mut master = self.discover_master(self.limit, OnRefusal::Fail).await;
            if master.is_err() && self.voter_count() > known {
                master = self.discover_master(self.limit, OnRefusal::Fail).await;
            }
            let master = master?;
            let tcp = self.tcp_connector(&master);
            *self.current_master.lock() = Some(master);
            tcp.connect().await
        })
    }

    fn fetch_own_login(&self) -> BoxFuture<'_, Result<(), NodeFailure>> {
        Box::pin(self.login.refresh_if_stale())
    }

    fn wait_until_no_longer_master(&self) -> BoxFuture<'_, NodeFailure> {
        Box::pin(async {
            loop {
                tokio::time::sleep(CHECK_INTERVAL).await;
                match self
                    .discover_master(CHECK_TIMEOUT, OnRefusal::RefreshLogin)
                    .await
                {
                    Err(failure) => return failure,
                    Ok(now)
                        if self
                            .current_master
                            .lock()
                            .as_ref()
                            .is_some_and(|followed| now.id == followed.id) => {}
                    Ok(now) => {
                        return self
                            .voters
                            .failure(format!("the master has changed to {now}"));
                    }
                }
            }
        })
    }

    fn lookup_timeout(&self, limit: Duration) -> Option<NodeFailure> {
        let master = self.current_master.lock().clone()?;
        dns::lookup_timeout(&master.host, limit)
    }

    fn discovered_address(&self) -> Option<String> {
        self.current_master.lock().as_ref().map(Server::to_string)
    }
}

/// Returns the master of the latest epoch, if a majority of all voters names that master. Voters
/// that were not queried count as not having replied. The number of all voters is the highest that
/// a voter reports, and at least `total_min`.
///
/// Requiring the latest epoch guards against voters that have restarted without their configuration
/// files: they name the original master until they learn of the current one.
pub(super) fn majority_master(
    voters: &impl DiscoveryProtocol,
    answers: &[VoterReply],
    total_min: usize,
) -> Result<Server, NodeFailure> {
    let reports: Vec<&MasterReport> = answers
        .iter()
        .filter_map(|(_, answer)| answer.as_ref().ok())
        .collect();
    let asked = answers.len();
    let knowing = reports.len();
    let all = reports.iter().map(|report| report.voters);
    let all = all.fold(total_min.max(knowing), usize::max);
    let majority = all / 2 + 1;

    let latest = reports.iter().map(|report| report.epoch).max();
    let named = reports
        .iter()
        .filter(|report| Some(report.epoch) == latest)
        .map(|report| &report.master)
        .filter(|master| {
            let alike = reports.iter().filter(|other| other.master.id == master.id);
            alike.count() >= majority
        });
    // Voters may report different addresses for a master whose address has just changed. Take the
    // most common one.
    let most_named = named.max_by_key(|master| {
        let alike = reports.iter().filter(|other| other.master == **master);
        alike.count()
    });
    if let Some(master) = most_named {
        return Ok(master.clone());
    }

    let refusing = answers
        .iter()
        .filter(|(_, answer)| matches!(answer, Err(NodeFailure::Authentication { .. })))
        .count();
    let answers = answers.iter().map(|(voter, answer)| match answer {
        Ok(MasterReport { master, epoch, .. }) => format!("{voter}: {master} in epoch {epoch}"),
        Err(failure) => format!("{voter}: {failure}"),
    });
    let answers = answers.collect::<Vec<_>>().join(", ");
    let problem = voters.disagreement(&VoterTally {
        asked,
        knowing,
        all,
        majority,
        refusing,
    });
    Err(voters.failure(format!("{problem} ({answers})")))
}
