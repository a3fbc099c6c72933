//! A reported success is true: that of an update, a rollback, a migration and a rotation.

use skep_api::{FileSource, Mode, Service, Task, TaskState, UpdateState};
use skep_manager_core::View;
use skep_worker_core::WantedSet;

use crate::group::Applied;
use crate::invariants::{Checked, name, others};
use crate::operator::Model;
use crate::operator::app::{is_password_file, serial_of};
use crate::worker::Progress;

/// When an update or a rollback completes, its release has run, and no replica of another is left.
pub(super) fn completion(model: &Model, applied: &Applied) -> Checked {
    let view = &applied.after;
    let Some((web, current)) = model.current(view) else { return Ok(()) };
    let state = |service: &Service| service.update_status.as_ref().map(|status| status.state);
    let is_reported =
        matches!(state(web), Some(UpdateState::Completed | UpdateState::RollbackCompleted))
            && applied.before.service(web.id).and_then(state) != state(web);
    if !is_reported || current.may_fail {
        return Ok(());
    }
    let (release, state) = (&current.release, state(web));
    let tasks = model.tasks.iter().filter(|(_, it)| it.release == release.number);
    if !tasks.filter(|(_, task)| task.slot.is_some()).any(|(id, _)| model.has_run(*id)) {
        return Err(format!("the state is {state:?}, but no task of {release:?} has run"));
    }
    // The nodes of a global service catch up as they return.
    let replicas = view.tasks_of(web.id).filter(|_| web.spec.mode != Mode::Global);
    for task in replicas.filter(|task| task.is_active() && model.running.contains(&task.id)) {
        let is_other =
            |it: &Task| model.tasks.get(&it.id).is_some_and(|it| it.release != release.number);
        // A decision that spans entries may stop a task beside its successor in the next one.
        let is_replaced = others(view, task)
            .any(|it| it.is_wanted() && it.status.state == TaskState::Running && !is_other(it));
        if is_other(task) && !is_replaced {
            let task = name(view, task);
            return Err(format!("the state is {state:?}, but {task} does not run {release:?}"));
        }
    }
    Ok(())
}

/// A release starts only after its migration, or a later one, has succeeded.
pub(super) fn migration(model: &Model, applied: &Applied) -> Checked {
    let starts = |task: &&Task| task.desired == TaskState::Running;
    for task in applied.tasks().filter_map(|(_, after)| after).filter(starts) {
        let known = model.release_of(task.id).filter(|known| !known.was_chosen);
        let Some(release) = known.map(|known| &known.release) else { continue };
        let mut runs = model.tasks.values().filter(|it| it.release >= release.number);
        if release.migration.is_some() && !runs.any(|it| it.progress == Some(Progress::Succeeded)) {
            let task = name(&applied.after, task);
            return Err(format!("{task} starts before the migration of {release:?} has succeeded"));
        }
    }
    Ok(())
}

/// After a rotation, routes and new tasks get the new content.
pub(super) fn rotation(model: &Model, view: &View, wanted: &WantedSet) -> Checked {
    let serial = |id| wanted.secret(id).and_then(serial_of);
    for task in wanted.tasks() {
        let min = model.tasks.get(&task.task).map_or(0, |known| known.serial_min);
        for file in &task.grant.files {
            if let FileSource::Secret(id) = file.source
                && let Some(old) = serial(id).filter(|serial| *serial < min)
            {
                return Err(format!("{} gets secret {old}, which {min} has replaced", task.name));
            }
        }
    }
    let files = view.secrets().filter(|secret| is_password_file(secret));
    let newest = files.filter_map(|secret| serial_of(&secret.spec.data)).max();
    let mut used = wanted.routes().values().flat_map(|item| item.password_files.values());
    match used.find(|id| serial(**id) != newest) {
        Some(id) => Err(format!("a route has password {:?} instead of {newest:?}", serial(*id))),
        None => Ok(()),
    }
}
