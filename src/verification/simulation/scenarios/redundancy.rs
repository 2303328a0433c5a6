//! The promise that one node may fail, for every way of holding a lock: a node fails and recovers,
//! and then another fails. No holder may lose its lock, no tick may run twice, and no key may outlast
//! its lock. [`EXCEPTIONS`] lists the documented limits.
//!
//! Each run holds one lock for every [`Keeping`] and [`Win`]. `SIM_SEEDS=20` repeats all runs with
//! other network delays.

mod endings;
mod holder;
mod returns;
mod rival_keys;
mod token_locks;

use std::time::Duration;

use futures::future::join_all;
use redlock_sim::{Data, Persistence, Snapshot};
use tokio::time::{sleep, timeout};

use crate::Redlock;
use crate::protocol::RESTORE_WINDOW;
use crate::protocol::maintenance::RESTORE_PAUSE;
use crate::types::NodeId;
use crate::verification::simulation::rig::fleet::Fleet;
use crate::verification::simulation::tests::number_from_env;
use holder::{Holder, Keeping, Win};

const SECOND: Duration = Duration::from_secs(1);
/// The TTL of the locks that nothing renews or extends.
const HOUR: Duration = Duration::from_hours(1);
/// How long a node is away. The keys of renewed and extended locks expire meanwhile.
const OUTAGE: Duration = Duration::from_secs(12);
/// The delay in each direction to a distant node.
const FAR_DELAY: Duration = Duration::from_millis(35);
/// The delay in each direction to a node in another zone.
const ZONE_DELAY: Duration = Duration::from_millis(5);

/// The number of nodes, and whether the last one is distant.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Layout {
    Near(usize),
    OneFar(usize),
}

const LAYOUTS: [Layout; 4] = [
    Layout::Near(3),
    Layout::Near(5),
    Layout::OneFar(3),
    Layout::OneFar(5),
];

/// How each node fails in turn.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Failure {
    /// A durable node is down for [`OUTAGE`].
    Killed,
    /// A durable node does not reply for [`OUTAGE`].
    Hung,
    /// A durable node restarts at once.
    Restarted,
    /// A node restarts at once without data.
    Emptied,
    /// A node restarts at once with data that is older than all locks.
    RolledBack,
    /// The restart procedure of the manual, on all nodes. They are not durable, and save their data.
    RollingRestart,
}

/// A documented limit: on three nodes, the second of these failures costs a lock that is kept in
/// one of these ways.
struct Exception {
    keepings: &'static [Keeping],
    failures: &'static [Failure],
}

const EXCEPTIONS: [Exception; 2] = [
    // A lock that no client renews or extends is not restored. One copy suffices for a tick.
    Exception {
        keepings: &[Keeping::Unextended, Keeping::Left],
        failures: &[Failure::Emptied, Failure::RolledBack],
    },
    // A node that has loaded older data does not count for the token locks that were taken before.
    Exception {
        keepings: &[Keeping::ByToken, Keeping::ByValue, Keeping::ByAnotherClient],
        failures: &[Failure::RolledBack],
    },
];

#[test]
fn locks_survive_nodes_that_are_killed_in_turn() {
    check_all_layouts(async |site| run(site, Failure::Killed).await);
}

#[test]
fn locks_survive_nodes_that_hang_in_turn() {
    check_all_layouts(async |site| run(site, Failure::Hung).await);
}

#[test]
fn locks_survive_nodes_that_restart_in_turn() {
    check_all_layouts(async |site| run(site, Failure::Restarted).await);
}

#[test]
fn locks_survive_nodes_that_are_emptied_in_turn() {
    check_all_layouts(async |site| run(site, Failure::Emptied).await);
}

#[test]
fn locks_survive_nodes_that_are_rolled_back_in_turn() {
    check_all_layouts(async |site| run(site, Failure::RolledBack).await);
}

#[test]
fn locks_survive_the_documented_rolling_restart() {
    check_all_layouts(async |site| run(site, Failure::RollingRestart).await);
}

