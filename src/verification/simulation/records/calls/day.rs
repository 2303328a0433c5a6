//! One day: groups of callers make calls at their own pace, while a fault happens.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all, try_join_all};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::sleep;

use super::work::{Ending, HELD, Work};
use crate::verification::simulation::rig::fleet::Fleet;
use crate::verification::simulation::rig::locks::LockKind;
use crate::verification::simulation::rig::open_load::{Call, SECOND, Service, count_lost};

pub(super) const MILLISECOND: Duration = Duration::from_millis(1);
/// When the fault happens. A day that has ended by then omits the second time.
const FAULT_TIMES: [Duration; 2] = [Duration::from_millis(1500), Duration::from_millis(6500)];
/// The TTLs of the locks that are held all day, in seconds. The first lock is [`HELD`].
const HOLDER_TTLS: [u32; 4] = [5, 5, 10, 10];
/// Outlasts the repeats of a release, and the renewer's last check.
const SETTLING: Duration = Duration::from_secs(5);
/// The shortest retransmission timeout of Linux.
const RETRANSMISSION: Duration = Duration::from_millis(200);
/// The round trip to another continent.
const FAR: Duration = Duration::from_millis(175);

pub(super) struct Day {
    pub(super) groups: Vec<Callers>,
    pub(super) fault: Fault,
    pub(super) nodes: usize,
    pub(super) round_trip_ms: u32,
    pub(super) seconds: u32,
    /// The number of runs whose calls are added up for one seed of the record.
    pub(super) runs: u64,
}

/// Callers that do the same work. They have one row in the record.
pub(super) struct Callers {
    pub(super) name: String,
    pub(super) work: Work,
    pub(super) hold_ms: u32,
    pub(super) per_second: u32,
    /// The number of calls that arrive at once.
    pub(super) burst: u32,
    /// The clients that make the calls in turn.
    pub(super) clients: Range<usize>,
}

/// A fault of one node affects the node that hosts the queue of the callers' only lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    None,
    /// All day, each direction of each route has up to this many milliseconds of jitter.
    Jitter(u32),
    /// All day, each node needs this many microseconds for each command.
    Overload(u64),
    OneHung,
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

/// The outcome of one run of a day.
pub(super) struct Run {
    /// The calls of each group.
    pub(super) calls: Vec<Vec<Outcome>>,
    /// The commands that the busiest node has run during the calls.
    pub(super) commands: usize,
    pub(super) lost_holders: usize,
    /// How many more tasks than before the clients have, once the locks have expired.
    pub(super) tasks_left: usize,
}

pub(super) struct Outcome {
    pub(super) client: usize,
    pub(super) ending: Ending,
    pub(super) took: Duration,
}

impl Day {
    #[tokio::main(flavor = "current_thread", start_paused = true)]
    pub(super) async fn run(&self, seed: u64) -> Run {
        let service = self.start_service(seed).await;
        let tasks_before = count_tasks(&service);
        let holders = HOLDER_TTLS.iter().enumerate().map(|(index, ttl)| {
            let mut call = Call::new(LockKind::Mutex);
            call.name = (index == 0).then_some(HELD);
            call.options.ttl = SECOND * *ttl;
            service.acquire(call)
        });
        let holders = try_join_all(holders).await.unwrap();
        self.fault.begin_day(&service);
        let commands_before = count_commands(&service);
        let mut random = StdRng::seed_from_u64(seed);
        let groups = self.groups.iter();
        let groups = groups.map(|callers| callers.call(&service, self.seconds, random.random()));
        let times = FAULT_TIMES.iter().filter(|at| **at < SECOND * self.seconds);
        let faults = times.map(async |at| {
            sleep(*at).await;
            self.fault.inject(&service).await;
        });
        let (calls, _) = join(join_all(groups), join_all(faults)).await;
        service.assert_safe();
        let commands = count_commands(&service).into_iter().zip(commands_before);
        let commands = commands.map(|(after, before)| after.saturating_sub(before));
        let lost_holders = count_lost(&holders);
        drop(holders);
        wait_for_expiry(&service).await;
        Run {
            calls,
            commands: commands.max().unwrap(),
            lost_holders,
            tasks_left: count_tasks(&service).saturating_sub(tasks_before),
        }
    }

