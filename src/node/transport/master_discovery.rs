//! A node whose server may change: the master that a majority names, of the sentinels that watch a service,
//! or of the members of a cluster.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{self, BoxFuture};

use super::connector::{Connector, Opened};
use super::login::{Ask, authenticate};
use super::tcp::{Tcp, Transport};
use crate::error::NodeFailure;
use crate::node::connection::{Stream, failure};
use crate::types::Login;
use crate::types::sync::Mutex;

/// How often the voters are asked whether the master is still the same. A client must notice a failover
/// before the new master's quarantine ends, which is two seconds longer than any lease.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The time limit for the answers to a check.
const CHECK_LIMIT: Duration = Duration::from_millis(500);

/// Those who know which server the master is: how they are asked, and how errors speak of them.
pub(crate) trait Voters: Send + Sync + 'static {
    /// Asks the voter at the other end, which is known as `voter`.
    fn ask(
        &self,
        stream: &mut Box<dyn Stream>,
        voter: &Server,
    ) -> impl Future<Output = Result<Report, NodeFailure>> + Send;

    /// Why no majority names one master.
    fn disagreement(&self, counts: &Counts) -> String;

    fn failure(&self, detail: String) -> NodeFailure;
}

/// Connects to the master that a majority of the voters names.
///
/// All voters are asked each time, over connections that stay open. Any two majorities share a voter, and a
/// voter names one master at a time, so clients that ask at the same time never find different masters.
/// Agreement on an epoch would not be enough, because a forced failover needs no majority: one voter chooses
/// the epoch alone, and two may choose the same one.
pub(crate) struct Majority<V> {
    pub(super) voters: V,
    watched: Mutex<Vec<Arc<Voter>>>,
    transport: Transport,
    login: Ask<Login>,
    /// The time limit for all answers when we connect.
    limit: Duration,
    followed: Mutex<Option<Server>>,
}

/// A server, by the id that all voters know it by, and its address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Server {
    pub(super) id: String,
    pub(super) host: String,
    pub(super) port: u16,
    /// The name that its certificate has, if that is known to be another one than the host.
    pub(super) certified_as: Option<String>,
}

impl Server {
    /// A server that voters know by its address.
    pub(crate) fn at(host: String, port: u16) -> Self {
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

/// What one voter knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Report {
    pub(super) master: Server,
    /// The configuration epoch, which grows with every failover.
    pub(super) epoch: u64,
    /// The number of voters, with this one.
    pub(super) voters: usize,
    /// Who they are; empty where the URL names them.
    pub(super) members: Vec<Server>,
}

/// How many voters there are.
pub(crate) struct Counts {
    pub(super) asked: usize,
    pub(super) knowing: usize,
    pub(super) all: usize,
    pub(super) majority: usize,
}

/// A voter, and the connection to it while that is open.
struct Voter {
    server: Server,
    stream: tokio::sync::Mutex<Option<Box<dyn Stream>>>,
}

impl Voter {
    fn new(server: Server) -> Self {
        Self {
            server,
            stream: tokio::sync::Mutex::default(),
        }
    }
}

/// A voter's host and port, and its answer.
type MemberAnswer = (String, Result<Report, NodeFailure>);

impl<V: Voters> Majority<V> {
    /// `limit` is the time in which a connection must become usable.
    pub(crate) fn new(voters: V, transport: Transport, login: Ask<Login>, limit: Duration) -> Self {
        Self {
            voters,
            watched: Mutex::default(),
            transport,
            login,
            limit: limit / 2,
            followed: Mutex::default(),
        }
    }

    /// Asks these voters from now on.
    pub(crate) fn set_voters(&self, voters: &[Server]) {
        let mut watched = self.watched.lock();
        let voters = voters.iter().map(|server| {
            let known = watched.iter().find(|voter| voter.server == *server);
            known
                .cloned()
                .unwrap_or_else(|| Arc::new(Voter::new(server.clone())))
        });
        *watched = voters.collect();
    }

    pub(super) fn has_voters(&self) -> bool {
        !self.watched.lock().is_empty()
    }

    /// Asks a single voter, over a connection of its own.
    pub(super) async fn ask_one(&self, voter: Server) -> Result<Report, NodeFailure> {
        let limit = if self.has_voters() {
            self.limit / 2
        } else {
            // There is nobody else to ask. The attempt to connect has a limit.
            Duration::MAX
        };
        self.ask_voter(&Voter::new(voter), limit).await
    }

