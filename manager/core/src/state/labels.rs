//! Labels of a spec that the store reads into a service's settings.

use skep_api::{Id, MountKind, STACK_LABEL, Service, ServiceSpec};

/// The service and the slot that a command's job stands for, in templates and as the owner of stores.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RunOf<'a> {
    pub(crate) service: Id<Service>,
    pub(crate) name: &'a str,
    pub(crate) slot: &'a str,
}

impl<'a> RunOf<'a> {
    /// Its value is `NAME.SLOT.ID`. It is not an option, so admission refuses it from users.
    const LABEL: &'static str = "skep.run_of";

    pub(crate) fn of(spec: &'a ServiceSpec) -> Option<Self> {
        let (name, rest) = spec.labels.get(Self::LABEL)?.split_once('.')?;
        let (slot, service) = rest.split_once('.')?;
        Some(Self { service: service.parse().ok()?, name, slot })
    }

    pub(crate) fn mark(self, spec: &mut ServiceSpec) {
        let Self { service, name, slot } = self;
        spec.labels.insert(Self::LABEL.to_owned(), format!("{name}.{slot}.{service}"));
    }
}

/// The function call of a command's job. Admission refuses this label from users too.
pub(crate) const INVOKE_LABEL: &str = "skep.invoke";

/// The full names of the volumes that `spec` chooses.
pub(crate) fn volumes_of(spec: &ServiceSpec) -> Vec<String> {
    let chosen = &spec.options().backup_volumes;
    chosen.iter().filter_map(|name| mounted_volume(spec, name)).map(str::to_owned).collect()
}

/// The volume of `spec` that `name` means. A compose file's names lack the stack's prefix.
pub(crate) fn mounted_volume<'a>(spec: &'a ServiceSpec, name: &str) -> Option<&'a str> {
    let prefixed = spec.labels.get(STACK_LABEL).map(|stack| format!("{stack}_{name}"));
    let find = |wanted: &str| named_volumes(spec).find(|mounted| *mounted == wanted);
    prefixed.as_deref().and_then(find).or_else(|| find(name))
}

pub(crate) fn named_volumes(spec: &ServiceSpec) -> impl Iterator<Item = &str> {
    spec.task.component.mounts.iter().filter_map(|mount| match &mount.kind {
        MountKind::Volume { source, .. } => source.as_deref(),
        _ => None,
    })
}
