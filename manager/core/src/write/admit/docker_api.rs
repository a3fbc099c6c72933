//! The option `docker_api`: the rights of a task, and the users that may control such a task.
//!
//! No credential is stored. Each call derives the role from the task and its service.
//!
//! | a user could gain the task's rights by | but |
//! |---|---|
//! | an update, a rollback, a rotation or a command | only administrators may write such a spec |
//! | pinning a node to an earlier version | the current spec limits the role of all versions |
//! | the volumes and stores of its stack | that stack has no tenant, and no credential of its own that can write |
//! | those of the whole swarm | this takes a swarm-wide operator, and no task has a higher role |

#[cfg(test)]
mod tests;

use skep_api::{
    AccessSpec, Caller, DockerApi, Error, ErrorKind, Id, Result, Role, Service, ServiceSpec, Task,
};

use crate::query::live::live_versions;
use crate::query::tenancy::allowed::{limited_writer, written_stack};
use crate::state::{Change, Object, View};

impl View {
    /// The role of a task in the Docker API, for as long as it has one.
    pub fn role_of_task(&self, task: Id<Task>) -> Option<Role> {
        let task = self.task(task).filter(|task| !task.status.state.is_terminal())?;
        let service = self.service(task.service)?;
        let own = self.task_settings(task)?.options.docker_api?;
        let current = self.service_settings(service).options.docker_api?;
        limited_writer(self, &service.meta.stack).is_none().then_some(own.min(current))
    }
}

/// Checks a write by a user with `role` against the services that have the Docker API.
pub(crate) fn admit_docker_api(view: &View, role: Role, changes: &[Change]) -> Result<()> {
    changes.iter().try_for_each(|change| match change {
        Change::Create(Object::Service(next)) | Change::Update(Object::Service(next)) => {
            check_service(view, role, next)
        }
        Change::Create(Object::Access(access)) => check_credential(view, &access.spec),
        _ => Ok(()),
    })
}

/// Refuses a mount of the socket without the option.
pub(crate) fn check_spec(view: &View, spec: &ServiceSpec) -> Result<()> {
    let (name, socket, label) = (&spec.name, DockerApi::SOCKET, DockerApi::LABEL);
    // Earlier releases stored such a spec, and only its tasks failed.
    let is_stored = view.service_named(name).is_some_and(|it| lacks_option(&it.spec));
    if lacks_option(spec) && !is_stored {
        let message = format!("service {name} mounts {socket} without the option `docker_api`");
        return Err(Error::invalid(message).hint(format!(
            "remove the mount, or as an administrator grant read-only access to Skep's Docker API \
             with `x-skep: {{docker_api: true}}` or the service label `{label}=true`; \
             tenants cannot have it"
        )));
    }
    let mounts = spec.task.component.mounts.iter().filter(|it| DockerApi::is_socket(it)).count();
    if mounts > 1 && is_granted(spec) {
        let message = format!("service {name} mounts {socket} {mounts} times");
        return Err(Error::invalid(message).hint("a task has one such socket; keep one mount"));
    }
    Ok(())
}

fn check_service(view: &View, role: Role, next: &Service) -> Result<()> {
    let (name, stack, stored) = (&next.spec.name, &next.meta.stack, view.service(next.id));
    let is_protected = is_granted(&next.spec) || stored.is_some_and(|it| has_live_grant(view, it));
    if !is_protected || stored.is_some_and(|it| only_scales_or_restarts(&it.spec, &next.spec)) {
        return Ok(());
    }
    if let Some(tenant) = view.tenant_of_stack(stack).filter(|_| is_granted(&next.spec)) {
        let message = format!(
            "Permission denied: service {name} belongs to the tenant {}, and tenants cannot have \
             the option `docker_api`",
            tenant.name
        );
        return Err(Error::new(ErrorKind::PermissionDenied, message)
            .hint("remove the option and the socket's mount"));
    }
    if role < Role::Admin {
        let message = format!(
            "Permission denied: service {name} has the option `docker_api`, so creating or \
             changing it requires the role admin"
        );
        return Err(Error::new(ErrorKind::PermissionDenied, message)
            .hint("ask an administrator; an operator can scale, restart and remove it"));
    }
    match limited_writer(view, stack).filter(|_| is_granted(&next.spec)) {
        Some(writer) => Err(conflict(name, stack, &writer)),
        None => Ok(()),
    }
}

fn check_credential(view: &View, spec: &AccessSpec) -> Result<()> {
    if DockerApi::task_of(Caller::User(spec.proof)).is_some() {
        return Err(Error::invalid(format!("the digest {} is reserved for a task", spec.proof))
            .hint("send the SHA-256 digest of a token or certificate"));
    }
    let Some(stack) = written_stack(spec) else { return Ok(()) };
    match view.services().find(|it| it.meta.stack == stack && has_live_grant(view, it)) {
        Some(it) => Err(conflict(&it.spec.name, stack, &format!("the credential {}", spec.name))),
        None => Ok(()),
    }
}

fn is_granted(spec: &ServiceSpec) -> bool {
    spec.options().docker_api.is_some()
}

fn lacks_option(spec: &ServiceSpec) -> bool {
    !is_granted(spec) && spec.task.component.mounts.iter().any(DockerApi::is_socket)
}

fn has_live_grant(view: &View, service: &Service) -> bool {
    live_versions(view, service).iter().any(|version| is_granted(version.spec))
}

fn only_scales_or_restarts(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    let mut allowed = old.clone();
    (allowed.mode, allowed.task.force_update) = (new.mode, new.task.force_update);
    allowed == *new
}

fn conflict(service: &str, stack: &str, writer: &str) -> Error {
    let message = format!(
        "{writer} is limited to the stack {stack}, but could reach the whole swarm through the \
         option `docker_api` of service {service}"
    );
    Error::new(ErrorKind::FailedPrecondition, message)
        .hint("deploy that service in a stack of its own")
}
