//! A fixture for open-loop load: calls arrive at a fixed rate, whether or not earlier calls were
//! served. Tasks that wait for each lock before they request the next one cannot overload a node.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{sleep, sleep_until};

use super::fleet::Fleet;
use super::locks::{self, AcquireOptions, LockKind};
use super::sockets::Sockets;
use crate::verification::simulation::oracles::safety::{Exclusion, Oracle, Process, TrackedLock};
use crate::{LockError, Redlock, RedlockBuilder, Retry};

pub(crate) const SECOND: Duration = Duration::from_secs(1);

/// The numbers of tasks with which the best rate is searched.
const CLOSED_LOOP_TASKS: [usize; 2] = [5, 20];
const HOLDERS: usize = 20;

/// The calls of a load.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Call {
    pub(crate) kind: LockKind,
    /// The lock that all calls request; `None` if each call has its own.
    pub(crate) name: Option<&'static str>,
    pub(crate) options: AcquireOptions,
    pub(crate) hold: Duration,
}

impl Call {
    /// A call with the default settings, for a lock of its own that it releases at once.
    pub(crate) fn new(kind: LockKind) -> Self {
        let options = AcquireOptions {
            max_wait: SECOND * 35,
            ttl: SECOND * 10,
            keep_alive: true,
            retry: Retry::default(),
            max_hold: None,
            is_single_attempt: false,
        };
        Self {
            kind,
            name: None,
            options,
            hold: Duration::ZERO,
        }
    }

    pub(crate) fn with_max_wait(mut self, max_wait: Duration) -> Self {
        self.options.max_wait = max_wait;
        self
    }
}

/// When a call began and returned, and its error.
#[derive(Debug)]
pub(crate) struct CallResult {
    pub(crate) began: Duration,
    pub(crate) returned: Duration,
    pub(crate) error: Option<LockError>,
    /// Whether the client had to observe its nodes again before the call could begin.
    pub(crate) had_stale_observations: bool,
}

pub(crate) struct Client {
    pub(crate) process: Process,
    pub(crate) redlock: Redlock,
    pub(crate) sockets: Sockets,
}

/// Clients whose locks the safety oracle checks.
pub(crate) struct Service {
    pub(crate) fleet: Fleet,
    pub(crate) clients: Vec<Client>,
    oracle: Arc<Oracle>,
    calls: AtomicUsize,
}

impl Service {
    pub(crate) async fn start(clients: usize) -> Arc<Self> {
        Self::start_with(clients, Fleet::builder()).await
    }

    pub(crate) async fn start_with(clients: usize, builder: RedlockBuilder) -> Arc<Self> {
        Self::start_on(Fleet::new(), clients, builder).await
    }

    pub(crate) async fn start_on(
        fleet: Fleet,
        clients: usize,
        builder: RedlockBuilder,
    ) -> Arc<Self> {
        let minority = fleet.network.address_count() / 2;
        let operator = fleet.connect(clients).await;
        operator.dangerous_declare_new().await;
        operator.shutdown().await;
        let clients = join_all((0..clients).map(async |client| {
            let env = fleet.new_env(client);
            let settings = builder.clone().settings_or_first_error().unwrap();
            let sockets = fleet.new_sockets(client);
            let redlock = settings.connect_via(env.clone(), &sockets).await;
            redlock.ready(SECOND * 30).await.unwrap();
            let process = Process {
                client,
                number: 0,
                env,
            };
            Client {
                process,
                redlock,
                sockets,
            }
        }))
        .await;
        sleep(SECOND).await;
        Arc::new(Self {
            oracle: Oracle::new(Arc::clone(&fleet.network), Exclusion::Promised, minority),
            fleet,
            clients,
            calls: AtomicUsize::new(0),
        })
    }

    /// Starts clients on nodes that serve them 100 to 300 locks per second. A single client batches
    /// its commands, and so needs slower nodes for that.
    pub(crate) async fn start_on_slow_nodes(clients: usize) -> Arc<Self> {
        let service = Self::start(clients).await;
        let cost = Duration::from_millis(if clients == 1 { 2 } else { 1 });
        for server in service.fleet.network.servers() {
            server.set_command_cost(cost);
        }
        service
    }

    pub(crate) fn now(&self) -> Duration {
        self.fleet.time.now()
    }

    /// Adds `round_trip` to the routes of all clients.
    pub(crate) fn add_distance(&self, round_trip: Duration) {
        for client in 0..self.clients.len() {
            for node in 0..self.fleet.network.address_count() {
                let route = self.fleet.network.route((client, node));
                route.modify(|route| route.extra_reply_delay += round_trip);
            }
        }
    }

    pub(crate) async fn pause_nodes(&self, lasts: Duration) {
        let servers = self.fleet.network.servers();
        servers.iter().for_each(|server| server.set_paused(true));
        sleep(lasts).await;
        servers.iter().for_each(|server| server.set_paused(false));
    }

