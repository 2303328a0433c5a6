//! The nodes of a run: local processes, containers, or nodes that somebody else runs. Proxies stand in front
//! of the nodes where a fault needs them.

use std::env;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use redlock_console::Failure;
use redlock_testing::{
    ClusterError, DockerNodes, Linked, LocalCluster, Nemesis, Nodes, Refusal, RemoteNodes, Reply,
};

use super::scenario::{Fault, Harm, Scenario};

/// The kind of nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Kind {
    Local,
    Docker,
    /// The names of containers that somebody else has set up.
    Containers(Vec<String>),
    Urls(Vec<String>),
}

/// The nodes and the way to them. Shared by the threads that apply faults.
pub(crate) struct Targets {
    way: Way,
    /// The operator's names for the nodes; none for local ones, which are called by their numbers.
    names: Vec<String>,
    directory: Option<PathBuf>,
    /// The nodes that are members of a Redis Cluster. Clients learn the addresses of the members from them, and go past
    /// every proxy.
    members: Vec<usize>,
}

enum Way {
    Direct(Box<dyn Nodes>),
    /// Each client has URLs of its own, which lead through its proxies.
    Linked(Linked<Box<dyn Nodes>>),
}

impl Kind {
    /// Parses `--nodes`, and looks up the containers of a project. Blocks.
    pub(crate) fn parse(text: &str) -> Result<Self, Failure> {
        let list = |text: &str| text.split(',').map(|item| item.trim().to_owned()).collect();
        Ok(match (text, text.split_once(':')) {
            ("local", _) => Self::Local,
            ("docker", _) => Self::Docker,
            (_, Some(("docker", names))) => Self::Containers(list(names)),
            (_, Some(("compose", project))) => {
                Self::Containers(DockerNodes::names_in_project(project)?)
            }
            (urls, _) => Self::Urls(list(urls)),
        })
    }

    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Docker | Self::Containers(_) => "docker",
            Self::Urls(_) => "by URL",
        }
    }

    /// The operator's names for the nodes: names of containers, or host and port of nodes given by URL.
    /// `None` for local nodes, whose number and names the scenario decides.
    pub(crate) fn nodes(&self) -> Option<Vec<String>> {
        let name = |url: &String| {
            let host = url.rsplit('@').next().unwrap_or_default();
            host.trim_start_matches("redis://")
                .trim_end_matches('/')
                .to_owned()
        };
        match self {
            Self::Local => None,
            Self::Docker => Some(DockerNodes::STANDARD.map(str::to_owned).to_vec()),
            Self::Containers(names) => Some(names.clone()),
            Self::Urls(urls) => Some(urls.iter().map(name).collect()),
        }
    }
}

impl Targets {
    /// Finds or starts the nodes. Blocks.
    pub(crate) fn open(kind: &Kind, scenario: &Scenario, clients: usize) -> Result<Self, Failure> {
        let mut directory = None;
        let nodes: Box<dyn Nodes> = match kind {
            Kind::Local => {
                let cluster = start_local(scenario)?;
                directory = Some(cluster.directory().to_owned());
                Box::new(cluster)
            }
            Kind::Docker => Box::new(DockerNodes::attach(DockerNodes::STANDARD)?),
            Kind::Containers(names) => {
                let password = env::var("REDLOCK_PASSWORD").ok();
                Box::new(DockerNodes::of_others(names, password.as_deref())?)
            }
            Kind::Urls(urls) => Box::new(remote(urls)?),
        };
        let members = match kind {
            Kind::Local | Kind::Docker => Vec::new(),
            Kind::Containers(_) | Kind::Urls(_) => (0..nodes.count())
                .filter(|node| is_member(&*nodes, *node))
                .collect(),
        };
        // The address of a container may change when it is started again, and proxies follow it.
        let needs_proxies = matches!(kind, Kind::Containers(_))
            || nemeses(scenario).any(|nemesis| nodes.check(&nemesis) == Err(Refusal::NoProxy));
        let way = if needs_proxies {
            Way::Linked(Linked::new(nodes, clients)?)
        } else {
            Way::Direct(nodes)
        };
        Ok(Self {
            way,
            names: kind.nodes().unwrap_or_default(),
            directory,
            members,
        })
    }

