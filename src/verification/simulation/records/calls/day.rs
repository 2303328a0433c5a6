//! One ordinary day: a client makes calls at random times, far below the capacity of the nodes,
//! while a common fault happens twice.

use std::error::Error;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use futures::future::{join, try_join_all};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::sleep;

use crate::types::Env as _;
use crate::verification::simulation::fleet_scenarios::Fleet;
use crate::verification::simulation::locks::LockKind;
use crate::verification::simulation::open_load::{Call, SECOND, Service, count_lost};
use crate::{ExtendError, Guard, TickOutcome};

const MILLISECOND: Duration = Duration::from_millis(1);
/// A day has one fault in each of its two halves.
const HALF_DAY: Duration = Duration::from_secs(5);
const CALLS: usize = 250;
/// The TTLs of the locks that are held all day, in seconds.
const HOLDER_TTLS: [u32; 4] = [5, 5, 10, 10];
const HOLD: Duration = Duration::from_millis(10);
/// A TTL that ends before the client's own stall timeout.
const SHORT_TTL: Duration = Duration::from_secs(3);
/// The shortest retransmission timeout of Linux.
const RETRANSMISSION: Duration = Duration::from_millis(200);
/// The round trip to another continent.
const FAR: Duration = Duration::from_millis(175);

#[derive(Clone, Copy, Debug)]
pub(super) struct Day {
    pub(super) work: Work,
    pub(super) fault: Fault,
    pub(super) nodes: usize,
    pub(super) round_trip_ms: u32,
}

/// What each call does.
#[derive(Clone, Copy, Debug)]
pub(super) enum Work {
    /// Takes a lock of its own. Only the calls for [`LockKind::Multi`] share their names.
    Lock(LockKind, Wait),
    /// Takes the mutex that all calls share.
    OneMutex(Wait),
    /// Takes a permit of the semaphore that all calls share, which has this many.
    OneSemaphore(usize, Wait),
    /// Takes a token lock, as `redlock serve` does.
    TokenLock,
    /// Holds a lock with [`SHORT_TTL`] for a second, and extends it to this many seconds.
    Extend(u32),
    /// Holds a lock with a TTL of this many seconds for half a second, and leaves it.
    Leave(u32),
    /// Runs one tick of a periodic job.
    Job,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wait {
    Try,
    /// Half a second.
    Short,
    Default,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    None,
    /// One node pauses for this many milliseconds.
    OnePauses(u32),
    AllPause(u32),
    /// A packet from one node is lost, which delays the replies behind it too.
    Retransmission,
    /// One node is dead, and another has up to 100 ms of jitter in each direction.
    DeadNodeAndJitter,
    /// One node is dead, so that the quorum needs a node at [`FAR`]. Then the nodes pause for 300 ms.
    FarNodeStandsIn,
    /// All connections die without notice. New connections work.
    DeadConnections,
}

impl Day {
    /// Returns the failed calls, the lost holders, and the p99 of all calls in milliseconds.
    pub(super) async fn simulate(self, seed: u64) -> [usize; 3] {
        let service = self.start_service(seed).await;
        let holders = try_join_all(HOLDER_TTLS.map(|ttl| {
            let mut call = Call::new(LockKind::Mutex);
            call.options.ttl = SECOND * ttl;
            service.acquire(call)
        }));
        let holders = holders.await.unwrap();
        let mut random = StdRng::seed_from_u64(seed);
        // One call at a random time in each interval, so that a fault meets equally many calls
        // with each seed.
        let interval = HALF_DAY * 2 / CALLS as u32;
        let arrivals =
            (0..CALLS).map(|call| interval.mul_f64(call as f64 + random.random::<f64>()));
        let calls = service.offer_at(arrivals, |number| {
            let service = Arc::clone(&service);
            async move {
                let began = service.now();
                let has_failed = self.work.run(&service, number).await.is_err();
                (service.now() - began, has_failed)
            }
        });
        let faults = async {
            sleep(SECOND * 3 / 2).await;
            join(self.fault.inject(&service), sleep(HALF_DAY)).await;
            self.fault.inject(&service).await;
        };
        let (mut results, ()) = join(calls, faults).await;
        service.assert_safe();
        results.sort_unstable();
        let failed = results.iter().filter(|(_, has_failed)| *has_failed);
        let (p99, _) = results[CALLS * 99 / 100];
        [
            failed.count(),
            count_lost(&holders),
            p99.as_millis() as usize,
        ]
    }

