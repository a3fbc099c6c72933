//! The templated configs and secrets of a task, and the data that they can refer to.

use skep_api::{FileTemplates, ServiceSpec, TEMPLATE_DRIVER_LABEL, Task};

use crate::expand::Context;
use crate::path::{self, CONFIGS_DIR, SECRETS_DIR};
use crate::store::View;

/// The templates of `task`, if it has any.
pub(super) fn templates(view: &View, task: &Task, spec: &ServiceSpec) -> Option<FileTemplates> {
    let component = &spec.task.component;
    let secrets = component
        .secrets
        .iter()
        .filter_map(|file| Some((SECRETS_DIR, &file.target, &view.secret(file.id)?.spec.labels)));
    let configs = component
        .configs
        .iter()
        .filter_map(|file| Some((CONFIGS_DIR, &file.target, &view.config(file.id)?.spec.labels)));
    let paths: Vec<_> = secrets
        .chain(configs)
        .filter(|(_, _, labels)| labels.contains_key(TEMPLATE_DRIVER_LABEL))
        .filter_map(|(base, target, _)| path::absolute(base, &target.name).ok())
        .collect();
    if paths.is_empty() {
        return None;
    }
    view.node(task.node?)?;
    Some(Context::of(view, task, spec).for_files(paths))
}
