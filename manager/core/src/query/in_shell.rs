//! What a service runs in the shell: its entry script, or its health check.

use skep_api::levels::CHILDREN_LEVEL;
use skep_api::variables::SKEP_ENTRY_SCRIPT;
use skep_api::{ComponentSpec, ExternalServer, Result, Service, Workload};

use crate::state::View;
use crate::state::image_defaults::ImageDefaults;

/// Whether the tasks of a service use the shell.
#[doc(hidden)]
pub fn runs_in_shell(service: &Service) -> bool {
    uses_shell(&service.spec.task.component, service.workload.as_ref())
}

/// Refuses a service that needs the shell while an earlier release may lead.
#[doc(hidden)]
pub fn admit_shell_use(view: &View, service: &Service) -> Result<()> {
    if !runs_in_shell(service) {
        return Ok(());
    }
    let what = format!("the entry script or health check of service {}", service.spec.name);
    super::capabilities::check_level(view, &what, CHILDREN_LEVEL)
}

pub(crate) fn uses_shell(component: &ComponentSpec, workload: Option<&Workload>) -> bool {
    let applied = ImageDefaults::applied(component);
    let check = || applied.healthcheck.as_ref()?.shell_command(workload);
    !component.image.starts_with(ExternalServer::IMAGE_PREFIX)
        && (has_entry_script(component) || check().is_some())
}

/// Whether a task cannot start without the shell. It can without its health check.
#[doc(hidden)]
pub fn has_entry_script(component: &ComponentSpec) -> bool {
    let stated = component
        .env
        .iter()
        .rev()
        .find_map(|line| line.split_once('=').filter(|(name, _)| *name == SKEP_ENTRY_SCRIPT));
    let of_image = || ImageDefaults::of(component).is_some_and(|it| it.has_entry_script);
    stated.map_or_else(of_image, |(_, json)| !json.is_empty())
}
