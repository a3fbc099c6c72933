//! When a volume gets its last backup. It needs one if it was [in use](volumes_in_use) at any time
//! since the previous one, which the leader remembers in the manifest.
//!
//! | the volume | its last backup |
//! |---|---|
//! | has moved or opted out, or it, its node or its tenant is gone | is given up |
//! | is mounted by a service that is not scaled to 0 | waits |
//! | is mounted by a task that is ending | waits |
//! | otherwise | is due |
//!
//! A service that only sleeps or waits for its schedule keeps its volumes in use.

use skep_api::{Id, Mode, Node, Service, Task, TaskState};

use super::volumes::{Choice, ChosenVolume, chosen_volumes};
use crate::query::mounts::source_of;
use crate::state::View;
use crate::write::volumes::moves::group::User;

/// A row of the module's table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VolumeUse {
    Gone,
    InUse,
    Stopping,
    Stopped,
}

/// The names of the volumes that `node` backs up for services that are not scaled to 0.
pub fn volumes_in_use(view: &View, node: &Node) -> Vec<String> {
    let chosen = chosen_volumes(view, node).into_iter();
    chosen.filter(|it| !it.is_missing && is_in_use(view, it)).map(|volume| volume.name).collect()
}

/// Applies the module's table.
pub fn volume_use(view: &View, node: Id<Node>, name: &str) -> VolumeUse {
    let Some(node) = view.node(node).filter(|_| view.holds_volume(name, node)) else {
        return VolumeUse::Gone;
    };
    // The record answers for most volumes, without reading every service.
    let names = [name.to_owned()].into();
    let slots = view.volume(name, node.id).map(|it| it.slots.clone()).unwrap_or_default();
    if slots
        .keys()
        .filter_map(|key| User::of(view, key, &names))
        .any(|it| !is_stopped(it.service) && source_of(view, &it.service.spec, name).is_some())
    {
        return VolumeUse::InUse;
    }
    match Choice::new(view, node).of(name.to_owned()) {
        Some(Ok(volume)) if is_in_use(view, &volume) => return VolumeUse::InUse,
        Some(Ok(_)) => {}
        Some(Err(_)) | None => return VolumeUse::Gone,
    }
    let is_ending = |task: &&Task| {
        !task.status.state.is_terminal()
            && (task.desired > TaskState::Running
                || view.service(task.service).is_none_or(is_stopped))
    };
    let mut specs = view.tasks_on(node.id).filter(is_ending).filter_map(|task| view.spec_of(task));
    match specs.any(|spec| source_of(view, spec, name).is_some()) {
        true => VolumeUse::Stopping,
        false => VolumeUse::Stopped,
    }
}

fn is_in_use(view: &View, volume: &ChosenVolume) -> bool {
    volume.users.iter().filter_map(|id| view.service(*id)).any(|it| !is_stopped(it))
}

fn is_stopped(service: &Service) -> bool {
    matches!(service.spec.mode, Mode::Replicated { replicas: 0 }) && service.replicas() == Some(0)
}
