//! The sweep of refusals: four clients try and wait for one lock, under different loads and faults,
//! and the [oracle](crate::verification::simulation::oracles::refusal) judges each call.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::{sleep, timeout};

use crate::verification::simulation::oracles::refusal::{CallRecord, Demand, Ending, History};
use crate::verification::simulation::rig::fleet::NODES;
use crate::verification::simulation::rig::locks::LockKind;
use crate::verification::simulation::rig::open_load::{SECOND, Service};
use crate::verification::simulation::rig::placement::{name_queued_on, start_clients};
use crate::{Guard, LockError, TokenLock};

const MILLISECOND: Duration = Duration::from_millis(1);
const CLIENTS: usize = 4;
const CALLS: usize = 200;
/// The round trip between each client and each node. Timers count whole milliseconds, so it takes up
/// to [`ROUND_TRIP`].
const DISTANCE_MS: u32 = 8;
const ROUND_TRIP: Duration = Duration::from_millis(10);
const SHORT_WAIT: Duration = Duration::from_millis(200);
/// Outlasts the backlog of each load.
const LONG_WAIT: Duration = Duration::from_secs(60);
/// The node that hosts the lock's queue, and has the faults of a single node.
const QUEUE_NODE: usize = 0;
/// Longer than the node timeout and than [`SHORT_WAIT`].
const STALL: Duration = Duration::from_millis(300);
/// The keys of which each multi-key lock takes two.
const KEYS: u8 = 4;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Scenario {
    lock: Lock,
    callers: Callers,
    arrivals: Arrivals,
    /// The share of the lock's capacity that the holds alone would use, in percent.
    occupancy: u32,
    fault: Fault,
    seed: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lock {
    Mutex,
    Multi,
    /// Four of five calls read. The occupancy is that of the writers.
    ReadWrite,
    Semaphore(usize),
    Election,
    /// Has no waiters.
    Token,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Callers {
    /// Tries, short waits and long waits, some of which are cancelled.
    Mixed,
    ShortWaits,
    /// Waits of this many round trips.
    BriefWaits(u32),
    Tries,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Arrivals {
    /// At random times.
    Steady,
    /// The calls of one hold arrive at once, and at least as many as there are clients.
    Bursts,
}

/// A fault that begins after a third of the calls. Only the stall ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    None,
    AllStall,
    OneDown,
    OneHung,
    OneFull,
    OneDistant,
}

/// One call of a load.
#[derive(Clone, Copy)]
struct Plan {
    client: usize,
    demand: Demand,
    max_wait: Duration,
    cancelled_after: Duration,
    hold: Duration,
}

/// Returns all scenarios of the sweep.
fn scenarios() -> Vec<Scenario> {
    use Fault::{AllStall, OneDistant, OneDown, OneFull, OneHung};
    use Lock::{Election, Multi, Mutex, ReadWrite, Semaphore, Token};

    let mut all = Vec::new();
    for lock in [
        Mutex,
        Multi,
        ReadWrite,
        Semaphore(4),
        Semaphore(48),
        Election,
        Token,
    ] {
        for callers in [Callers::Mixed, Callers::ShortWaits, Callers::Tries] {
            if lock == Token && callers != Callers::Tries {
                continue;
            }
            for arrivals in [Arrivals::Steady, Arrivals::Bursts] {
                for occupancy in [30, 55, 70, 100, 300] {
                    for fault in [Fault::None, AllStall, OneDown, OneHung, OneFull, OneDistant] {
                        let seed = all.len() as u64;
                        all.push(Scenario {
                            lock,
                            callers,
                            arrivals,
                            occupancy,
                            fault,
                            seed,
                        });
                    }
                }
            }
        }
    }
    all
}

/// Returns the scenarios with waits of a few round trips for `lock`.
fn brief_wait_scenarios(lock: Lock) -> Vec<Scenario> {
    let mut all = Vec::new();
    for round_trips in [3, 5, 10] {
        for (arrivals, occupancy, fault) in [
            (Arrivals::Bursts, 300, Fault::None),
            (Arrivals::Bursts, 70, Fault::None),
            (Arrivals::Steady, 100, Fault::None),
            (Arrivals::Steady, 55, Fault::AllStall),
        ] {
            all.push(Scenario {
                lock,
                callers: Callers::BriefWaits(round_trips),
                arrivals,
                occupancy,
                fault,
                seed: all.len() as u64,
            });
        }
    }
    all
}

impl Scenario {
    /// Runs the scenario, and returns the oracle's violations.
    #[tokio::main(flavor = "current_thread", start_paused = true)]
    pub(crate) async fn violations(self) -> Vec<String> {
        let service = start_clients(&[[DISTANCE_MS; NODES]; CLIENTS]).await;
        let kind = match self.lock {
            Lock::Semaphore(_) => LockKind::Permit,
            Lock::Mutex | Lock::Multi | Lock::ReadWrite | Lock::Election | Lock::Token => {
                LockKind::Mutex
            }
        };
        let name: Arc<str> = name_queued_on(&service, QUEUE_NODE, kind).into();
        let mut random = StdRng::seed_from_u64(self.seed);
        let arrivals = self.draw_arrivals(&mut random);
        let plans: Vec<_> = (0..CALLS).map(|_| self.draw_plan(&mut random)).collect();
        let fault_after = arrivals[CALLS / 3];
        let fault_at = service.now() + fault_after;
        let calls = service.offer_at(arrivals, |number| {
            self.call(Arc::clone(&service), Arc::clone(&name), plans[number])
        });
        let fault = async {
            sleep(fault_after).await;
            self.fault.inject(&service).await;
        };
        let (calls, ()) = join(calls, fault).await;
        let never = Duration::MAX;
        let history = History {
            calls,
            round_trip: ROUND_TRIP,
            healthy_until: if self.fault == Fault::None {
                never
            } else {
                fault_at
            },
            stall: if self.fault == Fault::AllStall {
                fault_at..fault_at + STALL
            } else {
                never..never
            },
            hung_from: if matches!(self.fault, Fault::OneHung | Fault::AllStall) {
                fault_at
            } else {
                never
            },
        };
        let violations = history.violations().into_iter();
        violations.map(|it| format!("{self:?}: {it}")).collect()
    }

    /// The mean time for which a call holds the lock.
    fn hold(self) -> Duration {
        match self.lock {
            Lock::Semaphore(permits) => MILLISECOND * 100 + MILLISECOND * 4 * permits as u32,
            Lock::Mutex | Lock::Multi | Lock::ReadWrite | Lock::Election | Lock::Token => {
                MILLISECOND * 50
            }
        }
    }

    fn draw_arrivals(self, random: &mut StdRng) -> Vec<Duration> {
        let capacity = match self.lock {
            Lock::Mutex | Lock::Election | Lock::Token => 1,
            Lock::Multi => 2,
            Lock::ReadWrite => 5,
            Lock::Semaphore(permits) => permits,
        };
        let calls_per_hold = capacity as f64 * f64::from(self.occupancy) / 100.0;
        let gap = self.hold().div_f64(calls_per_hold);
        let burst = (calls_per_hold as usize).clamp(CLIENTS, CALLS / 2);
        let arrival = |number: usize| match self.arrivals {
            Arrivals::Steady => gap.mul_f64(random.random_range(0.0..CALLS as f64)),
            Arrivals::Bursts => gap * (number - number % burst) as u32,
        };
        let mut arrivals: Vec<_> = (0..CALLS).map(arrival).collect();
        arrivals.sort_unstable();
        arrivals
    }

    fn draw_plan(self, random: &mut StdRng) -> Plan {
        let demand = match self.lock {
            Lock::ReadWrite if random.random_ratio(4, 5) => Demand::Read,
            Lock::Mutex | Lock::ReadWrite | Lock::Election | Lock::Token => Demand::Exclusive(1),
            Lock::Multi => {
                let first = random.random_range(0..KEYS);
                let second = (first + random.random_range(1..KEYS)) % KEYS;
                Demand::Exclusive(1 << first | 1 << second)
            }
            Lock::Semaphore(permits) => Demand::Permit(permits),
        };
        let max_wait = match (self.callers, random.random_range(0..10)) {
            (Callers::Mixed, 0) => LONG_WAIT,
            (Callers::Mixed, 1..4) | (Callers::ShortWaits, _) => SHORT_WAIT,
            (Callers::BriefWaits(round_trips), _) => ROUND_TRIP * round_trips,
            (Callers::Mixed | Callers::Tries, _) => Duration::ZERO,
        };
        let is_cancelled = self.callers == Callers::Mixed && random.random_ratio(1, 10);
        Plan {
            client: random.random_range(0..CLIENTS),
            demand,
            max_wait,
            cancelled_after: if is_cancelled {
                random.random_range(MILLISECOND..ROUND_TRIP * 3)
            } else {
                Duration::MAX
            },
            hold: self.hold().mul_f64(random.random_range(0.5..1.5)),
        }
    }

    /// Acquires, holds and releases the lock.
    async fn call(self, service: Arc<Service>, name: Arc<str>, plan: Plan) -> CallRecord {
        let began = service.now();
        let acquiring = self.acquire(&service, &name, plan);
        let acquired = timeout(plan.cancelled_after, acquiring).await;
        let returned = service.now();
        let ending = match acquired {
            Ok(Ok(held)) => {
                sleep(plan.hold).await;
                let released = service.now();
                match held {
                    Held::Guard(guard) => drop(guard),
                    Held::Token(lock, token) => drop(lock.release(&token).await),
                }
                Ending::Released(released)
            }
            Ok(Err(error)) => Ending::Failed(error),
            Err(_) => Ending::Cancelled,
        };
        CallRecord {
            client: plan.client,
            demand: plan.demand,
            max_wait: plan.max_wait,
            began,
            returned,
            ending,
        }
    }

    async fn acquire(self, service: &Service, name: &str, plan: Plan) -> Result<Held, LockError> {
        let redlock = &service.clients[plan.client].redlock;
        let call = match (self.lock, plan.demand) {
            (Lock::Token, _) => {
                let lock = redlock.token_lock(name)?;
                let taking = lock.take("", SECOND * 10).await?;
                return Ok(Held::Token(lock, taking.token));
            }
            (Lock::Election, _) => {
                let election = redlock.election(name)?.max_wait(plan.max_wait);
                return Ok(Held::Guard(election.campaign().await?.into()));
            }
            (Lock::Multi, Demand::Exclusive(keys)) => {
                let keys = (0..KEYS).filter(|key| keys & 1 << key != 0);
                redlock.lock_all(keys.map(|key| format!("{name}:{key}")))
            }
            (_, Demand::Exclusive(_)) => redlock.lock(name),
            (_, Demand::Read) => redlock.lock_shared(name),
            (_, Demand::Permit(permits)) => redlock.permit(name, permits),
        };
        call.max_wait(plan.max_wait).await.map(Held::Guard)
    }
}

enum Held {
    Guard(Guard),
    Token(TokenLock, String),
}

impl Fault {
    async fn inject(self, service: &Service) {
        let network = &service.fleet.network;
        let server = &network.servers()[QUEUE_NODE];
        match self {
            Self::None => {}
            Self::AllStall => service.pause_nodes(STALL).await,
            Self::OneDown => server.crash(),
            Self::OneHung => server.set_paused(true),
            Self::OneFull => server.with(|server| {
                server.settings_mut().max_memory = 1;
                server.set_full(true);
            }),
            Self::OneDistant => {
                for client in 0..CLIENTS {
                    network.route((client, QUEUE_NODE)).modify(|route| {
                        route.delay_min = MILLISECOND * 40;
                        route.delay_max = route.delay_min;
                    });
                }
            }
        }
    }
}

/// Returns the scenarios of `make test`: each kind of lock, each fault, and those that have shown a bug.
pub(crate) fn quick_scenarios() -> Vec<Scenario> {
    use Arrivals::{Bursts, Steady};
    use Callers::{Mixed, ShortWaits, Tries};

    let cases = [
        (Lock::Semaphore(48), Tries, Bursts, 55, Fault::None),
        (Lock::Semaphore(48), Mixed, Steady, 70, Fault::None),
        (Lock::Semaphore(48), Mixed, Bursts, 70, Fault::OneDown),
        (Lock::Semaphore(48), Mixed, Bursts, 55, Fault::AllStall),
        (Lock::Semaphore(48), ShortWaits, Steady, 70, Fault::OneHung),
        (Lock::Semaphore(4), ShortWaits, Steady, 70, Fault::OneHung),
        (Lock::Semaphore(4), Mixed, Steady, 300, Fault::None),
        (Lock::Mutex, ShortWaits, Steady, 30, Fault::OneFull),
        (Lock::Multi, Mixed, Steady, 100, Fault::None),
        (Lock::Multi, ShortWaits, Bursts, 30, Fault::None),
        (Lock::ReadWrite, Mixed, Steady, 70, Fault::OneDistant),
        (Lock::Election, Mixed, Bursts, 100, Fault::None),
        (Lock::Token, Tries, Steady, 100, Fault::AllStall),
    ];
    let mut all = scenarios();
    all.retain(|it| cases.contains(&(it.lock, it.callers, it.arrivals, it.occupancy, it.fault)));
    all
}

/// `make turns` runs all scenarios.
#[test]
fn every_refusal_has_a_cause() {
    let selected = match std::env::var_os("SIM_ALL_TURNS") {
        Some(_) => scenarios(),
        None => quick_scenarios(),
    };
    let violations = selected.into_iter().flat_map(Scenario::violations);
    let violations: Vec<_> = violations.collect();
    assert!(violations.is_empty(), "{violations:#?}");
}

/// A wait of a few round trips can end behind the client's own requests, and then has no true error. So
/// these scenarios have a count of violations for each lock, which may only fall. `make test` runs the
/// first lock.
#[test]
fn brief_waits_get_no_more_wrong_errors_than_recorded() {
    const RECORDED: [(Lock, usize); 6] = [
        (Lock::Semaphore(48), 58),
        (Lock::Semaphore(4), 33),
        (Lock::Mutex, 0),
        (Lock::Multi, 7),
        (Lock::ReadWrite, 0),
        (Lock::Election, 20),
    ];
    let selected = match std::env::var_os("SIM_ALL_TURNS") {
        Some(_) => &RECORDED[..],
        None => &RECORDED[..1],
    };
    let counts = selected.iter().map(|&(lock, _)| {
        let scenarios = brief_wait_scenarios(lock).into_iter();
        let violations = scenarios.flat_map(Scenario::violations);
        (lock, violations.inspect(|it| println!("{it}")).count())
    });
    let counts: Vec<_> = counts.collect();
    assert_eq!(counts, selected, "record a count only if it has fallen");
}