    /// Acquires a lock with the next client in turn.
    pub(crate) async fn acquire(&self, call: Call) -> Result<TrackedLock, LockError> {
        let number = self.calls.fetch_add(1, Ordering::Relaxed);
        let Client {
            process, redlock, ..
        } = &self.clients[number % self.clients.len()];
        let name = call.name.map_or(format!("lock:{number}"), str::to_owned);
        let wait = self.oracle.start_wait(call.kind, &name);
        let held = locks::acquire(redlock, call.kind, &name, call.options).await?;
        Ok(self.oracle.handle_acquired(process, call.kind, &wait, held))
    }

    /// Acquires, holds and releases a lock.
    pub(crate) async fn call(self: Arc<Self>, call: Call) -> CallResult {
        let began = self.now();
        let next = &self.clients[self.calls.load(Ordering::Relaxed) % self.clients.len()];
        let nodes = &next.redlock.coordinator.nodes;
        let had_stale_observations = nodes.tracker.snapshot().has_stale_observations(nodes.now());
        let acquired = self.acquire(call).await;
        let result = CallResult {
            had_stale_observations,
            began,
            returned: self.now(),
            error: acquired.as_ref().err().cloned(),
        };
        if let Ok(lock) = acquired {
            sleep(call.hold).await;
            lock.release().await;
        }
        result
    }

    /// Returns the most grants per second that tasks reach which make one call after another.
    pub(crate) async fn best_rate(self: &Arc<Self>, call: Call) -> f64 {
        let call = call.with_max_wait(SECOND * 30);
        let mut best = 0.0_f64;
        for tasks in CLOSED_LOOP_TASKS {
            let period = self.now() + SECOND..self.now() + SECOND * 3;
            let results = join_all((0..tasks).map(async |_| {
                let mut results = Vec::new();
                while self.now() < period.end {
                    results.push(Arc::clone(self).call(call).await);
                }
                results
            }))
            .await;
            let results: Vec<_> = results.into_iter().flatten().collect();
            best = best.max(grants_per_second(&results, &period));
        }
        best
    }

    /// Starts `rate` calls per second for the time `lasts`, and waits for all of them.
    pub(crate) async fn offer(
        self: &Arc<Self>,
        call: Call,
        rate: f64,
        lasts: Duration,
    ) -> Vec<CallResult> {
        let arrivals = (0_u32..).map(|number| SECOND.div_f64(rate) * number);
        let arrivals = arrivals.take_while(|arrival| *arrival < lasts);
        self.offer_at(arrivals, |_| Arc::clone(self).call(call))
            .await
    }

    /// Starts a call at each of the ascending times from now, and waits for all of them. `start`
    /// gets the number of the call.
    pub(crate) async fn offer_at<F: Future<Output: Send> + Send + 'static>(
        &self,
        arrivals: impl IntoIterator<Item = Duration>,
        start: impl Fn(usize) -> F,
    ) -> Vec<F::Output> {
        let began = self.now();
        let mut calls = Vec::new();
        for arrival in arrivals {
            sleep_until(self.fleet.time.to_instant(began + arrival)).await;
            calls.push(tokio::spawn(start(calls.len())));
        }
        let results = join_all(calls).await;
        results.into_iter().map(Result::unwrap).collect()
    }

    /// Starts `count` calls at once, and waits for all of them.
    pub(crate) async fn burst(self: &Arc<Self>, call: Call, count: usize) -> Vec<CallResult> {
        let calls = (0..count).map(|_| tokio::spawn(Arc::clone(self).call(call)));
        let results = join_all(calls).await;
        results.into_iter().map(Result::unwrap).collect()
    }

    /// Acquires locks whose renewals are spread over a renewal period.
    pub(crate) async fn start_holders(&self, call: Call) -> Vec<TrackedLock> {
        let mut holders = Vec::new();
        for _ in 0..HOLDERS {
            holders.push(self.acquire(call).await.unwrap());
            sleep(call.options.ttl / 3 / HOLDERS as u32).await;
        }
        holders
    }

    /// Panics if the safety oracle has found a violation.
    pub(crate) fn assert_safe(&self) {
        self.oracle.check_leases();
        assert_eq!(self.oracle.take_outcome().violations, [""; 0]);
    }
}

pub(crate) fn grants_per_second(results: &[CallResult], period: &Range<Duration>) -> f64 {
    let is_counted =
        |result: &&CallResult| result.error.is_none() && period.contains(&result.returned);
    let grants = results.iter().filter(is_counted).count();
    grants as f64 / (period.end - period.start).as_secs_f64()
}

pub(crate) fn count_lost(holders: &[TrackedLock]) -> usize {
    let lost = holders.iter().filter(|lock| !lock.guard().is_valid());
    lost.count()
}