/// Runs `scenario` on each layout, and fails with all the faults that it returns.
fn check_all_layouts(scenario: impl AsyncFn(&Site) -> Vec<String> + Copy) {
    let mut faults = Vec::new();
    for seed in 0..number_from_env("SIM_SEEDS").unwrap_or(1) {
        for layout in LAYOUTS {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_time()
                .start_paused(true)
                .build()
                .unwrap();
            let found =
                runtime.block_on(async { scenario(&Site::start(layout, seed).await).await });
            let describe = |fault| format!("seed {seed}, {layout:?}: {fault}");
            faults.extend(found.into_iter().map(describe));
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

/// Lets nodes fail in turn under held locks. Returns the broken promises.
async fn run(site: &Site, failure: Failure) -> Vec<String> {
    let servers = site.fleet.network.servers();
    if failure == Failure::RollingRestart {
        site.set_persistence(Persistence::None);
    }
    let backups: Vec<_> = servers
        .iter()
        .map(|it| it.with(|it| it.snapshot()))
        .collect();
    // Clients notice a rollback by the versions of the record that they have written since.
    sleep(RESTORE_PAUSE).await;
    let ways = Keeping::ALL.map(|keeping| [(keeping, Win::Alone), (keeping, Win::InCollision)]);
    let mut holders = Vec::new();
    for (keeping, win) in ways.into_iter().flatten() {
        holders.push(Holder::acquire(site, keeping, win).await);
    }
    sleep(site.restore_time()).await;
    let mut faults = Vec::new();
    let failing = match failure {
        Failure::RollingRestart => servers.len(),
        Failure::Killed
        | Failure::Hung
        | Failure::Restarted
        | Failure::Emptied
        | Failure::RolledBack => 2,
    };
    for (node, backup) in backups.into_iter().enumerate().take(failing) {
        let shortened = fail_and_return(site, failure, node, backup).await;
        if node == 0 {
            for keeping in Keeping::ALL {
                holders.push(Holder::acquire(site, keeping, Win::AfterReturn).await);
            }
        }
        // Wait as the manual says.
        site.wait_until_all_nodes_vote().await;
        sleep(RESTORE_PAUSE).await;
        faults.extend(site.find_leftover(&shortened));
        let checks = join_all(holders.iter().map(|holder| holder.check(site))).await;
        for (holder, check) in holders.iter().zip(checks) {
            let is_excepted = node > 0 && servers.len() == 3 && is_exception(holder, failure);
            match check {
                Err(fault) if !is_excepted => {
                    faults.push(format!("{} after node {node}: {fault}", holder.name));
                }
                Ok(()) if is_excepted => faults.push(format!("{} needs no exception", holder.name)),
                Ok(()) | Err(_) => {}
            }
        }
    }
    // A tick that has run twice has just been claimed by the other client.
    sleep(RESTORE_WINDOW).await;
    let names = join_all(holders.into_iter().map(|holder| holder.end(site))).await;
    sleep(SECOND).await;
    faults.extend(names.iter().filter_map(|name| site.find_leftover(name)));
    faults
}

fn is_exception(holder: &Holder, failure: Failure) -> bool {
    let has_seen_both_failures = holder.win != Win::AfterReturn;
    has_seen_both_failures
        && EXCEPTIONS
            .iter()
            .any(|it| it.keepings.contains(&holder.keeping) && it.failures.contains(&failure))
}

/// Lets `node` fail, and waits until the holders' client has reconnected. During the failure, a job
/// ends by shortening its lock. Returns the name of that lock.
async fn fail_and_return(site: &Site, failure: Failure, node: usize, backup: Snapshot) -> String {
    let server = &site.fleet.network.servers()[node];
    let name = format!("shortened while node {node} fails");
    let job = site.other.token_lock(&name).unwrap();
    let token = job.take("job", HOUR).await.unwrap().token;
    sleep(FAR_DELAY).await;
    let saved = server.with(|server| server.snapshot());
    let (outage, data) = match failure {
        Failure::Killed => (OUTAGE, Some(Data::Kept)),
        Failure::Hung => (OUTAGE, None),
        Failure::Restarted => (SECOND, Some(Data::Kept)),
        Failure::Emptied => (SECOND, Some(Data::Wiped)),
        Failure::RolledBack => (SECOND, Some(Data::Saved(backup))),
        Failure::RollingRestart => (OUTAGE, Some(Data::Saved(saved))),
    };
    match data {
        Some(_) => server.crash(),
        None => server.set_paused(true),
    }
    job.shorten(&token, SECOND / 10).await.unwrap();
    sleep(outage).await;
    match data {
        Some(data) => server.restart(data),
        None => server.set_paused(false),
    }
    site.wait_until_connected(node).await;
    name
}

/// Durable nodes with two clients.
struct Site {
    fleet: Fleet,
    layout: Layout,
    /// The client of the holders. It is closer to the first nodes, which are a bare quorum.
    client: Redlock,
    /// The rival of the holders. It is closer to the remaining nodes.
    other: Redlock,
}

impl Site {
    async fn start(layout: Layout, seed: u64) -> Self {
        let (Layout::Near(nodes) | Layout::OneFar(nodes)) = layout;
        let fleet = Fleet::with_nodes(nodes, seed);
        for client in 0..2 {
            for node in 0..nodes {
                let mut delay = ZONE_DELAY * u32::from((node > nodes / 2) != (client == 1));
                if layout == Layout::OneFar(node + 1) {
                    delay += FAR_DELAY;
                }
                fleet.network.route((client, node)).modify(|route| {
                    route.delay_min += delay;
                    route.delay_max += delay;
                });
            }
        }
        let builder = || Fleet::builder_for(nodes).max_ttl(HOUR);
        let site = Self {
            client: fleet.connect_with(0, builder()).await,
            other: fleet.connect_with(1, builder()).await,
            fleet,
            layout,
        };
        site.set_persistence(Persistence::Always);
        site.wait_until_all_nodes_vote().await;
        site
    }

    fn set_persistence(&self, persistence: Persistence) {
        for server in self.fleet.network.servers() {
            server.with(|server| server.settings_mut().persistence = persistence);
        }
    }

    /// Waits until the holders' client is connected to `node`.
    async fn wait_until_connected(&self, node: usize) {
        let node = self.client.coordinator.nodes.node(NodeId(node));
        let connected = async {
            while node.link().is_err() {
                node.wait_for_state_change().await;
            }
        };
        timeout(OUTAGE, connected).await.unwrap();
    }

    /// Waits as `redlock nodes wait` does.
    async fn wait_until_all_nodes_vote(&self) {
        let limit = self.fleet.time.now() + SECOND * 45;
        while self.other.nodes().iter().any(|it| it.failure().is_some()) {
            assert!(self.fleet.time.now() < limit, "{:?}", self.other.nodes());
            sleep(SECOND / 4).await;
        }
    }

    /// The time after a grant from which the lock must be on all nodes.
    fn restore_time(&self) -> Duration {
        match self.layout {
            Layout::Near(_) => Duration::from_millis(100),
            Layout::OneFar(_) => Duration::from_millis(400),
        }
    }

    fn nodes_with_key(&self, key: &str) -> Vec<usize> {
        let servers = self.fleet.network.servers();
        let has_key = |node: &usize| !servers[*node].holder_tokens(key).is_empty();
        (0..servers.len()).filter(has_key).collect()
    }

    fn find_missing_key(&self, key: &str) -> Option<String> {
        let nodes = self.nodes_with_key(key);
        let is_missing = nodes.len() < self.fleet.network.address_count();
        is_missing.then(|| format!("{key}: only nodes {nodes:?} have the key"))
    }

    fn find_leftover(&self, key: &str) -> Option<String> {
        let nodes = self.nodes_with_key(key);
        (!nodes.is_empty()).then(|| format!("{key}: nodes {nodes:?} keep the key"))
    }
}
