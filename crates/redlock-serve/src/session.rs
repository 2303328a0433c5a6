//! The state of one client connection: its handshake settings, its open transaction and its watched
//! locks.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use futures::future::{BoxFuture, FutureExt as _};

use crate::backend::{LockHandle, now};
use crate::commands::Client;
use crate::error_replies::Refusal;
use crate::handshake;
use crate::metrics;
use crate::transaction::{HeldLock, lock_names, split_command};
use redlock_resp::{Protocol, Reply, Request};

/// The maximum number of commands in a transaction.
const QUEUED_MAX: usize = 64;
/// The maximum number of locks that a connection may watch.
const WATCHED_MAX: usize = 64;

/// The state of one client connection.
pub(crate) struct Session {
    pub(crate) client: Client,
    pub(crate) address: SocketAddr,
    pub(crate) protocol: Protocol,
    pub(crate) name: Vec<u8>,
    /// Whether the client has authenticated, or needs no password.
    pub(crate) is_authenticated: bool,
    /// Whether the client tried to select a database other than 0. Its lock commands are then
    /// refused, because many clients ignore the error from `SELECT` and carry on.
    pub(crate) has_wrong_database: bool,
    /// The number of channels to which the client has subscribed.
    pub(crate) subscription_count: i64,
    /// Whether the server takes no further requests from this connection, for example after `QUIT`.
    pub(crate) is_closing: bool,
    transaction: Option<Transaction>,
    watched: Vec<WatchedLock>,
}

/// The commands queued between `MULTI` and `EXEC`.
#[derive(Default)]
struct Transaction {
    requests: Vec<Request>,
    is_refused: bool,
}

/// A lock named in `WATCH`, with the state that `WATCH` read.
#[derive(Clone)]
struct WatchedLock {
    name: Vec<u8>,
    observed: Arc<OnceLock<Option<HeldLock>>>,
}

/// A command that has been started, with its future reply.
pub(crate) struct StartedCommand {
    /// The names of the locks that the command acts on. Commands of one connection on the same lock
    /// run sequentially.
    pub(crate) lock_names: Vec<Vec<u8>>,
    pub(crate) reply: BoxFuture<'static, Reply>,
}

impl Session {
    pub(crate) fn new(client: Client, address: SocketAddr) -> Self {
        Self {
            is_authenticated: client.server.options.password.is_none(),
            client,
            address,
            protocol: Protocol::Resp2,
            name: Vec::new(),
            has_wrong_database: false,
            subscription_count: 0,
            is_closing: false,
            transaction: None,
            watched: Vec::new(),
        }
    }

    /// Resets the session to that of a new connection, but keeps its authentication.
    pub(crate) fn reset(&mut self) {
        *self = Self {
            is_authenticated: self.is_authenticated,
            ..Self::new(self.client.clone(), self.address)
        };
    }

    /// Starts a command. Changes to the session's state take effect immediately; work on the nodes
    /// happens in the returned future.
    pub(crate) fn start_command(&mut self, mut request: Request) -> StartedCommand {
        if let Some(command) = request.first_mut() {
            command.make_ascii_uppercase();
        }
        let command = split_command(&request).0.to_owned();
        self.dispatch(request).unwrap_or_else(|refusal| {
            refusal.count_and_log(&command);
            StartedCommand::with_ready_reply(Reply::Error(refusal.error_text()))
        })
    }

