//! Tasks that must stay stopped while their data is replaced, moved or in doubt. Their specs do not change.
//!
//! As under a tenant's suspension, such a task is told to stop, and its successor stays NEW and shows
//! the reason. Its node gets neither a standby task nor a fallback.

use std::collections::BTreeSet;

use skep_api::{Id, STACK_LABEL, Service, Task, TaskCause, TaskError};

use super::mounts::Mounts;
use super::moves;
use super::volumes::slot_of;
use crate::state::{StackRestore, StoreSurvey, View, Volume};

/// Why `task` may not run now.
pub(crate) fn reason(view: &View, task: &Task) -> Option<TaskError> {
    // Most swarms have none, and then need not find the service.
    let service = view.all::<StackRestore>().next().and_then(|_| view.service(task.service));
    let restored = service.filter(|service| is_restoring(view, service));
    let restored = restored.map(|_| TaskError::new("its stack is being restored", None));
    let of_volume = || moves::reason(view, task).or_else(|| contest(view, task));
    restored.or_else(|| Some(TaskError::new(of_volume()?, TaskCause::Volume)))
}

/// Why a restored state cannot tell which copy of a volume `task` must use.
fn contest(view: &View, task: &Task) -> Option<String> {
    StoreSurvey::restored_at_ns(view)?;
    let (volume, rival) = Mounts::of(view, task)?.contested()?;
    let (name, host) = (&volume.name, moves::hostname(view, rival));
    Some(format!(
        "waiting for volume {name}, whose copy on {host} may be newer; see `skep problems`"
    ))
}

/// The services whose tasks may have a [`reason`].
pub(crate) fn services(view: &View) -> BTreeSet<Id<Service>> {
    let restored = view.all::<StackRestore>().flat_map(|(stack, _)| view.stack_services(stack));
    let volumes = StoreSurvey::restored_at_ns(view).into_iter().flat_map(|_| view.all::<Volume>());
    let slots = volumes.filter(|it| view.rival_of(it.1).is_some()).flat_map(|it| it.1.slots.keys());
    let contested = slots.filter_map(|key| Some(slot_of(view, key)?.0));
    restored.chain(moves::services(view)).chain(contested).map(|service| service.id).collect()
}

/// Whether the stack of `service` has an unfinished restore.
pub(crate) fn is_restoring(view: &View, service: &Service) -> bool {
    service.spec.labels.get(STACK_LABEL).is_some_and(|it| view.get::<StackRestore>(it).is_some())
}

/// Whether `task` may still change its data, even on a node that is down.
pub(crate) fn may_write(task: &Task) -> bool {
    task.node.is_some() && !task.status.state.is_terminal()
}
