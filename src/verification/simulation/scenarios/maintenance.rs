//! Simulation of documented maintenance, with default settings: random
//! [histories](crate::protocol::maintenance) of operations, and rollouts of the Kubernetes manifest.
//! Jobs must get a free lock at once, services must keep their locks, and no held lock may be
//! granted again.
//!
//! 1,000 histories: `SIM_SEEDS=1000 cargo test --release --lib simulation::maintenance`

use std::collections::VecDeque;
use std::iter;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, IteratorRandom as _};
use rand::{RngExt as _, SeedableRng as _};
use redlock_sim::{Data, Persistence, Settings};
use tokio::time::{sleep, timeout};

use crate::protocol::maintenance::{
    BRIEF_REFUSAL, Config, History, NodeList, OPERATIONS_MAX, Operation, RESTORE_PAUSE, Step,
    Workload,
};
use crate::types::Watched;
use crate::verification::simulation::rig::clock::{ClientEnv, TrueTime};
use crate::verification::simulation::rig::membership::node_urls;
use crate::verification::simulation::rig::network::SimulatedNetwork;
use crate::verification::simulation::rig::sockets::Sockets;
use crate::verification::simulation::rig::summary::THREADS;
use crate::verification::simulation::tests::number_from_env;
use crate::verification::simulation::{ClockRateSpread, HEALTHY_ROUTE, draw_clock};
use crate::{ChangeProgress, Guard, NodeFailure, NodeStatus, Redlock, RedlockBuilder};

/// How many histories `make test` runs.
const SEEDS: u64 = 3;
/// The number of histories between two progress lines.
const PROGRESS_INTERVAL: u64 = 100;
/// How long a job may wait for a free lock. That is far less than any quarantine.
const AT_ONCE: Duration = Duration::from_millis(500);
/// How long a step may wait. The manual promises about 30 s.
const WAIT_MAX: Duration = Duration::from_secs(45);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The TTLs of a service's locks, in seconds: the default, and the longest.
const TTLS: [u64; 2] = [10, 20];
/// The machine that reaches all servers.
const CONNECTED: usize = 0;
/// The machine that reaches only a quorum.
const PARTITIONED: usize = 1;
/// How long the DNS of a Kubernetes cluster caches an answer by default, in seconds.
const DNS_CACHE: u64 = 30;

#[test]
fn documented_maintenance_never_stops_locking() {
    let from = number_from_env("SIM_FROM").unwrap_or(0);
    let seeds = number_from_env("SIM_SEEDS").unwrap_or(SEEDS);
    let (next, failures) = (AtomicU64::new(0), AtomicU64::new(0));
    let work = || {
        let numbers = iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        for number in numbers.take_while(|number| *number < seeds) {
            if let Err(reason) = simulate_random_history(from + number) {
                println!("{reason}");
                failures.fetch_add(1, Ordering::Relaxed);
            }
            if (number + 1).is_multiple_of(PROGRESS_INTERVAL) {
                println!("{} of {seeds} histories", number + 1);
            }
        }
    };
    std::thread::scope(|scope| (0..THREADS).for_each(|_| drop(scope.spawn(work))));
    assert_eq!(failures.into_inner(), 0, "of {seeds} histories");
}

fn simulate_random_history(seed: u64) -> Result<(), String> {
    let mut random = StdRng::seed_from_u64(seed);
    let history = draw_history(&mut random);
    let persistence = *[Persistence::Always, Persistence::EverySec]
        .choose(&mut random)
        .unwrap();
    simulate(&history, persistence, seed)
        .map_err(|reason| format!("seed {seed}, {persistence:?}: {reason}"))
}

#[test]
fn the_brief_refusal_after_two_rollbacks_costs_no_holder_its_lock() {
    let history = History::with_brief_refusal(Workload::ServiceAndJobs);
    simulate(&history, Persistence::Always, 0).unwrap();
}

/// The keys expire while a node is down. If the next node stops before a holder has restored its
/// key, only one node has it.
#[test]
fn the_documented_pause_keeps_locks_through_reboots() {
    let page = include_str!("../../../../docs/operations.md");
    let pause = Duration::from_secs(number_after(page, "redlock nodes wait && sleep "));
    assert_eq!(pause, RESTORE_PAUSE);
    let reboot = |pause, downtime| {
        let mut history = History::new(3, Workload::ServiceAndJobs);
        for server in 0..3 {
            history.steps.extend([
                Step::Stop(server),
                Step::Pause(Duration::from_secs(downtime)),
                Step::Start(server),
                Step::WaitForVotes(three_nodes()),
                Step::Pause(pause),
            ]);
        }
        simulate(&history, Persistence::Always, downtime)
    };
    (21..28).for_each(|downtime| reboot(pause, downtime).unwrap());
    assert!((21..28).any(|downtime| reboot(Duration::ZERO, downtime).is_err()));
}