    async fn ask_voter(&self, voter: &Voter, limit: Duration) -> Result<Report, NodeFailure> {
        let answer = tokio::time::timeout(limit, async {
            let mut kept = voter.stream.lock().await;
            // The stream is taken out for the duration of the questions, so that one with a question that was
            // dropped midway is not used again.
            if let Some(mut stream) = kept.take() {
                let answer = self.voters.ask(&mut stream, &voter.server).await;
                if !matches!(answer, Err(NodeFailure::Unreachable { .. })) {
                    *kept = Some(stream);
                    return answer;
                }
            }
            // Connected first, because a login may cost a question to a secrets manager.
            let mut stream = self.tcp(&voter.server).connect().await?.stream;
            let login = (self.login)().await?;
            authenticate(&mut stream, &login).await?;
            let answer = self.voters.ask(&mut stream, &voter.server).await;
            *kept = Some(stream);
            answer
        });
        answer
            .await
            .unwrap_or(Err(NodeFailure::NoAnswer { after: limit }))
    }

    fn tcp(&self, server: &Server) -> Tcp {
        Tcp {
            host: server.host.clone(),
            port: server.port,
            transport: self.transport.certified_as(server.certified_as.as_deref()),
        }
    }

    /// Returns the master that a majority names.
    async fn ask(&self, limit: Duration) -> Result<Server, NodeFailure> {
        let watched = self.watched.lock().clone();
        let answers = watched.iter().map(|voter| async move {
            (voter.server.to_string(), self.ask_voter(voter, limit).await)
        });
        let answers = future::join_all(answers).await;
        // Those who have joined are asked the next time, and count already.
        let reports = answers
            .iter()
            .filter_map(|(_, answer)| answer.as_ref().ok());
        if let Some(Report { members, .. }) = reports.max_by_key(|report| report.members.len())
            && !members.is_empty()
        {
            self.set_voters(members);
        }
        agreed(&self.voters, &answers)
    }
}

impl<V: Voters> Connector for Majority<V> {
    fn connect(&self) -> BoxFuture<'_, Result<Opened, NodeFailure>> {
        Box::pin(async {
            let master = self.ask(self.limit).await?;
            let tcp = self.tcp(&master);
            *self.followed.lock() = Some(master.clone());
            tcp.connect().await.map_err(|failure| {
                let NodeFailure::Unreachable { detail } = failure else {
                    return failure;
                };
                // The node's name is that of a voter.
                failure::unreachable(format_args!("{detail}, at the present master {master}"))
            })
        })
    }

    fn superseded(&self) -> BoxFuture<'_, NodeFailure> {
        Box::pin(async {
            loop {
                tokio::time::sleep(CHECK_EVERY).await;
                match self.ask(CHECK_LIMIT).await {
                    Err(failure) => return failure,
                    Ok(now)
                        if self
                            .followed
                            .lock()
                            .as_ref()
                            .is_some_and(|followed| now.id == followed.id) => {}
                    Ok(now) => return self.voters.failure(format!("the master is {now} now")),
                }
            }
        })
    }

    fn chosen(&self) -> Option<String> {
        self.followed.lock().as_ref().map(Server::to_string)
    }
}

/// Returns the master of the latest configuration, if a majority of all voters names that master. Those that
/// were not asked count as silent.
///
/// The epoch matters where voters have restarted without their files, and name the first master until they
/// hear of the present one.
pub(super) fn agreed(
    voters: &impl Voters,
    answers: &[MemberAnswer],
) -> Result<Server, NodeFailure> {
    let reports: Vec<&Report> = answers
        .iter()
        .filter_map(|(_, answer)| answer.as_ref().ok())
        .collect();
    let asked = answers.len();
    let knowing = reports.len();
    let all = reports.iter().map(|report| report.voters);
    let all = all.fold(asked, usize::max);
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
    // They may tell several addresses of one master, when it has just got another one.
    let most_named = named.max_by_key(|master| {
        let alike = reports.iter().filter(|other| other.master == **master);
        alike.count()
    });
    if let Some(master) = most_named {
        return Ok(master.clone());
    }

    let answers = answers.iter().map(|(voter, answer)| match answer {
        Ok(Report { master, epoch, .. }) => format!("{voter}: {master} in epoch {epoch}"),
        Err(failure) => format!("{voter}: {failure}"),
    });
    let answers = answers.collect::<Vec<_>>().join(", ");
    let problem = voters.disagreement(&Counts {
        asked,
        knowing,
        all,
        majority,
    });
    Err(voters.failure(format!("{problem} ({answers})")))
}
