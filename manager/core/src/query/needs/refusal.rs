//! The error for removing a resource that is needed, in Docker's words where Docker has any.

use std::fmt;

use skep_api::{Error, ErrorCode, ErrorKind, Result, Service};

use super::{Cause, Needs, Resource, state_of};
use crate::query::live::earlier_version_hint;
use crate::state::stack_view::INGRESS_NETWORK;
use crate::state::{View, refused};

/// How a user has chosen the resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Removal {
    Named,
    /// By its name, and although it is the only data of a service.
    Forced,
    Prune,
}

impl Removal {
    /// That of a request with these flags. No prune is forced.
    pub fn of(is_prune: bool, is_forced: bool) -> Self {
        match (is_prune, is_forced) {
            (true, _) => Self::Prune,
            (false, true) => Self::Forced,
            (false, false) => Self::Named,
        }
    }
}

impl View {
    /// Refuses to remove a moving volume, or one of a version that an unfinished update may return to.
    pub fn check_volume_removal(&self, name: &str) -> Result<()> {
        self.needs(Resource::Volume { name, node: None }).check(Removal::Named)
    }
}

impl Needs<'_> {
    /// Fails if a dependent keeps the resource from that kind of removal.
    pub fn check(&self, removal: Removal) -> Result<()> {
        #[cfg(feature = "planted-bugs")]
        let removal =
            match crate::planted::is_planted(crate::planted::Bug::PruneForgetsRestingServices) {
                true => Removal::Forced,
                false => removal,
            };
        let first = self.dependents.first().filter(|it| it.blocks || removal == Removal::Prune);
        let Some(first) = first else {
            let Some(service) = self.bereaved().filter(|_| removal == Removal::Named) else {
                return Ok(());
            };
            let (name, state) = (&service.spec.name, state_of(self.view, service));
            return Err(refused(format!(
                "{} has the data of service {name} ({state})",
                self.resource
            ))
            .hint(
                "to delete that data, run `skep volume rm --force`, or remove the service first",
            ));
        };
        let refusal = match &first.cause {
            Cause::Current(id) | Cause::Earlier(id) if first.blocks => {
                self.view.service(*id).and_then(|service| self.refusal_by(service))
            }
            Cause::Other(refusal) => refusal.clone(),
            _ => None,
        };
        Err(refusal.unwrap_or_else(|| {
            refused(format!("{} is needed by {} {}", self.resource, first.kind, first.name))
                .hint("to delete it anyway, remove it by its name")
        }))
    }

    fn refusal_by(&self, service: &Service) -> Option<Error> {
        let (user, is_current) =
            (&service.spec.name, self.is_used_by(Some(service), &service.spec));
        Some(match self.resource {
            Resource::Volume { name, .. } => match self.task_of(service).filter(|_| is_current) {
                Some(task) => refused(format!("remove {name}: volume is in use - [{}]", task.id)),
                None if is_current && skep_api::standalone::is_marked(&service.spec) => {
                    refused(format!("remove {name}: volume is in use - [{}]", service.id))
                        .hint(format!("first remove the task: skep rm {user}"))
                }
                None => refused(format!(
                    "remove {name}: volume is in use by an earlier version of {user}"
                ))
                .hint("finish that update first"),
            },
            Resource::Store { owner, label, node } => {
                let node = node.map(|node| format!("@{node}")).unwrap_or_default();
                let services = self.services().join(", ");
                Error::new(
                    ErrorKind::FailedPrecondition,
                    format!("store {owner}/{label}{node} is in use by {services}"),
                )
                .with_code(ErrorCode::StoreInUse)
                .hint("remove these services first, or add `--force`")
            }
            Resource::Image { name, .. } => {
                self.view.image_conflict(service, name, &|used| self.is_image(used))?
            }
            Resource::Secret(secret) => self.in_use("secret", &secret.spec.name),
            Resource::Config(config) => self.in_use("config", &config.spec.name),
            Resource::Network(network) => {
                let used =
                    |user: String| refused(format!("network {} is in use by {user}", network.id));
                match self.task_of(service) {
                    _ if is_current && network.spec.name == INGRESS_NETWORK => refused(format!(
                        "ingress network cannot be removed because service {} depends on it",
                        service.id
                    )),
                    _ if is_current => used(format!("service {}", service.id)),
                    Some(task) => used(format!("task {}", task.id)),
                    None => {
                        used(format!("service {}", service.id)).hint(earlier_version_hint(service))
                    }
                }
            }
        })
    }

    fn in_use(&self, kind: &str, name: &str) -> Error {
        let earlier = self.dependents.iter().find_map(|it| match it.cause {
            Cause::Earlier(id) if it.blocks => self.view.service(id),
            _ => None,
        });
        let detach = || format!("first remove the service, or detach the {kind} from it");
        let users = self.services();
        let (plural, users) = (if users.len() > 1 { "s" } else { "" }, users.join(", "));
        Error::invalid(format!(
            "{kind} '{name}' is in use by the following service{plural}: {users}"
        ))
        .hint(earlier.map_or_else(detach, earlier_version_hint))
    }

    /// The names of the services that block.
    fn services(&self) -> Vec<&str> {
        let services = self.dependents.iter().filter(|it| it.blocks && it.kind == "service");
        let mut names = Vec::from_iter(services.map(|it| it.name.as_str()));
        names.sort_unstable();
        names
    }
}

impl fmt::Display for Resource<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Volume { name, .. } => write!(f, "volume {name}"),
            Self::Store { owner, label, .. } => write!(f, "store {owner}/{label}"),
            Self::Image { name, .. } => write!(f, "image {name}"),
            Self::Secret(it) => write!(f, "secret {}", it.spec.name),
            Self::Config(it) => write!(f, "config {}", it.spec.name),
            Self::Network(it) => write!(f, "network {}", it.spec.name),
        }
    }
}
