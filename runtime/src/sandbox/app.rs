//! Spin apps: several components in one sandbox.
//!
//! The components share the task's limits, mounts and log. Each has a [`Scope`] from the app's
//! manifest, which can only narrow the task's grant, and its own view of the task's secrets, configs
//! and environment.

use std::sync::{Arc, OnceLock, Weak};

use skep_api::{App, Error, WorkloadKind};

use crate::host::scope::Scope;
use crate::host::task::Task;
use crate::trigger::http::Handler;
use crate::trigger::http::router::Router;
use crate::{Component, ImageFiles, Plan, PlanExtension, Runtime, Sandbox};

/// The code and files of one component of an app.
#[derive(Clone)]
#[non_exhaustive]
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

/// An app whose manifest has been resolved for one task.
pub(crate) struct ResolvedApp {
    pub(crate) router: Router,
    pub(crate) parts: Vec<(AppPart, Arc<Scope>)>,
    /// Receives the requests that the components send to each other.
    pub(crate) handler: OnceLock<Weak<Handler>>,
}

impl Runtime {
    /// Starts an app. `parts` has one entry for each of the app's components, in the same order.
    pub fn start_app(
        &self,
        app: &App,
        parts: Vec<AppPart>,
        plan: Plan,
        mut extension: PlanExtension,
    ) -> Result<Sandbox, Error> {
        let first = parts.first().filter(|_| parts.len() == app.components.len());
        let first = first.ok_or_else(|| Error::invalid("each app component needs one part"))?;
        let first = first.component.clone();
        let is_http = !app.routes.is_empty() || parts.len() > 1;
        for (part, component) in parts.iter().zip(&app.components) {
            part.component.check_policy(&extension.grant)?;
            if is_http && part.component.kind() != WorkloadKind::Http {
                return Err(Error::invalid(format!(
                    "component `{}` has an HTTP trigger but exports no HTTP handler",
                    component.id
                )));
            }
        }
        let parts = parts.into_iter().zip(Scope::resolve_all(app, &plan, &extension)?).collect();
        let router = Router::new(app)?;
        extension.app = Some(Arc::new(ResolvedApp { router, parts, handler: OnceLock::new() }));
        Ok(self.start_extended(&first, plan, extension)?)
    }
}

/// Gives each component of the task's app, if it has one, its own view of the task.
pub(crate) fn with_components(mut task: Task) -> Task {
    let Some(app) = task.extension.app.clone() else { return task };
    let mut components = Vec::new();
    for (part, scope) in &app.parts {
        let mut view = task.clone();
        view.env.retain(|(name, _)| !scope.hidden.env.contains(name));
        let is_unset = |(name, _): &(String, _)| !task.env.iter().any(|(set, _)| set == name);
        view.env.extend(scope.environment.clone().into_iter().filter(is_unset));
        if !scope.hidden.files.is_empty() {
            view.tree = Arc::new(view.tree.without_files(&scope.hidden.files));
        }
        if let Some(files) = &part.files {
            view.tree = Arc::new(view.tree.with_image_files(files));
        }
        view.network = scope.egress.clone();
        view.scope = Some(scope.clone());
        if part.component.kind() == WorkloadKind::Command {
            return view;
        }
        components.push(Arc::new(view));
    }
    task.components = components;
    task
}