/// A new pod starts just after the DNS has cached the previous answer, with or without its volume.
/// The controller deletes the next pod as soon as this one is ready.
#[test]
fn a_rollout_of_the_kubernetes_manifest_never_stops_locking() {
    let manifest = include_str!("../../../../docs/kubernetes.yaml");
    assert_eq!(number_after(manifest, "replicas: "), 3);
    let rollout = |ready_after: u64, start: fn(usize) -> Step| {
        let mut history = History::new(3, Workload::ServiceAndJobs);
        for server in (0..3).rev() {
            history.steps.extend([
                Step::Stop(server),
                Step::RunJob(three_nodes()),
                Step::Pause(Duration::from_secs(DNS_CACHE)),
                start(server),
                Step::Pause(Duration::from_secs(ready_after.saturating_sub(DNS_CACHE))),
            ]);
        }
        simulate(&history, Persistence::Always, 0)
    };
    for start in [Step::Start, Step::StartEmpty] {
        rollout(number_after(manifest, "initialDelaySeconds: "), start).unwrap();
        rollout(DNS_CACHE, start).unwrap_err();
    }
}

fn three_nodes() -> Config {
    NodeList::majority(vec![0, 1, 2]).config()
}

fn number_after(text: &str, prefix: &str) -> u64 {
    let (_, rest) = text.split_once(prefix).unwrap();
    rest.split_whitespace().next().unwrap().parse().unwrap()
}

fn draw_history(random: &mut StdRng) -> History {
    let nodes = *[1, 3, 5].choose(random).unwrap();
    let workloads = [Workload::OnlyJobs, Workload::ServiceAndJobs];
    let mut history = History::new(nodes, *workloads.choose(random).unwrap());
    for _ in 0..random.random_range(2..=OPERATIONS_MAX) {
        history.append(*Operation::ALL.choose(random).unwrap(), random.random());
    }
    history
}

fn simulate(history: &History, persistence: Persistence, seed: u64) -> Result<(), String> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap();
    runtime.block_on(async {
        let mut deployment = Deployment::new(history.servers, persistence, seed);
        for (number, step) in history.steps.iter().enumerate() {
            let result = deployment.apply(step).await;
            let result = result.and_then(|()| deployment.check_holders());
            result.map_err(|reason| format!("step {number}, {step:?}: {reason}"))?;
        }
        deployment.check_forgotten_client().await
    })
}

struct Deployment {
    network: Arc<SimulatedNetwork>,
    random: StdRng,
    services: VecDeque<(Redlock, Vec<Guard>)>,
    /// The last change, unless a node of its old list has lost its data since.
    last_change: Option<Config>,
    /// Whether the refusal of [`Step::AllowBriefRefusal`] may still occur.
    is_refusal_allowed: bool,
}

impl Deployment {
    fn new(count: usize, persistence: Persistence, seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let servers = (0..count).map(|_| {
            let settings = Settings {
                persistence,
                ..Settings::default()
            };
            (settings, draw_clock(&mut random, ClockRateSpread::Uniform))
        });
        let routes = vec![vec![HEALTHY_ROUTE; count]; PARTITIONED + 1];
        Self {
            network: SimulatedNetwork::new(
                TrueTime::start(),
                servers.collect(),
                count,
                routes,
                seed,
            ),
            random,
            services: VecDeque::new(),
            last_change: None,
            is_refusal_allowed: false,
        }
    }

    async fn apply(&mut self, step: &Step) -> Result<(), String> {
        match step {
            Step::Init(servers) => {
                let builder = Redlock::builder().nodes(node_urls(servers)).read_only();
                let operator = self.connect_with(CONNECTED, builder).await;
                operator.dangerous_declare_new().await;
                operator.shutdown().await;
            }
            Step::Stop(server) => self.network.server_at(*server).crash(),
            Step::Start(server) => self.network.server_at(*server).restart(Data::Kept),
            Step::StartEmpty(server) => {
                self.network.server_at(*server).restart(Data::Wiped);
                self.last_change
                    .take_if(|change| change.nodes.servers.contains(server));
            }
            Step::Pause(duration) => sleep(*duration).await,
            Step::StartService(config) => {
                let service = self.connect(CONNECTED, config).await;
                let mut guards = Vec::new();
                for ttl in TTLS {
                    guards.push(self.acquire_free_lock(&service, ttl).await?);
                }
                self.services.push_back((service, guards));
            }
            Step::StopOldestService => {
                let (service, guards) = self.services.pop_front().unwrap();
                drop(guards);
                service.shutdown().await;
            }
            Step::RunJob(config) => self.run_job(CONNECTED, config).await?,
            Step::WaitForVotes(config) => {
                self.wait_for_all_nodes(config, votes).await?;
            }
            Step::AllowBriefRefusal => self.is_refusal_allowed = true,
            Step::WaitForChange(config) => {
                self.wait_for_all_nodes(config, is_down_or_done).await?;
                self.last_change = Some(config.clone());
                self.is_refusal_allowed = false;
            }
            Step::Settled(list) => {
                self.partition(list);
                self.run_job(PARTITIONED, &list.config()).await?;
                // That was an outage for the job, so the next operation waits for all nodes.
                self.wait_for_all_nodes(&list.config(), votes).await?;
            }
        }
        Ok(())
    }