    fn dispatch(&mut self, request: Request) -> Result<StartedCommand, Refusal> {
        let (command, arguments) = split_command(&request);
        if !self.is_authenticated && !matches!(command, "AUTH" | "HELLO" | "QUIT" | "RESET") {
            return Err(Refusal::redis_error("NOAUTH Authentication required."));
        }
        match (command, &mut self.transaction) {
            ("EXEC", transaction) => {
                let transaction = transaction.take();
                let watched = std::mem::take(&mut self.watched);
                // Valkey takes conditions here, without which a late release would end the next
                // holder's lock.
                if !arguments.is_empty() {
                    let refusal = Refusal::wrong_arity(command);
                    return Err(Refusal::Redis(refusal.exec_abort_text()));
                }
                return self.start_exec(transaction, watched);
            }
            ("MULTI" | "DISCARD" | "UNWATCH" | "RESET", transaction) if !arguments.is_empty() => {
                if let Some(transaction) = transaction {
                    transaction.is_refused = true;
                }
                return Err(Refusal::wrong_arity(command));
            }
            ("DISCARD", transaction) => {
                if transaction.take().is_none() {
                    return Err(Refusal::redis_error("ERR DISCARD without MULTI"));
                }
                self.watched.clear();
                return Ok(StartedCommand::with_ready_reply(Reply::ok()));
            }
            ("MULTI", Some(_)) => {
                return Err(Refusal::redis_error("ERR MULTI calls can not be nested"));
            }
            ("WATCH", Some(_)) => {
                return Err(Refusal::redis_error(
                    "ERR WATCH inside MULTI is not allowed",
                ));
            }
            ("QUIT" | "RESET", _) => {}
            (_, Some(transaction)) => {
                let queued = transaction.queue(request, &self.watched, &self.client);
                return queued.map(StartedCommand::with_ready_reply);
            }
            ("MULTI", none) if !self.has_wrong_database => {
                *none = Some(Transaction::default());
                return Ok(StartedCommand::with_ready_reply(Reply::ok()));
            }
            ("WATCH", None) if !arguments.is_empty() && !self.has_wrong_database => {
                return self.start_watch(&request);
            }
            ("UNWATCH", None) => {
                self.watched.clear();
                return Ok(StartedCommand::with_ready_reply(Reply::ok()));
            }
            (_, None) => {}
        }
        if let Some(answer) = handshake::handle_command(self, command, arguments) {
            return answer.map(StartedCommand::with_ready_reply);
        }
        if self.has_wrong_database {
            return Err(Refusal::UnsupportedOnQuorum(
                "this connection has selected another database, but the proxy has only database 0"
                    .to_owned(),
            ));
        }
        let names = lock_names(&request)
            .into_iter()
            .map(<[u8]>::to_vec)
            .collect();
        let locks = self.client.lock_handles(&request)?;
        let client = self.client.clone();
        let began = now();
        let reply = async move {
            let (command, _) = split_command(&request);
            let answer = client.run_lock_command(&request, &locks).await;
            if !locks.is_empty() {
                metrics::record_command(command, began, &answer);
            }
            answer.unwrap_or_else(|refusal| {
                refusal.count_and_log(command);
                Reply::Error(refusal.error_text())
            })
        };
        Ok(self.start_lock_command(names, reply))
    }

    fn start_watch(&mut self, request: &Request) -> Result<StartedCommand, Refusal> {
        let names = request[1..].to_vec();
        if self.watched.len() + names.len() > WATCHED_MAX {
            return Err(Refusal::UnsupportedOnQuorum(format!(
                "a connection may watch at most {WATCHED_MAX} locks"
            )));
        }
        let locks = self.client.lock_handles(request)?;
        let mut cells = Vec::new();
        for name in &names {
            let found = Arc::<OnceLock<_>>::default();
            cells.push(Arc::clone(&found));
            self.watched.push(WatchedLock {
                name: name.clone(),
                observed: found,
            });
        }
        let reply = async move {
            for (lock, cell) in locks.iter().zip(cells) {
                match lock.read_holder().await {
                    Ok(found) => {
                        let _ = cell.set(found);
                    }
                    Err(refusal) => {
                        refusal.count_and_log("WATCH");
                        return Reply::Error(refusal.error_text());
                    }
                }
            }
            Reply::ok()
        };
        Ok(self.start_lock_command(names, reply))
    }