    async fn start_service(&self, seed: u64) -> Arc<Service> {
        let fleet = Fleet::with_nodes(self.nodes, seed);
        let clients = self.groups.iter().map(|it| it.clients.end).max().unwrap();
        for path in paths(clients, self.nodes) {
            fleet.network.route(path).modify(|route| {
                route.delay_min = match (self.fault, path) {
                    (Fault::FarNodeStandsIn, (_, 2)) => FAR / 2,
                    _ => MILLISECOND * self.round_trip_ms / 2,
                };
                route.delay_max = route.delay_min.mul_f64(1.05);
            });
        }
        Service::start_on(fleet, clients, Fleet::builder_for(self.nodes)).await
    }
}

impl Callers {
    async fn call(&self, service: &Arc<Service>, seconds: u32, seed: u64) -> Vec<Outcome> {
        let mut random = StdRng::seed_from_u64(seed);
        // One call at a random time in each interval, so that a fault meets equally many calls with
        // each seed. The first call of a burst takes the others along.
        let interval = SECOND / self.per_second;
        let firsts = (0..self.per_second * seconds).step_by(self.burst as usize);
        let bursts = firsts.flat_map(|number| {
            let arrival = interval.mul_f64(f64::from(number) + random.random::<f64>());
            std::iter::repeat_n(arrival, self.burst as usize)
        });
        let arrivals: Vec<_> = bursts.collect();
        let names = self.work.draw_names(service, arrivals.len(), &mut random);
        let work = self.work;
        let hold = MILLISECOND * self.hold_ms;
        let calls = service.offer_at(arrivals, |number| {
            let service = Arc::clone(service);
            let client = self.clients.start + number % self.clients.len();
            let names = names[number].clone();
            async move {
                let began = service.now();
                let ending = work.run(&service, client, &names, hold).await;
                let took = service.now() - began;
                Outcome {
                    client,
                    ending,
                    took,
                }
            }
        });
        calls.await
    }
}

impl Fault {
    fn begin_day(self, service: &Service) {
        let network = &service.fleet.network;
        if let Self::Jitter(millis) = self {
            for path in paths(service.clients.len(), network.address_count()) {
                let route = network.route(path);
                route.modify(|route| route.delay_max = route.delay_min + MILLISECOND * millis);
            }
        } else if let Self::Overload(micros) = self {
            for server in network.servers() {
                server.set_command_cost(Duration::from_micros(micros));
            }
        }
    }

    async fn inject(self, service: &Service) {
        let network = &service.fleet.network;
        let sockets = &service.clients[0].sockets;
        let first = &network.servers()[0];
        match self {
            Self::None | Self::Jitter(_) | Self::Overload(_) => {}
            Self::OneHung => first.set_paused(true),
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

fn paths(clients: usize, nodes: usize) -> impl Iterator<Item = (usize, usize)> {
    (0..clients).flat_map(move |client| (0..nodes).map(move |node| (client, node)))
}

fn count_commands(service: &Service) -> Vec<usize> {
    let servers = service.fleet.network.servers().iter();
    let counts = servers.map(|server| server.with(|server| server.commands_run()));
    counts.map(|count| count as usize).collect()
}

fn count_tasks(service: &Service) -> usize {
    let clients = service.clients.iter();
    clients.map(|client| client.process.env.task_count()).sum()
}

/// Resumes a hung node, and waits until no lock has a key under its name.
async fn wait_for_expiry(service: &Service) {
    let servers = service.fleet.network.servers();
    servers[0].set_paused(false);
    let keys = || servers.iter().flat_map(|server| server.keys());
    let limit = service.now() + SECOND * 600;
    while let Some(key) = keys().find(|key| !key.starts_with("redlock-quorum:")) {
        assert!(service.now() < limit, "{key} does not expire");
        sleep(SECOND).await;
    }
    sleep(SETTLING).await;
}
