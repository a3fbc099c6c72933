//! No protected task is reachable without its protection, and no login leaves its registry.

use skep_api::{PortRoute, RouteBackend, TaskState};
use skep_manager_core::View;
use skep_worker_core::WantedSet;

use crate::invariants::Checked;
use crate::operator::{Model, app};

/// A node's routes expose no more than the newest release, or the release of any task behind them.
pub(super) fn routes(model: &Model, view: &View, wanted: &WantedSet) -> Checked {
    let Some((web, current)) = model.current(view) else { return Ok(()) };
    let Some((item, backend)) = wanted.routes().get(&web.id).zip(wanted.backend(web.id)) else {
        return Ok(());
    };
    let exposure = app::exposure(&item.routes);
    let listed = PortRoute::from(RouteBackend::clone(backend)).tasks;
    // A node that restarts without managers also routes to its own tasks that were not listed.
    let own = wanted.tasks().filter(|task| task.desired == TaskState::Running);
    let own = own
        .map(|task| task.task)
        .filter(|id| view.task(*id).is_some_and(|it| it.service == web.id && it.is_active()));
    let tasks = listed.iter().map(|routed| routed.task).chain(own);
    for known in tasks.filter_map(|task| model.release_of(task)).chain([current]) {
        if let Some((page, protection)) = exposure.difference(&known.exposure).next() {
            let release = known.release.number;
            return Err(format!("{page} of release {release} is served without its {protection}"));
        }
    }
    Ok(())
}

/// A node pulls each image with its own registry's login, or with none.
pub(super) fn logins(model: &Model, wanted: &WantedSet) -> Checked {
    for task in wanted.tasks().filter(|task| task.registry_auth.is_some()) {
        if model.release_of(task.task).is_some_and(|it| it.release.login() != task.registry_auth) {
            return Err(format!("{} is pulled with another registry's login", task.grant.image));
        }
    }
    Ok(())
}
