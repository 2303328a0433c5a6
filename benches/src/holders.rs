//! The section `holders`: many readers or permits of one name, with and without fencing tokens.
//!
//! The load is open: calls arrive at a fixed rate, whether or not earlier ones were served. Each
//! holder releases at once. The rate rises for as long as the clients without fencing serve every
//! call on half of the machine's CPU. Up to that rate, the goal is that the clients with fencing serve
//! every call too, at a bounded multiple of the latency.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::{join_all, try_join_all};
use redlock_bench::{Error, cpu_time, node_cpu_micros, spawn_at_rate};
use redlock_console::output::{percentile, short};
use redlock_quorum::testing::{Linked, LocalCluster};
use redlock_quorum::{Fencing, Guard, OptionalExt as _, Redlock};

use crate::plan::{Condition, DEFAULT};
use crate::tables::{grouped, markdown};
use crate::testbed::{start_nodes, urls};

pub(crate) const NAME: &str = "holders";
pub(crate) const TITLE: &str = "Many holders of one name";

const CALLS: [Call; 5] = [
    Call::Read,
    Call::Acquire,
    Call::TryAcquire,
    Call::TryPermit,
    Call::TryPermitWhenFull,
];
const CLIENTS: [usize; 2] = [2, 32];
const ROUND_TRIPS: [Duration; 2] = [Duration::ZERO, Duration::from_millis(20)];
/// The calls per second of all clients together.
const RATES: [u32; 5] = [250, 1000, 2500, 5000, 10_000];
const PERMITS: usize = 64;
/// How long each rate is offered.
const LOAD_TIME: Duration = Duration::from_secs(1);
/// A call that waits longer counts as not served.
const MAX_WAIT: Duration = Duration::from_secs(2);
/// The goal for the p99 latency with fencing, as a multiple of that without.
const P99_RATIO_MAX: f64 = 5.0;
/// Beside a full semaphore, one call of this many locks an unrelated mutex instead.
const CALLS_PER_BYSTANDER: usize = 25;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Call {
    Read,
    Acquire,
    TryAcquire,
    TryPermit,
    /// All permits are held throughout, so a call is served if it returns `None`.
    TryPermitWhenFull,
}

/// What the rows of one series have in common. They differ in their rate.
#[derive(Clone, Copy)]
struct Series {
    call: Call,
    clients: usize,
    round_trip: Duration,
}

/// The result of one rate, with or without fencing.
struct Outcome {
    unserved: usize,
    /// Of the time until a call returns.
    p99: Duration,
    /// The share of the machine's CPU time that clients, links and nodes have used.
    cpu_share: f64,
}

/// Measures all series, and returns a Markdown table.
pub(crate) async fn measure() -> Result<String, Error> {
    let mut rows = Vec::new();
    for call in CALLS {
        for round_trip in ROUND_TRIPS {
            for clients in CLIENTS {
                let series = Series {
                    call,
                    clients,
                    round_trip,
                };
                rows.extend(series.measure().await?);
            }
        }
    }
    let head = [
        "call",
        "round trip",
        "clients",
        "calls/s",
        "not served",
        "p99",
        "not served without fencing",
        "p99 without fencing",
        "CPU without fencing",
        "goal",
    ];
    Ok(markdown(&head, rows))
}

impl Series {
    /// Returns a row for each rate, up to the first that is beyond the goal.
    async fn measure(self) -> Result<Vec<Vec<String>>, Error> {
        eprintln!("{NAME:<8}{}, {} clients", self.call, self.clients);
        let nodes = start_nodes(Condition {
            round_trip: self.round_trip,
            ..DEFAULT
        })?;
        let mut rows = Vec::new();
        for rate in RATES {
            let unfenced = self.offer(&nodes, rate, Fencing::Off).await?;
            let fenced = self.offer(&nodes, rate, Fencing::On).await?;
            let has_goal = unfenced.unserved == 0 && unfenced.cpu_share <= 0.5;
            let is_met = fenced.unserved == 0 && fenced.p99 <= unfenced.p99.mul_f64(P99_RATIO_MAX);
            let verdict = match (has_goal, is_met) {
                (false, _) => "-",
                (true, true) => "met",
                (true, false) => "**missed**",
            };
            rows.push(vec![
                self.call.to_string(),
                format!("{} ms", self.round_trip.as_millis()),
                self.clients.to_string(),
                grouped(rate.into()),
                fenced.unserved.to_string(),
                short(fenced.p99),
                unfenced.unserved.to_string(),
                short(unfenced.p99),
                format!("{:.0} %", unfenced.cpu_share * 100.0),
                verdict.to_owned(),
            ]);
            if !has_goal {
                break;
            }
        }
        Ok(rows)
    }

