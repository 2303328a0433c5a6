//! The option `--instances`, which says what the instances of the service are.

use redlock_console::Failure;
use redlock_testing::ClientContainer;

use crate::chaos::scenario::INSTANCES_MAX;

/// Where the instances of the service come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum InstanceSource {
    /// This many copies of the command.
    Copies(usize),
    /// Existing containers, by name.
    Containers(Vec<String>),
    /// The containers of some services of a Compose project.
    Compose {
        project: String,
        services: Vec<String>,
    },
}

impl InstanceSource {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let list = |text: &str| {
            let names: Vec<String> = text.split(',').map(|name| name.trim().to_owned()).collect();
            (!names.contains(&String::new())).then_some(names)
        };
        let parsed = match text.split_once(':') {
            None => text
                .parse()
                .ok()
                .filter(|count| (1..=INSTANCES_MAX).contains(count))
                .map(Self::Copies),
            Some(("docker", names)) => list(names).map(Self::Containers),
            Some(("compose", path)) => path.split_once('/').and_then(|(project, services)| {
                Some(Self::Compose {
                    project: project.to_owned(),
                    services: list(services)?,
                })
            }),
            Some(_) => None,
        };
        parsed.ok_or_else(|| {
            format!(
                "must be a number from 1 to {INSTANCES_MAX}, compose:PROJECT/SERVICE,... or docker:NAME,..."
            )
        })
    }

    /// Returns the names of the containers; none for copies of a command. For a Compose project,
    /// this blocks while it looks up the containers.
    pub(crate) fn container_names(&self) -> Result<Vec<String>, Failure> {
        let mut names = match self {
            Self::Copies(_) => Vec::new(),
            Self::Containers(names) => names.clone(),
            Self::Compose { project, services } => {
                let mut names = Vec::new();
                for service in services {
                    names.extend(ClientContainer::names_of_service(project, service)?);
                }
                names
            }
        };
        names.sort_unstable();
        names.dedup();
        Ok(names)
    }

    /// Returns the value of `--instances` that selects these instances.
    pub(crate) fn as_argument(&self) -> String {
        match self {
            Self::Copies(count) => count.to_string(),
            Self::Containers(names) => format!("docker:{}", names.join(",")),
            Self::Compose { project, services } => {
                format!("compose:{project}/{}", services.join(","))
            }
        }
    }
}
