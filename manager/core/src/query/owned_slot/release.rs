//! Which writes of a spec leave a finished release as it is, although they raise its version.
//!
//! A node that failed in an update would roll back all the others. So these writes must not bring
//! that release to a node in an update of their own.
//!
//! | the write | a node that has rolled the release back |
//! |---|---|
//! | replaces no task: it changes nothing, or labels, the scale or the placement | keeps its version |
//! | replaces secrets, or rotates a config | keeps it, with the new content: see [`crate::write::secret_rotation`] |
//! | ... and the node's version differs only in that content | tries the new content |
//! | rolls back to it from a later release that the node never ran | keeps its version |
//! | replaces the tasks in any other way, as `--force` does | tries the new version |
//! | repeats a release that was rolled back everywhere, or resumes an unfinished one | tries it again |
//!
//! A node that has missed the release gets it outside any update, as long as that stays completed.

use skep_api::{Compat, Mode, Service, ServiceSpec, SpecVersion, Task, UpdateState, UpdateStatus};

use crate::query::outdated::Outdated;
use crate::query::rollout::previous_spec;
use crate::query::updates::{is_rolling_back, replaces_tasks};
use crate::state::View;

/// Whether the version `planned` is still the finished release of the task `failed`, whose node has
/// returned to the spec `kept`.
pub(crate) fn has_failed(
    view: &View,
    service: &Service,
    planned: SpecVersion,
    failed: &Task,
    kept: &ServiceSpec,
) -> bool {
    let Some((planned, bad)) = view.spec(service.id, planned).zip(view.spec_of(failed)) else {
        return false;
    };
    let was_content_at_fault = is_same(kept, bad);
    let is_like = |old: &ServiceSpec, new: &ServiceSpec| match was_content_at_fault {
        true => !replaces_tasks(old, new),
        false => is_same(&with_configs(old, new, kept), new),
    };
    let mut since = service.history.iter().filter(|it| it.version > failed.spec_version);
    // A rollback's record names the version that it leaves.
    let previous = previous_spec(view, service).filter(|_| !is_rolling_back(service));
    is_like(bad, planned)
        && previous.is_none_or(|previous| is_like(previous, planned))
        && !since.any(|it| is_like(&it.spec, kept) && !is_like(&it.spec, planned))
}

/// Whether the tasks of two specs differ at most in which secrets their files have.
pub(crate) fn is_same(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    let mut old = old.clone();
    for own in &mut old.task.component.secrets {
        if let Some(other) = new.task.component.secrets.iter().find(|it| it.target == own.target) {
            own.clone_from(other);
        }
    }
    !replaces_tasks(&old, new)
}

/// `old` with those configs of `new` that `kept` has too. Only a rotation reaches that version,
/// whereas a deploy's changed config is a new release.
fn with_configs(old: &ServiceSpec, new: &ServiceSpec, kept: &ServiceSpec) -> ServiceSpec {
    let mut old = old.clone();
    let is_kept = |id| kept.task.component.configs.iter().any(|it| it.id == id);
    for own in &mut old.task.component.configs {
        let mut others = new.task.component.configs.iter();
        if let Some(other) = others.find(|it| it.target == own.target && is_kept(it.id)) {
            own.clone_from(other);
        }
    }
    old
}

/// The status that outlasts a write of `spec`, because some node has yet to get the version that
/// the service has finished with. Without it, that node's return would begin an update. In a stack, a
/// pin to a revision can take a node back at any later time.
pub(crate) fn lasting_status(
    view: &View,
    service: &Service,
    spec: &ServiceSpec,
) -> Option<UpdateStatus> {
    let status = service.update_status.as_ref().filter(|status| status.state.is_over())?;
    let outdated = Outdated::new(view, service);
    let lags = |task: &Task| {
        (task.is_wanted() || crate::query::targets::is_kept(view, task))
            && outdated.is_outdated(task)
    };
    let lasts = view.compat() == Compat::Skep
        && spec.mode == Mode::Global
        && spec.task.placement == service.spec.task.placement
        && !replaces_tasks(&service.spec, spec)
        && (!service.meta.stack.is_empty() || view.tasks_of(service.id).any(lags));
    let message = "update completed".to_owned();
    lasts.then(|| status.with(UpdateState::Completed, message))
}
