//! The sweep of fair turns: replicas in near and distant zones saturate one lock, and no call may
//! wait much longer than the *fair wait*, in which every worker has one turn.

use std::time::Duration;

use futures::future::{join, join_all};
use tokio::time::sleep;

use crate::Redlock;
use crate::verification::simulation::rig::locks::LockKind;
use crate::verification::simulation::rig::open_load::Service;
use crate::verification::simulation::rig::placement::{name_queued_on, start_clients};

const MILLISECOND: Duration = Duration::from_millis(1);
/// The length of a run, in fair waits.
const RUN_LENGTH: u32 = 10;
const PERMITS: u32 = 2;

/// For each replica, its round trip to each node in milliseconds.
type Layout = &'static [&'static [u32]];

const ONE_FAR_ZONE: Layout = &[&[1, 1, 35], &[1, 1, 35], &[35, 35, 1]];

/// The first node is in the nearest zone, and the last node in the farthest. A client does not queue
/// on a node that is 30 ms slower than its quorum. So 27 ms is just below that limit, and 35 ms just
/// above.
const LAYOUTS: [Layout; 11] = [
    &[&[1, 1, 3], &[1, 1, 1], &[3, 1, 1]],
    &[&[1, 1, 1, 1, 3], &[1, 1, 1, 1, 1], &[3, 3, 1, 1, 1]],
    &[&[1, 1, 27], &[1, 1, 27], &[27, 27, 1]],
    ONE_FAR_ZONE,
    &[&[1, 1, 80], &[1, 1, 80], &[80, 80, 1]],
    &[&[1, 1, 1, 1, 27], &[1, 1, 1, 1, 27], &[27, 27, 27, 27, 1]],
    &[&[1, 1, 1, 1, 80], &[1, 1, 1, 1, 80], &[80, 80, 80, 80, 1]],
    &[&[1, 1, 80], &[80, 80, 1]],
    &[&[1, 1, 80], &[1, 1, 80], &[1, 1, 80]],
    &[&[1, 1, 70], &[1, 1, 70], &[70, 70, 1], &[70, 70, 1]],
    &[
        &[1, 1, 1, 70, 70],
        &[1, 1, 1, 70, 70],
        &[70, 70, 70, 1, 1],
        &[70, 70, 70, 1, 1],
    ],
];

#[derive(Clone, Copy, Debug)]
pub(crate) struct Scenario {
    layout: Layout,
    /// The node with the highest rendezvous hash for the lock.
    queue_node: usize,
    /// Writers compete with one reader of each replica.
    kind: LockKind,
    /// The number of workers of each replica, without the reader.
    workers: u32,
    hold: Duration,
    ending: Ending,
}

/// How a worker releases the lock. After a drop, it locks again before the nodes have replied.
#[derive(Clone, Copy, Debug)]
enum Ending {
    Finish,
    Drop,
}

/// Returns all scenarios of the sweep.
fn scenarios() -> Vec<Scenario> {
    let mut all = Vec::new();
    let placements = LAYOUTS.into_iter().flat_map(|layout| {
        let nodes = [0, layout[0].len() - 1];
        nodes.map(move |queue_node| (layout, queue_node))
    });
    for (layout, queue_node) in placements {
        for kind in [LockKind::Mutex, LockKind::Writer, LockKind::Permit] {
            for workers in [1, 3] {
                for hold in [1, 20, 200] {
                    all.extend([Ending::Finish, Ending::Drop].map(|ending| Scenario {
                        layout,
                        queue_node,
                        kind,
                        workers,
                        hold: MILLISECOND * hold,
                        ending,
                    }));
                }
            }
        }
    }
    all
}

