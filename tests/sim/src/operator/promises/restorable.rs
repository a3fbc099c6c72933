//! The last revisions are offered, and every rollback to one works. [`super::serving`] and
//! [`super::whole`] check that the service then runs.

use std::collections::BTreeSet;

use skep_api::ServiceSpec;
use skep_manager_core::View;

use crate::group::Applied;
use crate::invariants::Checked;
use crate::operator::app::{self, File, NAMES};
use crate::operator::model::{Intent, Loss};
use crate::operator::{Model, stack};

/// The history has the operator's last revisions, with their images, and refuses none of them.
pub(super) fn offers(model: &Model, view: &View) -> Checked {
    if let Some((Intent::Restore(file), error)) = &model.refused {
        let secret = model.releases[file.release].release.secret;
        // The operator may have removed the only value that no rotation has replaced.
        let is_usable = |name| {
            app::newest_serial(view, name).is_some()
                && !error
                    .message
                    .ends_with(&format!("{name} has only values that a rotation has replaced"))
        };
        if secret.is_none_or(is_usable) {
            return Err(format!("a rollback to {file:?} is refused: {}", error.message));
        }
    }
    let history = stack::history(view);
    let listed = BTreeSet::from_iter(history.entries().map(|it| &it.id));
    let last = model.shipped.ids.iter().rev().take(view.swarm_settings().revisions_kept());
    if let Some((id, _)) = last.filter(|(_, is_own)| *is_own).find(|(id, _)| !listed.contains(id)) {
        return Err(format!("revision {id} is missing from {listed:?}"));
    }
    let mut files = listed.iter().filter_map(|id| model.shipped.files.get(*id));
    match files.find(|file| model.releases[file.release].loss == Some(Loss::Pruned)) {
        Some(file) => Err(format!("the image of the revision with {file:?} was pruned")),
        None => Ok(()),
    }
}

/// After a rollback, the stack has the service as it was, and not under its other name too.
pub(super) fn rollback(model: &Model, applied: &Applied) -> Checked {
    let Some(Intent::Restore(file)) = &model.written else { return scaling(model, applied) };
    let (before, view) = (&applied.before, &applied.after);
    // The service may have rolled back by itself while a write of only its migration was in flight.
    if app::web(before).is_some_and(|it| it.meta.version > applied.seen) {
        return Ok(());
    }
    // A service keeps its replica count. One that returns has the last that it had.
    let mode = before.service_named(&file.name).or(app::web(view)).map(|it| it.spec.mode);
    let file = &File { mode: mode.unwrap_or(file.mode), ..file.clone() };
    // A protection that was added during an update stays.
    let restored = File::of(view).map(|it| File { routes: file.routes.clone(), ..it });
    let count = NAMES.into_iter().filter_map(|name| view.service_named(name)).count();
    match restored.as_ref() == Some(file) && count == 1 {
        true => Ok(()),
        false => Err(format!("a rollback to {file:?} gives {restored:?}, and {count} services")),
    }
}

/// Scaling leaves the history as it is.
fn scaling(model: &Model, applied: &Applied) -> Checked {
    let views = [&applied.before, &applied.after];
    let [Some(old), Some(new)] = views.map(app::web) else { return Ok(()) };
    // A restore may change the mode together with another service.
    let others = views.map(|view| {
        Vec::from_iter(
            view.services().filter(|it| it.id != new.id).map(|it| (it.id, it.spec_version)),
        )
    });
    let is_scaling = model.written.is_some()
        && others[0] == others[1]
        && old.spec.mode != new.spec.mode
        && *new.spec == ServiceSpec { mode: new.spec.mode, ..ServiceSpec::clone(&old.spec) };
    let newest = |view: &View| stack::history(view).entries().next().map(|it| it.id.clone());
    match is_scaling && newest(views[0]) != newest(views[1]) {
        true => Err(format!("scaling has made the revision {:?}", newest(views[1]))),
        false => Ok(()),
    }
}
