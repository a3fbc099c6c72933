//! The volumes and secrets that Skep gives a service of its own accord.
//!
//! No file of the user names them, so no edit spells out their removal: it follows from a new compose file, a
//! checkout without `.env`, or a change of the code. A deploy that would drop one is therefore a danger.

use serde::{Deserialize, Serialize};
use skep_api::{Danger, MountKind, ServiceSpec};
use skep_compose::{Project, Service};

use super::withheld::secret_name;
use crate::diagnostics::warnings;
use crate::plan::{instance, sqlite};

/// One of them, as a service has it.
#[derive(Debug, Serialize, Deserialize)]
pub struct Given {
    /// The service's key in the stack.
    pub service: String,
    /// The volume's key, or `None` for a secret.
    volume: Option<String>,
    target: String,
}

/// Recognises them by the names that Skep chooses.
pub fn of(stack: &str, spec: &ServiceSpec) -> Vec<Given> {
    let key = |name: &str| Some(name.strip_prefix(stack)?.strip_prefix('_')?.to_owned());
    let (service, component) = (key(&spec.name).unwrap_or_default(), &spec.task.component);
    let volumes = component.mounts.iter().filter_map(|mount| {
        let MountKind::Volume { source, .. } = &mount.kind else { return None };
        let (name, target) = (key(source.as_deref()?)?, &mount.target);
        let is_given = (name.ends_with(sqlite::NAME) && target == sqlite::DIRECTORY)
            || (name == instance::NAME && target.ends_with(instance::NAME));
        is_given.then_some((Some(name), target))
    });
    let secrets = component.secrets.iter().filter_map(|secret| {
        let (name, target) = (key(&secret.name)?, &secret.target.name);
        let file = target.strip_prefix("/app/").or_else(|| target.strip_prefix('/'))?;
        let stems =
            [secret_name(file), format!("{service}-dotenv"), format!("{}-", instance::NAME)];
        (file.contains('.') && stems.iter().any(|it| name.starts_with(it)))
            .then_some((None, target))
    });
    let all = volumes.chain(secrets);
    all.map(|(volume, target)| Given { service: service.clone(), volume, target: target.clone() })
        .collect()
}

/// Those of `given` that the `project` lacks, once its commands are adapted.
pub fn lost(stack: &str, given: &[Given], project: &Project) -> Vec<Danger> {
    let mut all = Vec::new();
    for Given { service, volume, target } in given {
        let (name, own) = (format!("{stack}_{service}"), project.services.get(service));
        let danger = match volume {
            Some(key) if !project.services.values().any(|it| uses(project, it, stack, key)) => {
                let mut lines = format!(
                    "`volumes: {{{key}: {{}}}}` to the compose file, and `volumes: [{key}:{target}]`"
                );
                if target == sqlite::DIRECTORY {
                    lines += &format!(" and `environment: [{}={target}]`", sqlite::VARIABLE);
                }
                let volume = format!("{stack}_{key}");
                warnings::lost_volume(stack, volume, target, lines + " to its services")
            }
            None if own.is_some_and(|it| !has_file(it, target)) => {
                warnings::lost_secret(name, target)
            }
            _ => continue,
        };
        if !all.contains(&danger) {
            all.push(danger);
        }
    }
    all
}

/// Whether the service keeps its data in the volume that had this `key`.
fn uses(project: &Project, service: &Service, stack: &str, key: &str) -> bool {
    service.volumes.iter().any(|mount| {
        let is_same = match project.volumes.get(&mount.source).filter(|it| !it.name.is_empty()) {
            Some(named) => named.name == format!("{stack}_{key}"),
            None => mount.source == key,
        };
        is_same
            && (mount.target != sqlite::DIRECTORY
                || service.environment.contains_key(sqlite::VARIABLE))
    })
}

/// With `env_file`, the user passes an env file in another way.
fn has_file(service: &Service, target: &str) -> bool {
    let files = service.secrets.iter().chain(&service.configs).map(|it| &it.target);
    files.chain(service.volumes.iter().map(|it| &it.target)).any(|it| it == target)
        || (target.contains(".env") && !service.env_file.is_empty())
}
