//! Fault injection for clients that run in Docker containers.

use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::super::error::ClusterError;
use super::ClientFault;
use super::docker::{inspect, names_with_labels, pause, run_docker, start_if_stopped};

/// The `docker inspect` template that prints a line for each network of a container: the network,
/// the container's address, its configured address, and its aliases, separated by commas.
const NETWORKS: &str = "{{range $name, $end := .NetworkSettings.Networks}}{{$name}},{{$end.IPAddress}},\
                        {{with $end.IPAMConfig}}{{.IPv4Address}}{{end}}{{range $end.Aliases}},{{.}}{{end}}\n{{end}}";

/// An existing container that runs a client of the nodes, such as one instance of a service. It can
/// be paused, killed and disconnected. Requires the `docker` command, and all methods block.
#[derive(Debug)]
pub struct ClientContainer {
    name: String,
    /// The networks that the container was last connected to.
    endpoints: Mutex<Vec<Endpoint>>,
}

/// A container's connection to one network.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Endpoint {
    network: String,
    address: Option<IpAddr>,
    /// The address that the user has assigned, if any.
    static_address: Option<IpAddr>,
    aliases: Vec<String>,
}

impl ClientContainer {
    /// Attaches to a container by name. If an aborted test has left the container paused, stopped
    /// or disconnected, it is repaired first.
    ///
    /// # Errors
    ///
    /// [`ClusterError::Docker`] if Docker fails, if Docker would remove the container when it is
    /// killed, or if the container has no address of its own.
    pub fn attach(name: impl Into<String>) -> Result<Self, ClusterError> {
        let container = Self {
            name: name.into(),
            endpoints: Mutex::default(),
        };
        if inspect(&container.name, "{{.HostConfig.AutoRemove}}")?.trim() == "true" {
            return Err(container.unusable("killing it would remove it; start it without --rm"));
        }
        start_if_stopped(&container.name)?;
        container.refresh_endpoints()?;
        if container.endpoints().is_empty() {
            container.connect_to_own_network()?;
        }
        if container
            .endpoints()
            .iter()
            .all(|one| one.address.is_none())
        {
            return Err(container.unusable(
                "the container has no IP address of its own: it has exited, or it shares another \
                 container's network",
            ));
        }
        Ok(container)
    }

    /// Returns the sorted names of the containers of one service of a Compose project.
    ///
    /// # Errors
    ///
    /// [`ClusterError::Docker`] if Docker fails, or if there is no such container.
    pub fn names_of_service(project: &str, service: &str) -> Result<Vec<String>, ClusterError> {
        let names = names_with_labels(&[
            &format!("com.docker.compose.project={project}"),
            &format!("com.docker.compose.service={service}"),
            "com.docker.compose.oneoff=False",
        ])?;
        if names.is_empty() {
            return Err(ClusterError::Docker {
                command: "docker ps".to_owned(),
                detail: format!(
                    "the Compose project {project} has no container of the service {service}; start it first"
                ),
            });
        }
        Ok(names)
    }

    /// The container's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Whether the container's connections come from this address.
    #[must_use]
    pub fn has_address(&self, address: IpAddr) -> bool {
        let endpoints = self.endpoints();
        endpoints.iter().any(|one| one.address == Some(address))
    }

    /// Pauses or kills all processes of the container.
    ///
    /// # Errors
    ///
    /// [`ClusterError::Docker`] if the `docker` command fails.
    pub fn apply(&self, fault: ClientFault) -> Result<(), ClusterError> {
        match fault {
            ClientFault::Pause => pause(&self.name),
            ClientFault::Kill => run_docker(&["kill", &self.name]).map(drop),
        }
    }

    /// Resumes a paused container, or starts a killed one.
    ///
    /// # Errors
    ///
    /// [`ClusterError::Docker`] if the `docker` command fails.
    pub fn heal(&self, fault: ClientFault) -> Result<(), ClusterError> {
        match fault {
            ClientFault::Pause => run_docker(&["unpause", &self.name]).map(drop),
            ClientFault::Kill => {
                run_docker(&["start", &self.name])?;
                self.refresh_endpoints()
            }
        }
    }

    /// Disconnects the container from all its networks.
    ///
    /// # Errors
    ///
    /// [`ClusterError::Docker`] if the `docker` command fails.
    pub fn disconnect(&self) -> Result<(), ClusterError> {
        let endpoints = self.endpoints().clone();
        for Endpoint { network, .. } in &endpoints {
            run_docker(&["network", "disconnect", network, &self.name])?;
        }
        Ok(())
    }

    /// Undoes [`disconnect`](Self::disconnect). The container keeps its aliases and any address
    /// that the user has assigned.
    ///
    /// # Errors
    ///
    /// [`ClusterError::Docker`] if the `docker` command fails.
    pub fn reconnect(&self) -> Result<(), ClusterError> {
        let endpoints = self.endpoints().clone();
        for endpoint in &endpoints {
            let aliases = endpoint.aliases.iter();
            let mut options: Vec<_> = aliases.map(|alias| format!("--alias={alias}")).collect();
            options.extend(endpoint.static_address.map(|ip| format!("--ip={ip}")));
            let mut arguments = vec!["network", "connect"];
            arguments.extend(options.iter().map(String::as_str));
            arguments.extend([endpoint.network.as_str(), &self.name]);
            run_docker(&arguments)?;
        }
        self.refresh_endpoints()
    }

    /// Connects the container to the network that it was created with, under the name of its
    /// Compose service. Docker does not remember further networks or aliases.
    fn connect_to_own_network(&self) -> Result<(), ClusterError> {
        let template =
            "{{.HostConfig.NetworkMode}},,,{{index .Config.Labels \"com.docker.compose.service\"}}";
        let endpoints = parse_endpoints(&inspect(&self.name, template)?);
        if endpoints.iter().any(|one| one.network.contains(':')) {
            // The container shares the network of another container.
            return Ok(());
        }
        *self.endpoints() = endpoints;
        self.reconnect()
    }

    fn refresh_endpoints(&self) -> Result<(), ClusterError> {
        let endpoints = parse_endpoints(&inspect(&self.name, NETWORKS)?);
        *self.endpoints() = endpoints;
        Ok(())
    }

    fn endpoints(&self) -> MutexGuard<'_, Vec<Endpoint>> {
        self.endpoints
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn unusable(&self, detail: &str) -> ClusterError {
        ClusterError::Docker {
            command: format!("docker inspect {}", self.name),
            detail: detail.to_owned(),
        }
    }
}

/// Parses the output of the template [`NETWORKS`].
fn parse_endpoints(output: &str) -> Vec<Endpoint> {
    let parse = |line: &str| {
        let mut fields = line.split(',');
        Some(Endpoint {
            network: fields.next()?.to_owned(),
            address: fields.next()?.parse().ok(),
            static_address: fields.next()?.parse().ok(),
            aliases: fields
                .filter(|alias| !alias.is_empty())
                .map(str::to_owned)
                .collect(),
        })
    };
    output.lines().filter_map(parse).collect()
}