    /// Removes the random faults that cannot be applied to these nodes, and returns their descriptions.
    ///
    /// # Errors
    ///
    /// All scheduled faults that cannot be applied to these nodes.
    pub(crate) fn admit(&self, scenario: &mut Scenario) -> Result<Vec<String>, Failure> {
        let without = scenario.without.clone();
        let refused = |fault: &Fault| {
            if without.iter().any(|word| word == fault.name) {
                return None;
            }
            self.refusal(&fault.harm)
        };
        let refusal = |fault: &Fault| {
            let reason = refused(fault)?;
            Some(format!(
                "{}: nemesis: {:?}; {reason}",
                fault.spot, fault.name
            ))
        };
        let refusals: Vec<String> = scenario.faults.iter().filter_map(refusal).collect();
        if !refusals.is_empty() {
            return Err(Failure::Scenario(refusals));
        }
        let mut dropped = Vec::new();
        if let Some(random) = &mut scenario.random {
            random.faults.retain(|(_, fault)| match refused(fault) {
                None => true,
                Some(reason) => {
                    dropped.push(format!("{}: {reason}", fault.name));
                    false
                }
            });
        }
        // A pool has some faults with several durations.
        dropped.dedup();
        Ok(dropped)
    }

    /// Why these nodes cannot be harmed so.
    fn refusal(&self, harm: &Harm) -> Option<String> {
        let is_of_link = match harm {
            Harm::Client(_) => return None,
            Harm::Way { .. } | Harm::Node(Nemesis::Link { .. } | Nemesis::Cut) => true,
            Harm::Node(_) => false,
        };
        if is_of_link && let Some(member) = self.members.first() {
            return Some(format!(
                "{} is a member of a Redis Cluster, which clients reach past the proxies that would disturb the connection",
                self.names[*member]
            ));
        }
        match harm {
            Harm::Node(nemesis) => self
                .nodes()
                .check(nemesis)
                .err()
                .map(|refusal| refusal.to_string()),
            Harm::Way { .. } | Harm::Client(_) => None,
        }
    }

    /// The directory of the local nodes' files, which is removed with the nodes.
    pub(crate) fn directory(&self) -> Option<&Path> {
        self.directory.as_deref()
    }

    pub(crate) fn count(&self) -> usize {
        self.nodes().count()
    }

    /// The URLs by which a client reaches the nodes.
    pub(crate) fn urls(&self, client: usize) -> Vec<String> {
        match &self.way {
            Way::Direct(nodes) => (0..nodes.count())
                .map(|node| nodes.node_url(node))
                .collect(),
            Way::Linked(linked) => linked.urls(client),
        }
    }

    /// An error that begins with the number of a node, with the operator's name instead.
    fn named(&self, error: String) -> String {
        let named = || {
            let (number, rest) = error.strip_prefix("node ")?.split_once(' ')?;
            Some(format!(
                "{} {rest}",
                self.names.get(number.parse::<usize>().ok()?)?
            ))
        };
        named().unwrap_or(error)
    }

    pub(crate) fn nodes(&self) -> &dyn Nodes {
        match &self.way {
            Way::Direct(nodes) => nodes,
            Way::Linked(linked) => linked,
        }
    }
}

/// Applies a fault, in a thread that may block.
pub(crate) async fn apply(
    targets: &Arc<Targets>,
    node: usize,
    nemesis: Nemesis,
) -> Result<(), String> {
    blocking(targets, move |nodes| nodes.apply(node, &nemesis)).await
}

pub(crate) async fn heal(
    targets: &Arc<Targets>,
    node: usize,
    nemesis: Nemesis,
) -> Result<(), String> {
    blocking(targets, move |nodes| nodes.heal(node, &nemesis)).await
}

async fn blocking<T: Send + 'static, E: std::fmt::Display + Send + 'static>(
    targets: &Arc<Targets>,
    work: impl FnOnce(&dyn Nodes) -> Result<T, E> + Send + 'static,
) -> Result<T, String> {
    let there = Arc::clone(targets);
    let done = tokio::task::spawn_blocking(move || work(there.nodes())).await;
    done.map_err(|panic| panic.to_string())?
        .map_err(|error| targets.named(error.to_string()))
}

