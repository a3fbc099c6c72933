//! What a service runs in the shell: its entry script, or its health check.
//!
//! A task cannot start without its entry script. A health script that cannot run is refused in a new
//! version, and is a problem of one that is rolled out.

use skep_api::variables::SKEP_ENTRY_SCRIPT;
use skep_api::{ComponentSpec, Error, ExternalServer, Healthcheck, Note, Result, Service, Task};

use crate::query::outdated::tasks_differ;
use crate::state::image_defaults::ImageDefaults;
use crate::state::{NodeFaults, View, warnings};

/// Whether the tasks of a service use the shell.
pub fn runs_in_shell(service: &Service) -> bool {
    has_entry_script(&service.spec.task.component) || health_script(service).is_some()
}

/// Refuses a health script that is known not to run.
pub(crate) fn admit_shell_use(view: &View, service: &Service) -> Result<()> {
    admit_health_script(view, service).map_err(|error| Error {
        message: format!("service {}: {}", service.spec.name, error.message),
        ..error
    })
}

/// A write that replaces no task, or that returns to the previous spec, needs no working check.
fn admit_health_script(view: &View, service: &Service) -> Result<()> {
    let Some(check) = health_script(service) else { return Ok(()) };
    let Some(stored) = view.service(service.id) else {
        return check.check_program(service.workload.as_ref());
    };
    let is_rollback = service.update_state() == Some(skep_api::UpdateState::RollbackStarted);
    if is_rollback || !tasks_differ(&stored.spec, &service.spec) {
        return Ok(());
    }
    check.check_program(service.workload.as_ref())?;
    // Any of these may supply the program.
    let supply = |it: &Service| {
        let ComponentSpec { image, configs, secrets, mounts, env, .. } =
            it.spec.task.component.clone();
        (image, configs, secrets, mounts, env.into_iter().rfind(|it| it.starts_with("PATH=")))
    };
    let is_same = supply(stored) == supply(service)
        && health_script(stored).is_some_and(|it| it.test == check.test);
    let is_reported = |task: &Task| {
        task.is_wanted()
            && crate::query::outdated::is_up_to_date(view, stored, task)
            && NodeFaults::around(view, task)
                .is_some_and(|it| it.unusable_checks.contains(&task.id))
    };
    if is_same && view.tasks_of(service.id).any(is_reported) {
        let name = &service.spec.name;
        let message =
            format!("health check: it cannot run; `skep service ps --no-trunc {name}` says why");
        return Err(Error::invalid(message).hint(Healthcheck::REMEDY));
    }
    Ok(())
}

/// Whether `task` has a health script that does not run.
pub(crate) fn is_unchecked(view: &View, task: &Task) -> bool {
    let has_script = || view.service(task.service).and_then(health_script).is_some();
    NodeFaults::around(view, task).is_some_and(|it| it.unusable_checks.contains(&task.id))
        || (!has_shell_for(view, task)
            && view.task_settings(task).is_some_and(|it| it.healthcheck.is_some())
            && has_script())
}

/// The warning for a service whose health script some tasks will not run.
pub fn health_script_warning(has_shell: bool, service: &Service) -> Option<Note> {
    health_script(service)?;
    (!has_shell).then(|| warnings::health_script_without_shell(&service.spec.name))
}

/// Whether the node of `task` can run a health script.
pub(crate) fn has_shell_for(view: &View, task: &Task) -> bool {
    view.has_shell() && task.node.is_some_and(|id| view.node(id).is_some())
}

fn health_script(service: &Service) -> Option<Healthcheck> {
    let component = &service.spec.task.component;
    let check = ImageDefaults::applied(component).healthcheck.clone()?;
    let is_script = check.shell_command(service.workload.as_ref()).is_some();
    (is_script && !component.image.starts_with(ExternalServer::IMAGE_PREFIX)).then_some(check)
}

/// Whether a task cannot start without the shell.
pub fn has_entry_script(component: &ComponentSpec) -> bool {
    let stated = component
        .env
        .iter()
        .rev()
        .find_map(|line| line.split_once('=').filter(|(name, _)| *name == SKEP_ENTRY_SCRIPT));
    let of_image = || ImageDefaults::of(component).is_some_and(|it| it.has_entry_script);
    !component.image.starts_with(ExternalServer::IMAGE_PREFIX)
        && stated.map_or_else(of_image, |(_, json)| !json.is_empty())
}