impl Scenario {
    /// Runs the scenario. Returns a description if a call has waited for too long.
    pub(crate) fn find_starvation(self) -> Option<String> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .expect("a runtime can be made");
        let longest = runtime.block_on(self.longest_wait());
        let ratio = longest.div_duration_f64(self.fair_wait());
        let ratio_max = if self.kind == LockKind::Permit { 5 } else { 3 };
        (ratio > f64::from(ratio_max)).then(|| format!("{ratio:.1} fair waits in {self:?}"))
    }

    /// Returns the kind of lock that each worker of a replica takes.
    fn worker_kinds(self) -> impl Iterator<Item = LockKind> {
        let reader = (self.kind == LockKind::Writer).then_some(LockKind::Reader);
        (0..self.workers).map(move |_| self.kind).chain(reader)
    }

    /// Returns the time in which each worker has one turn, plus twice the longest round trip. A turn
    /// takes the hold, and two of the worker's round trips to a quorum.
    fn fair_wait(self) -> Duration {
        let mut round = Duration::ZERO;
        let mut longest = Duration::ZERO;
        for round_trips in self.layout {
            // Timers count whole milliseconds, which makes a round trip of 1 ms take 2 ms.
            let mut sorted: Vec<_> = round_trips
                .iter()
                .map(|ms| MILLISECOND * (ms + 1))
                .collect();
            sorted.sort_unstable();
            let turn = self.hold + sorted[sorted.len() / 2] * 2;
            round += self.worker_kinds().map(|_| turn).sum::<Duration>();
            longest = longest.max(sorted[sorted.len() - 1]);
        }
        if self.kind == LockKind::Permit {
            round /= PERMITS;
        }
        round + longest * 2
    }

    async fn longest_wait(self) -> Duration {
        let service = start_clients(self.layout).await;
        let name = name_queued_on(&service, self.queue_node, self.kind);
        let end = service.now() + self.fair_wait() * RUN_LENGTH;
        let mut workers = Vec::new();
        for client in &service.clients {
            for kind in self.worker_kinds() {
                workers.push(self.work(&service, &client.redlock, kind, &name, end));
            }
        }
        let waits = join_all(workers).await;
        waits.into_iter().max().unwrap()
    }

    /// Takes the lock again and again until `end`, and returns the longest wait.
    async fn work(
        self,
        service: &Service,
        redlock: &Redlock,
        kind: LockKind,
        name: &str,
        end: Duration,
    ) -> Duration {
        let mut longest = Duration::ZERO;
        while service.now() < end {
            let began = service.now();
            let call = match kind {
                LockKind::Permit => redlock.permit(name, PERMITS as usize),
                LockKind::Reader => redlock.lock_shared(name),
                LockKind::Mutex | LockKind::Multi | LockKind::Writer | LockKind::Leader => {
                    redlock.lock(name)
                }
            };
            let max_wait = self.fair_wait() * RUN_LENGTH * 2;
            let guard = call.max_wait(max_wait).await.unwrap();
            longest = longest.max(service.now() - began);
            sleep(self.hold).await;
            match self.ending {
                Ending::Finish => guard.finish().await.unwrap(),
                Ending::Drop => drop(guard),
            }
        }
        longest
    }
}

/// Returns the scenarios of `make test`, one for each way in which a replica can starve: the far one
/// never ends its turn, the release of a near reader or permit cancels the far one's turn, or all
/// sleep after a split vote.
pub(crate) fn quick_scenarios() -> Vec<Scenario> {
    let cases = [
        (LockKind::Mutex, 2, 3, 20),
        (LockKind::Writer, 0, 1, 20),
        (LockKind::Permit, 0, 1, 20),
        (LockKind::Mutex, 2, 1, 1),
    ];
    let scenarios = cases.map(|(kind, queue_node, workers, hold)| Scenario {
        layout: ONE_FAR_ZONE,
        queue_node,
        kind,
        workers,
        hold: MILLISECOND * hold,
        ending: Ending::Finish,
    });
    scenarios.into()
}

/// `make turns` runs all scenarios.
#[test]
fn no_replica_starves_at_any_distance() {
    let selected = match std::env::var_os("SIM_ALL_TURNS") {
        Some(_) => scenarios(),
        None => quick_scenarios(),
    };
    let starved = selected.into_iter().filter_map(Scenario::find_starvation);
    let starved: Vec<_> = starved.collect();
    assert!(starved.is_empty(), "{starved:#?}");
}

/// Returns the turns that 64 tasks of one client get at a semaphore of 16 permits, while another client
/// makes `tries` tries, one each millisecond.
async fn turns_beside_tries(tries: u32) -> u32 {
    const HOLD: Duration = Duration::from_millis(20);
    let service = start_clients(&[[4; 3]; 2]).await;
    let [waiting, trying] = [0, 1].map(|client| &service.clients[client].redlock);
    let end = service.now() + MILLISECOND * 1000;
    let turns = join_all((0..64).map(async |_| {
        let mut turns = 0;
        loop {
            let permit = waiting.permit("job", 16).await.unwrap();
            if service.now() >= end {
                return turns;
            }
            turns += 1;
            sleep(HOLD).await;
            permit.finish().await.unwrap();
        }
    }));
    let arrivals = (0..tries).map(|number| HOLD + MILLISECOND * number);
    let flood = service.offer_at(arrivals, |_| {
        let tried = trying.try_permit("job", 16);
        async move {
            if let Ok(_permit) = tried.await {
                sleep(HOLD).await;
            }
        }
    });
    let (turns, _) = join(turns, flood).await;
    turns.into_iter().sum()
}

/// The client has one entry in the queue, which must keep a free slot for each of its waiters.
#[tokio::test(start_paused = true)]
async fn a_flood_of_tries_takes_no_turns_from_a_client_with_many_waiters() {
    let alone = turns_beside_tries(0).await;
    let beside_flood = turns_beside_tries(1000).await;
    assert!(
        beside_flood * 100 >= alone * 97,
        "{beside_flood} of {alone}"
    );
}