    /// Offers one rate to new clients, for a new name.
    async fn offer(
        self,
        nodes: &Linked<LocalCluster>,
        rate: u32,
        fencing: Fencing,
    ) -> Result<Outcome, Error> {
        let builder = Redlock::builder().nodes(urls(nodes, self.round_trip));
        let builder = builder.fencing(fencing);
        let clients = try_join_all((0..self.clients).map(|_| builder.clone().connect())).await?;
        let name: Arc<str> = format!("bench:{rate}:{fencing:?}").into();
        let mut held = Vec::new();
        if self.call == Call::TryPermitWhenFull {
            let semaphore = clients[0].semaphore(&name, PERMITS)?;
            held = try_join_all((0..PERMITS).map(|_| semaphore.acquire())).await?;
        }

        let cpu_before = total_cpu_time(nodes)?;
        let began = Instant::now();
        let calls = spawn_at_rate(rate.into(), LOAD_TIME, |number, _| {
            let client = clients[number % clients.len()].clone();
            self.call.time(client, Arc::clone(&name), number)
        });
        let calls = calls.await.join_all().await;
        let available = began.elapsed() * std::thread::available_parallelism()?.get() as u32;
        let cpu = total_cpu_time(nodes)?.saturating_sub(cpu_before);

        drop(held);
        join_all(clients.iter().map(Redlock::shutdown)).await;
        Ok(Outcome {
            unserved: calls.iter().filter(|call| !call.is_served).count(),
            p99: percentile(calls.iter().map(|call| call.took), 99).unwrap_or_default(),
            cpu_share: cpu.div_duration_f64(available),
        })
    }
}

/// Returns the CPU time that this process and the nodes have used.
fn total_cpu_time(nodes: &Linked<LocalCluster>) -> Result<Duration, Error> {
    let micros: f64 = node_cpu_micros(nodes.nodes())?.iter().sum();
    Ok(cpu_time() + Duration::from_secs_f64(micros / 1e6))
}

struct TimedCall {
    took: Duration,
    is_served: bool,
}

impl Call {
    /// Makes the call with this number, and releases what it gets.
    async fn time(self, client: Redlock, name: Arc<str>, number: usize) -> TimedCall {
        let is_full = self == Self::TryPermitWhenFull;
        let is_bystander = is_full && number.is_multiple_of(CALLS_PER_BYSTANDER);
        let began = Instant::now();
        let result = if is_bystander {
            let tried = client.try_lock(format!("{name}:{number}")).await;
            tried.optional().map_err(Error::from)
        } else {
            self.make(&client, &name).await
        };
        let took = began.elapsed();
        let is_served = match result {
            Ok(Some(guard)) => guard.release().await.is_ok(),
            Ok(None) => is_full && !is_bystander,
            Err(_) => false,
        };
        TimedCall { took, is_served }
    }

    async fn make(self, client: &Redlock, name: &str) -> Result<Option<Guard>, Error> {
        Ok(match self {
            Self::Read => Some(client.lock_shared(name).max_wait(MAX_WAIT).await?),
            Self::Acquire => Some(client.permit(name, PERMITS).max_wait(MAX_WAIT).await?),
            Self::TryAcquire => Some(client.semaphore(name, PERMITS)?.try_acquire().await?.into()),
            Self::TryPermit | Self::TryPermitWhenFull => {
                client.try_permit(name, PERMITS).await.optional()?
            }
        })
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Read => "`lock_shared`",
            Self::Acquire => "`permit`",
            Self::TryAcquire => "`try_acquire`",
            Self::TryPermit => "`try_permit`",
            Self::TryPermitWhenFull => "`try_permit`, none free",
        })
    }
}