    fn guards(&self) -> impl Iterator<Item = &Guard> {
        self.services.iter().flat_map(|(_, guards)| guards)
    }

    fn check_holders(&self) -> Result<(), String> {
        for guard in self.guards() {
            guard.check().map_err(|loss| loss.to_string())?;
        }
        Ok(())
    }

    /// A client with the retired list must not get a lock that is held on a smallest quorum.
    async fn check_forgotten_client(&mut self) -> Result<(), String> {
        let Some(Config {
            nodes,
            next: Some(next),
        }) = self.last_change.take()
        else {
            return Ok(());
        };
        self.partition(&next);
        let holder = self.connect(PARTITIONED, &next.config()).await;
        let guard = self.acquire_free_lock(&holder, TTLS[0]).await?;
        let forgotten = self.connect(CONNECTED, &nodes.config()).await;
        sleep(WAIT_MAX).await;
        check_exclusion(&forgotten, &guard).await
    }

    /// Cuts [`PARTITIONED`] off from all servers but a smallest quorum of `list`.
    fn partition(&mut self, list: &NodeList) {
        let smallest = list.quorums().filter(|quorum| quorum.len() == list.quorum);
        let reachable = smallest.choose(&mut self.random).unwrap();
        for server in &list.servers {
            let route = self.network.route((PARTITIONED, *server));
            route.modify(|state| state.is_open = [reachable.contains(server); 2]);
        }
    }

    async fn run_job(&mut self, machine: usize, config: &Config) -> Result<(), String> {
        let job = self.connect(machine, config).await;
        if self.is_refusal_allowed && config.next.is_some() && is_retired(&job) {
            self.is_refusal_allowed = false;
            job.ready(BRIEF_REFUSAL)
                .await
                .map_err(|error| error.to_string())?;
        }
        drop(self.acquire_free_lock(&job, TTLS[0]).await?);
        for guard in self.guards() {
            check_exclusion(&job, guard).await?;
        }
        job.shutdown().await;
        Ok(())
    }

    async fn acquire_free_lock(&mut self, client: &Redlock, ttl: u64) -> Result<Guard, String> {
        let name = self.random.random::<u64>().to_string();
        let lock = client.lock(&name).ttl(Duration::from_secs(ttl));
        lock.max_wait(AT_ONCE)
            .await
            .map_err(|error| error.to_string())
    }

    async fn wait_for_all_nodes(
        &mut self,
        config: &Config,
        condition: fn(&NodeStatus) -> bool,
    ) -> Result<(), String> {
        let operator = self.connect(CONNECTED, config).await;
        let waited = timeout(WAIT_MAX, async {
            while !operator.nodes().iter().all(condition) {
                sleep(POLL_INTERVAL).await;
            }
        });
        waited
            .await
            .map_err(|_| format!("{:?}", operator.nodes()))?;
        operator.shutdown().await;
        Ok(())
    }

    async fn connect(&mut self, machine: usize, config: &Config) -> Redlock {
        let mut builder = Redlock::builder()
            .nodes(node_urls(&config.nodes.servers))
            .quorum(config.nodes.quorum);
        if let Some(next) = &config.next {
            builder = builder
                .next_nodes(node_urls(&next.servers))
                .next_quorum(next.quorum);
        }
        self.connect_with(machine, builder).await
    }

    async fn connect_with(&mut self, machine: usize, builder: RedlockBuilder) -> Redlock {
        let sockets = Sockets::new(
            &self.network,
            &Arc::default(),
            machine,
            Arc::new(Watched::new(0)),
        );
        let clock = draw_clock(&mut self.random, ClockRateSpread::Uniform);
        let env = ClientEnv::new(self.network.time(), clock, self.random.random());
        let settings = builder.settings_or_first_error().unwrap();
        settings.connect_via(env, &sockets).await
    }
}

fn votes(node: &NodeStatus) -> bool {
    node.failure().is_none()
}

fn is_retired(client: &Redlock) -> bool {
    let retired = Some(&NodeFailure::NodesGivenUp);
    !client.has_quorum() && client.nodes().iter().any(|node| node.failure() == retired)
}

fn is_down_or_done(node: &NodeStatus) -> bool {
    let ours = node.lists().iter().find(|list| list.is_ours);
    !node.is_connected() || ours.is_some_and(|list| list.progress == Some(ChangeProgress::Done))
}

async fn check_exclusion(client: &Redlock, held: &Guard) -> Result<(), String> {
    let second = client.lock(held.resource()).max_wait(Duration::ZERO).await;
    if second.is_ok() {
        return Err("a held lock was granted again".to_owned());
    }
    Ok(())
}