/// The number of each key that exists, and its value; of a key with readers, each of those that are not over.
const VALUES: &str = "\
local now, found = redis.call('TIME'), {}
now = now[1] * 1000 + math.floor(now[2] / 1000)
for number, key in ipairs(KEYS) do
    -- The smallest ACL rule for clients has no TYPE.
    local value = redis.pcall('GET', key)
    local values = {value or nil}
    if type(value) == 'table' then
        values = redis.pcall('ZRANGEBYSCORE', key, '(' .. now, '+inf')
    end
    if values.err and not string.find(values.err, 'WRONGTYPE') then
        return values
    end
    for _, value in ipairs(values) do
        table.insert(found, number - 1)
        table.insert(found, value)
    end
end
return found";

/// The values of the keys that exist on the given nodes.
pub(crate) async fn values(
    targets: &Arc<Targets>,
    mut of: Vec<usize>,
    keys: Vec<String>,
) -> Result<Vec<ObservedKey>, String> {
    // Only clients speak TLS, and only they know where the keys of a Redis Cluster are. Keys left behind are on
    // the other nodes as well.
    of.retain(|node| {
        !targets.members.contains(node) && !targets.nodes().node_url(*node).starts_with("rediss:")
    });
    blocking(targets, move |nodes| {
        let count = keys.len().to_string();
        let command: Vec<&str> = ["EVAL", VALUES, &count]
            .into_iter()
            .chain(keys.iter().map(String::as_str))
            .collect();
        let mut found = Vec::new();
        for node in of {
            let values = match nodes.ask(node, &command)? {
                Reply::Array(values) => values,
                Reply::Error(text) => {
                    return Err(ClusterError::Refused {
                        node,
                        command: "EVAL".to_owned(),
                        text,
                    });
                }
                Reply::Nil | Reply::Int(_) | Reply::Simple(_) | Reply::Bulk(_) => Vec::new(),
            };
            for pair in values.chunks_exact(2) {
                if let [Reply::Int(key), Reply::Bulk(value)] = pair {
                    let key = usize::try_from(*key).unwrap_or(usize::MAX);
                    found.push(ObservedKey {
                        node,
                        key,
                        value: value.clone(),
                    });
                }
            }
        }
        Ok::<_, ClusterError>(found)
    })
    .await
}

/// A key with its value, observed on a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ObservedKey {
    pub(crate) node: usize,
    /// Index in the list of keys.
    pub(crate) key: usize,
    pub(crate) value: String,
}

/// The nodes at these URLs, with the login that clients use where a URL has none.
fn remote(urls: &[String]) -> Result<RemoteNodes, ClusterError> {
    let nodes = RemoteNodes::new(urls)?;
    Ok(match env::var("REDLOCK_PASSWORD") {
        Ok(password) => nodes.login(env::var("REDLOCK_USERNAME").ok().as_deref(), &password),
        Err(_) => nodes,
    })
}

/// Whether a node says that it is a member of a Redis Cluster.
fn is_member(nodes: &dyn Nodes, node: usize) -> bool {
    let told = nodes.ask(node, &["INFO", "cluster"]).ok();
    told.as_ref()
        .and_then(Reply::text)
        .is_some_and(|text| text.contains("cluster_enabled:1"))
}

fn start_local(scenario: &Scenario) -> Result<LocalCluster, ClusterError> {
    let builder = LocalCluster::builder()
        .nodes(scenario.nodes.len())
        .durability(scenario.durability);
    let is_clock = |nemesis: &Nemesis| {
        matches!(
            nemesis,
            Nemesis::ClockStep { .. } | Nemesis::ClockRate { .. }
        )
    };
    if !nemeses(scenario).any(|nemesis| is_clock(&nemesis)) {
        return builder.start();
    }
    match builder.clone().adjustable_clocks().start() {
        // A scheduled fault of a clock is rejected later, with a reason that names the fault.
        Err(ClusterError::ClocksNotAdjustable { .. }) if scenario.random.is_some() => {
            builder.start()
        }
        started => started,
    }
}

/// All faults of nodes in a scenario that are played.
fn nemeses(scenario: &Scenario) -> impl Iterator<Item = Nemesis> {
    let faults = scenario.all_faults();
    let played = faults.filter(|fault| !scenario.leaves_out(fault.name));
    played.filter_map(|fault| match &fault.harm {
        Harm::Node(nemesis) => Some(nemesis.clone()),
        Harm::Way { link, .. } => Some(Nemesis::Link {
            from: redlock_testing::Clients::One(0),
            link: *link,
        }),
        Harm::Client(_) => None,
    })
}

#[cfg(test)]
mod tests;
