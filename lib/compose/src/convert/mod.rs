//! From a project to the specs a stack consists of (semantics parts 12.5 and 12.6).
//!
//! Keys that are unsafe to ignore are refused here. `ignored` warns about the other keys without
//! effect.

mod image;
mod networks;
mod objects;
mod ports;
mod routes;
mod service;
mod volumes;

use std::collections::BTreeMap;

use skep_api::{ConfigSpec, NetworkSpec, RestartCondition, SecretSpec, ServiceSpec};

pub use self::ports::short_ports;
pub(crate) use self::service::is_misspelt_own_key;
use crate::ComposeError;
use crate::budget::Budget;
use crate::load::{Compat, ReadFile};
use crate::model::{Project, Service};

/// The specs of a stack.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StackSpec {
    /// The networks its services are on, `default` first, then by their keys.
    pub networks: Vec<NetworkSpec>,
    /// The names of networks its services are on that must already exist.
    pub external_networks: Vec<String>,
    /// Its secrets, used or not, by their keys. Any others that services use must exist.
    pub secrets: Vec<SecretSpec>,
    /// Its configs, used or not, by their keys. Any others that services use must exist.
    pub configs: Vec<ConfigSpec>,
    /// Its services by their keys. Images are named as in the file; ids of secrets and configs are
    /// not known yet.
    pub services: Vec<ServiceSpec>,
}

/// Further inputs of a conversion.
#[derive(Debug, Clone, Default)]
pub struct Conversion {
    /// The deployer's environment, which may hold the content of secrets and configs.
    pub env: BTreeMap<String, String>,
    /// Whether `depends_on` has an effect: in Docker's swarms it has none.
    pub compat: Compat,
}

/// Converts a project into the specs of the stack with that name.
pub fn convert(
    stack: &str,
    project: &Project,
    conversion: &Conversion,
    read_file: &dyn ReadFile,
) -> Result<StackSpec, ComposeError> {
    let blank = |c: char| c.is_whitespace() || c == '"' || c == '\'';
    if stack.trim_matches(blank).is_empty() {
        return Err(ComposeError::new(format!("invalid stack name: {stack:?}"))
            .hint("the stack name is the prefix of all its objects' names"));
    }
    image::check(project)?;
    let budget = &Budget::new(read_file);
    let stack = Stack { name: stack };
    let migrations = project.migrations();
    let services = project
        .services
        .iter()
        .map(|(key, service)| {
            charge_references(service, project, budget)?;
            let mut spec = service::convert(stack, key, service, project, conversion.compat)
                .map_err(|error| within(key, error))?;
            let is_awaited =
                conversion.compat != Compat::Swarm && migrations.contains(key.as_str());
            if is_awaited && service.runs_once_if_awaited() {
                spec.task.restart.condition = RestartCondition::None;
            }
            Ok::<_, ComposeError>(spec)
        })
        .collect::<Result<Vec<ServiceSpec>, _>>()?;
    let (networks, external_networks) = networks::convert(stack, project)?;
    Ok(StackSpec {
        networks,
        external_networks,
        secrets: objects::secrets(stack, project, &conversion.env, budget)?,
        configs: objects::configs(stack, project, &conversion.env, budget)?,
        services,
    })
}

/// Each reference copies the name of its object, and a mount copies the volume's labels too.
fn charge_references(
    service: &Service,
    project: &Project,
    budget: &Budget<'_>,
) -> Result<(), ComposeError> {
    for volume in service.volumes.iter().filter_map(|mount| project.volumes.get(&mount.source)) {
        budget.charge_texts(
            volume.labels.keys().chain(volume.labels.values()).chain([&volume.name]),
        )?;
    }
    let secrets = service.secrets.iter().filter_map(|file| project.secrets.get(&file.source));
    budget.charge_texts(secrets.map(|secret| &secret.name))?;
    let configs = service.configs.iter().filter_map(|file| project.configs.get(&file.source));
    budget.charge_texts(configs.map(|config| &config.name))?;
    let networks = networks::keys(service).into_iter().filter_map(|key| project.networks.get(key));
    budget.charge_texts(networks.map(|network| &network.name))
}

fn within(service: &str, mut error: ComposeError) -> ComposeError {
    error.message = format!("service {service}: {}", error.message);
    let path = ["services".to_owned(), service.to_owned()].into_iter().chain(error.path.to_vec());
    error.at(&path.collect::<Vec<_>>())
}

/// The target stack.
#[derive(Debug, Clone, Copy)]
struct Stack<'a> {
    name: &'a str,
}

impl Stack<'_> {
    /// The name in the swarm: the explicit one, or the stack's name plus the key.
    fn scoped(self, key: &str, given: &str) -> String {
        if given.is_empty() { format!("{}_{key}", self.name) } else { given.to_owned() }
    }

    /// The labels plus the stack's label.
    fn labels(self, labels: &BTreeMap<String, String>) -> BTreeMap<String, String> {
        let mut labels = labels.clone();
        labels.insert(skep_api::STACK_LABEL.to_owned(), self.name.to_owned());
        labels
    }
}
