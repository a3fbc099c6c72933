//! Spin apps: several components in one sandbox.
//!
//! The components share the task's limits, mounts and log. Each has a [`Scope`] from the app's
//! manifest, which can only narrow the task's grant, and its own view of the task's secrets, configs
//! and environment.

use std::sync::Arc;

use skep_api::{App, Error, Grant, WorkloadKind};

use super::new_task;
use crate::host::scope::Scope;
use crate::trigger::{self, Part};
use crate::{Component, ImageFiles, Plan, Runtime, Sandbox};

/// The code and files of one component of an app.
#[derive(Clone)]
pub struct AppPart {
    /// The prepared component.
    pub component: Component,
    /// The read-only files that only this component sees.
    pub files: Option<ImageFiles>,
}

impl AppPart {
    /// A component and its files.
    pub fn new(component: Component, files: Option<ImageFiles>) -> Self {
        Self { component, files }
    }
}

impl Runtime {
    /// Starts an app. `parts` has one entry for each of the app's components, in the same order.
    pub fn start_app(&self, app: &App, parts: Vec<AppPart>, plan: Plan) -> Result<Sandbox, Error> {
        check(app, &parts, &plan.grant)?;
        let scopes = Scope::resolve_all(app, &plan)?;
        let engines = self.engines();
        let shared = Arc::new(new_task(engines, plan)?);
        let view = |(part, scope): (AppPart, Arc<Scope>)| Part {
            task: Arc::new(shared.view(scope, part.files.as_ref())),
            component: part.component,
        };
        let parts: Vec<_> = parts.into_iter().zip(scopes).map(view).collect();
        let mut triggers = Vec::new();
        for (kind, invoked) in app.triggers() {
            let trigger = trigger::of_kind(kind);
            triggers.push(trigger.start_app(engines, &shared, app, &parts, &invoked)?);
        }
        let kind = app.workload_kind();
        // Copies into and out of a command app see the files of its component.
        let task = match kind {
            WorkloadKind::Command => parts[0].task.clone(),
            WorkloadKind::Http => shared,
        };
        let first = trigger::of_image(kind, Some(app));
        let components = parts.into_iter().map(|part| part.component).collect();
        Ok(Sandbox::run(engines.clone(), task, first, triggers, (components, true))?)
    }
}

/// Refuses parts that the swarm's settings forbid, or that their triggers cannot invoke.
fn check(app: &App, parts: &[AppPart], grant: &Grant) -> Result<(), Error> {
    if parts.len() != app.components.len() {
        return Err(Error::invalid("each app component needs one part"));
    }
    parts.iter().try_for_each(|part| part.component.check_policy(grant))?;
    for (trigger, invoked) in app.triggers() {
        let lacks_export = |index: &usize| {
            !parts[*index].component.has_trigger(app.components[*index].export_for(trigger))
        };
        if let Some(index) = invoked.into_iter().find(lacks_export) {
            return Err(Error::invalid(format!(
                "component `{}` has the `{}` trigger but does not export its interface",
                app.components[index].id,
                trigger.name()
            )));
        }
    }
    Ok(())
}