    async fn start_service(self, seed: u64) -> Arc<Service> {
        let fleet = Fleet::with_nodes(self.nodes, seed);
        for node in 0..self.nodes {
            fleet.network.route((0, node)).modify(|route| {
                route.delay_min = match (self.fault, node) {
                    (Fault::FarNodeStandsIn, 2) => FAR / 2,
                    _ => MILLISECOND * self.round_trip_ms / 2,
                };
                route.delay_max = route.delay_min.mul_f64(1.05);
            });
        }
        Service::start_on(fleet, 1, Fleet::builder_for(self.nodes)).await
    }
}

impl Work {
    async fn run(self, service: &Service, number: usize) -> Result<(), Box<dyn Error>> {
        let client = &service.clients[0];
        let redlock = &client.redlock;
        let name = format!("call:{number}");
        match self {
            Self::Lock(kind, wait) => {
                let call = Call::new(kind).with_max_wait(wait.max_wait());
                let _lock = service.acquire(call).await?;
                sleep(HOLD).await;
            }
            Self::OneMutex(wait) => {
                let _guard = redlock.lock("one").max_wait(wait.max_wait()).await?;
                sleep(HOLD).await;
            }
            Self::OneSemaphore(permits, wait) => {
                let permit = redlock.permit("one", permits);
                let _guard = permit.max_wait(wait.max_wait()).await?;
                sleep(HOLD).await;
            }
            Self::TokenLock => {
                let lock = redlock.token_lock(&name)?;
                lock.take("", SHORT_TTL).await?;
            }
            Self::Extend(ttl) => {
                let guard = redlock.lock(&name).ttl(SHORT_TTL).keep_alive(false).await?;
                sleep(SECOND).await;
                extend_until_lost(&guard, SECOND * ttl).await?;
            }
            Self::Leave(ttl) => {
                let guard = redlock.lock(&name).ttl(SECOND * ttl).await?;
                sleep(SECOND / 2).await;
                guard.leave(SECOND * 60).await?;
            }
            Self::Job => {
                let now = client.process.env.wall_micros();
                let tick = UNIX_EPOCH + Duration::from_secs(now / 1_000_000);
                let job = redlock.periodic_job(&name)?;
                let run = job.run_once(tick, async |_, _| Ok::<_, !>(()));
                if run.await? != TickOutcome::Ran(()) {
                    return Err("the only replica has skipped the tick".into());
                }
            }
        }
        Ok(())
    }
}

async fn extend_until_lost(guard: &Guard, ttl: Duration) -> Result<(), ExtendError> {
    loop {
        match guard.extend(ttl).await {
            Err(_) if guard.is_valid() => sleep(MILLISECOND * 50).await,
            result => return result,
        }
    }
}

impl Wait {
    fn max_wait(self) -> Duration {
        match self {
            Self::Try => Duration::ZERO,
            Self::Short => SECOND / 2,
            Self::Default => SECOND * 35,
        }
    }
}

impl Fault {
    async fn inject(self, service: &Service) {
        let network = &service.fleet.network;
        let sockets = &service.clients[0].sockets;
        let first = &network.servers()[0];
        match self {
            Self::None => {}
            Self::OnePauses(millis) => {
                first.set_paused(true);
                sleep(MILLISECOND * millis).await;
                first.set_paused(false);
            }
            Self::AllPause(millis) => service.pause_nodes(MILLISECOND * millis).await,
            Self::Retransmission => {
                let one_way = network.route((0, 0)).read_with(|route| route.delay_min);
                sockets.delay_replies(0, RETRANSMISSION + one_way * 2);
            }
            Self::DeadNodeAndJitter => {
                first.crash();
                let route = network.route((0, 1));
                route.modify(|route| route.delay_max = route.delay_min + MILLISECOND * 100);
            }
            Self::FarNodeStandsIn => {
                first.crash();
                service.pause_nodes(MILLISECOND * 300).await;
            }
            Self::DeadConnections => {
                for node in 0..network.address_count() {
                    sockets.stall_connections(node, SECOND * 3600);
                }
            }
        }
    }
}
