//! Nothing that a live version needs is deleted: its image, login, secret and password file.

use skep_api::{ErrorKind, FileSource, Task};
use skep_manager_core::View;
use skep_worker_core::WantedSet;

use crate::invariants::Checked;
use crate::operator::model::{Intent, Model, serial_in};

/// An abort is refused only if there is no update to abort.
pub(super) fn abort(model: &Model) -> Checked {
    match &model.refused {
        Some((Intent::Abort, error)) if error.kind != ErrorKind::FailedPrecondition => {
            Err(format!("an abort is refused: {}", error.message))
        }
        _ => Ok(()),
    }
}

/// The service's spec, to which Skep may just have returned, and its tasks can be started.
pub(super) fn in_store(model: &Model, view: &View) -> Checked {
    let Some((web, current)) = model.current(view) else { return Ok(()) };
    if current.release.secret.is_some() && serial_in(view, &web.spec).is_none() {
        return Err(format!("the secret of {:?} was removed", current.release));
    }
    let active = view.tasks_of(web.id).filter(|task| task.is_active());
    let mut used = active.filter_map(|task| model.release_of(task.id)).chain([current]);
    match used.find(|known| known.loss.is_some()) {
        Some(known) => Err(format!("the image of {:?} was deleted", known.release)),
        None => Ok(()),
    }
}

/// A node has everything that its tasks and routes need.
pub(super) fn on_node(model: &Model, view: &View, wanted: &WantedSet) -> Checked {
    for task in wanted.tasks().filter(|task| view.task(task.task).is_some_and(Task::is_active)) {
        let known = model.release_of(task.task);
        let Some(release) = known.map(|known| &known.release) else { continue };
        let has_secret = task.grant.files.iter().any(
            |file| matches!(file.source, FileSource::Secret(id) if wanted.secret(id).is_some()),
        );
        if release.secret.is_some() && !has_secret {
            return Err(format!("{} lacks the secret of {release:?}", task.name));
        }
        if release.has_login && task.registry_auth.is_none() {
            return Err(format!("{} lacks the login of {release:?}", task.name));
        }
    }
    for item in wanted.routes().values() {
        for auth in item.routes.iter().filter_map(|route| route.basic_auth.as_ref()) {
            if item.password_files.get(&auth.secret).and_then(|id| wanted.secret(*id)).is_none() {
                return Err(format!("a route lacks its password file {}", auth.secret));
            }
        }
    }
    Ok(())
}
