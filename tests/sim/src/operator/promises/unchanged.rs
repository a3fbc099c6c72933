//! An unchanged deploy changes nothing. It only resumes a paused update, and repeats a failed migration.

use super::stopped;
use crate::group::Applied;
use crate::invariants::{Checked, name, others};
use crate::operator::app::{self, File};
use crate::operator::model::Intent;
use crate::operator::shipped::is_finished;
use crate::operator::{Model, stack};

/// The specs and the history stay as they are.
pub(super) fn write(model: &Model, applied: &Applied) -> Checked {
    let Applied { before, after, .. } = applied;
    let Some(Intent::Unchanged(file)) = &model.written else { return Ok(()) };
    // The service may have rolled back while the write was in flight.
    if File::of(before).as_ref() != Some(file) {
        return Ok(());
    }
    if stack::specs(before) != stack::specs(after) {
        return Err(format!("deploying {file:?} again has changed a spec"));
    }
    let [old, new] = [before, after]
        .map(|it| Vec::from_iter(stack::history(it).entries().map(|it| it.id.clone())));
    match new == old {
        true => Ok(()),
        false => {
            Err(format!("deploying {file:?} again has turned the history {old:?} into {new:?}"))
        }
    }
}

/// No update begins, since its failure would roll back every node, and no current task stops.
pub(super) fn afterwards(model: &Model, applied: &Applied) -> Checked {
    let view = &applied.after;
    let is_quiet = model.shipped.unchanged_at.is_some_and(|at| at <= applied.seen);
    let Some(web) = app::web(view).filter(|_| is_quiet) else { return Ok(()) };
    // With `continue`, an update completes although replicas have failed, and a deploy retries them.
    let retries = web.replicas().is_some() && model.current(view).is_some_and(|it| it.1.may_fail);
    if !is_finished(web) && !retries {
        return Err(format!("an unchanged deploy has led to {:?}", web.update_status));
    }
    for (task, _) in stopped(model, applied) {
        let is_current = applied.before.spec_of(task).is_some_and(|it| it.task == web.spec.task);
        let is_surplus = others(&applied.before, task).any(|other| other.is_wanted())
            || view.task(task.id).is_none_or(|it| it.desired == skep_api::TaskState::Remove);
        let is_rotated = model.predates_rotation(task.id);
        if is_current && !is_surplus && !is_rotated {
            return Err(format!("{} is stopped after an unchanged deploy", name(view, task)));
        }
    }
    Ok(())
}
