//! A replaced secret never returns, and a rotation reaches every device. [`super::truthful`] checks
//! what each new task gets.

use skep_api::{Availability, ServiceSpec, TaskState};
use skep_manager_core::View;

use crate::invariants::{Checked, name, others};
use crate::operator::Model;
use crate::operator::app::{self, Release};
use crate::operator::model::serial_in;
use crate::operator::shipped::is_finished;

/// Whatever has written the service's spec, that names the content which the operator last gave.
pub(super) fn spec(model: &Model, view: &View) -> Checked {
    match app::web(view).and_then(|web| replaced(model, view, &web.spec)) {
        Some((old, new)) => Err(format!("the service has secret {old}, which {new} has replaced")),
        None => Ok(()),
    }
}

/// Without faults and updates, so does every task, whichever release its node keeps.
pub(super) fn everywhere(model: &Model, view: &View) -> Checked {
    let Some(web) = app::web(view).filter(|web| is_finished(web)) else { return Ok(()) };
    for task in view.tasks_of(web.id).filter(|it| it.is_wanted() && model.running.contains(&it.id))
    {
        let node = task.node.and_then(|node| view.node(node));
        // A paused node gets no new task, and a full one none that must start first.
        let is_blocked =
            others(view, task).any(|it| it.is_wanted() && it.status.state == TaskState::Pending);
        if !is_blocked
            && node.is_some_and(|node| node.spec.availability == Availability::Active)
            && let Some((old, new)) = view.spec_of(task).and_then(|it| replaced(model, view, it))
        {
            return Err(format!(
                "{} keeps secret {old}, which {new} has replaced",
                name(view, task)
            ));
        }
    }
    Ok(())
}

/// The content of the secret of `spec`, and the later one.
fn replaced(model: &Model, view: &View, spec: &ServiceSpec) -> Option<(u64, u64)> {
    let name = model.releases.get(Release::number_of(spec)?)?.release.secret?;
    Some((serial_in(view, spec)?, *model.shipped.serials.get(name)?)).filter(|(old, new)| old < new)
}