    fn start_exec(
        &self,
        transaction: Option<Transaction>,
        watched: Vec<WatchedLock>,
    ) -> Result<StartedCommand, Refusal> {
        let Some(transaction) = transaction else {
            return Err(Refusal::redis_error("ERR EXEC without MULTI"));
        };
        let Transaction {
            requests,
            is_refused,
        } = transaction;
        if is_refused {
            return Err(Refusal::redis_error(
                "EXECABORT Transaction discarded because of previous errors.",
            ));
        }
        let names = match requests.first().and_then(|request| request.get(1)) {
            Some(name) => vec![name.clone()],
            None => watched.iter().map(|lock| lock.name.clone()).collect(),
        };
        let locks = names.iter().map(|name| self.client.lock_handle(name));
        let locks = locks.collect::<Result<Vec<_>, _>>()?;
        let began = now();
        let reply = async move {
            let answer = exec(&requests, &locks, &watched).await;
            metrics::record_command("EXEC", began, &answer);
            answer.unwrap_or_else(|refusal| {
                refusal.count_and_log("EXEC");
                Reply::Error(refusal.exec_abort_text())
            })
        };
        Ok(self.start_lock_command(names, reply))
    }

    fn start_lock_command(
        &self,
        names: Vec<Vec<u8>>,
        reply: impl Future<Output = Reply> + Send + 'static,
    ) -> StartedCommand {
        let server = Arc::clone(&self.client.server);
        // Boxed first, because each enclosing future would reserve memory for another copy of it.
        let reply = reply.boxed();
        let reply = async move { server.limiter.run_with_permit(reply).await };
        StartedCommand {
            lock_names: names,
            reply: reply.boxed(),
        }
    }
}

/// Runs a transaction, unless a watched lock has changed. `locks` has the transaction's lock or, if
/// the transaction is empty, the lock of each entry in `watched`.
async fn exec(
    requests: &[Request],
    locks: &[LockHandle],
    watched: &[WatchedLock],
) -> Result<Reply, Refusal> {
    let mut reply = Reply::Array(Vec::new());
    for (index, lock) in locks.iter().enumerate() {
        let observed = watched.get(index).map(WatchedLock::observed).transpose()?;
        reply = lock.exec_multi(requests, observed).await?;
        if matches!(reply, Reply::NilArray) {
            break;
        }
    }
    Ok(reply)
}

impl WatchedLock {
    fn observed(&self) -> Result<&Option<HeldLock>, Refusal> {
        self.observed.get().ok_or_else(|| {
            Refusal::Outage("too few nodes answered the WATCH of this lock".to_owned())
        })
    }
}

impl StartedCommand {
    pub(crate) fn with_ready_reply(reply: Reply) -> Self {
        Self {
            lock_names: Vec::new(),
            reply: futures::future::ready(reply).boxed(),
        }
    }
}

impl Transaction {
    /// Queues a command until `EXEC`. A command that cannot be executed is refused immediately, and
    /// makes the `EXEC` fail too.
    fn queue(
        &mut self,
        request: Request,
        watched: &[WatchedLock],
        client: &Client,
    ) -> Result<Reply, Refusal> {
        if let Err(refusal) = self.validate_command(&request, watched, client) {
            self.is_refused = true;
            return Err(refusal.for_queued_command());
        }
        self.requests.push(request);
        Ok(Reply::Status("QUEUED".into()))
    }

    fn validate_command(
        &self,
        request: &Request,
        watched: &[WatchedLock],
        client: &Client,
    ) -> Result<(), Refusal> {
        if self.requests.len() == QUEUED_MAX {
            return Err(Refusal::UnsupportedOnQuorum(format!(
                "a transaction may have at most {QUEUED_MAX} commands"
            )));
        }
        let (command, _) = split_command(request);
        let name = match lock_names(request)[..] {
            [name] if !command.starts_with("EVAL") => name,
            _ => {
                return Err(Refusal::UnsupportedOnQuorum(format!(
                    "'{command}' is not allowed in a transaction, which may contain only commands \
                     on a single lock"
                )));
            }
        };
        let queued = self.requests.iter().map(|request| &request[1]);
        let mut others = queued.chain(watched.iter().map(|watched| &watched.name));
        if others.any(|other| other != name) {
            return Err(Refusal::UnsupportedOnQuorum(
                "a transaction may use and watch only one lock".to_owned(),
            ));
        }
        client.lock_handle(name)?.validate_command(request)
    }
}
