//! What the operator has seen of the stack: its revisions, pins and secrets, and how its last
//! change began.

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{Bytes, Id, Node, Service, Slot, UpdateState};
use skep_manager_core::{View, device_states};

use super::app::{self, File, Placement, Release, SECRETS};
use super::model::{Intent, serial_in};
use super::stack;
use crate::group::Applied;

/// The facts that outlast a release.
#[derive(Default)]
pub(super) struct Shipped {
    /// What the service was when `stack history` first showed each ID.
    pub(super) files: BTreeMap<String, File>,
    /// The ID after each change of the stack, and whether the operator made that.
    pub(super) ids: Vec<(String, bool)>,
    pub(super) pins: BTreeMap<Id<Node>, Pin>,
    /// The content that the operator last gave each secret.
    pub(super) serials: BTreeMap<&'static str, u64>,
    /// The content with which an update has completed, and the store's version then.
    pub(super) completed: BTreeMap<&'static str, (u64, u64)>,
    /// The placements that the service has had since it last finished an update.
    pub(super) earlier_placements: Vec<Placement>,
    /// The store's version at an unchanged deploy after a finished update, until the next change.
    pub(super) unchanged_at: Option<u64>,
    /// The nodes that have come back with other resources.
    pub(super) refitted: BTreeSet<Id<Node>>,
}

/// The target that `node targets` showed when a node was pinned.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pin {
    pub(super) release: usize,
    pub(super) memory: Bytes,
    /// The store's version.
    pub(super) since: u64,
}

impl Shipped {
    /// Follows an entry. `secret` is that of the service's release.
    pub(super) fn applied(
        &mut self,
        applied: &Applied,
        intent: Option<&Intent>,
        secret: Option<&'static str>,
    ) {
        let (before, view) = (&applied.before, &applied.after);
        self.follow_secrets(view, intent);
        let resources = |it: &Node| (it.description.memory, it.description.tasks_max);
        let refitted = view
            .nodes()
            .filter(|it| before.node(it.id).is_some_and(|old| resources(old) != resources(it)));
        self.refitted.extend(refitted.map(|node| node.id));
        let Some(web) = app::web(view) else { return };
        let old = before.service(web.id);
        self.pins.retain(|node, _| old.and(view.node(*node)).is_some());
        if stack::specs(before) != stack::specs(view) {
            self.follow_revision(view, intent.is_some());
            self.unchanged_at = None;
            if old.is_none_or(has_completed) {
                self.earlier_placements.clear();
            }
            self.earlier_placements.extend(old.map(|old| Placement::of(&old.spec)));
        }
        if has_completed(web) && !old.is_some_and(has_completed) {
            self.completed
                .extend(secret.zip(serial_in(view, &web.spec).map(|it| (it, view.version()))));
        }
        match intent {
            Some(Intent::Pin(node)) => self.pins.extend(pin_of(view, web, *node)),
            Some(Intent::PinTo(node, file)) => {
                let (release, memory) = (file.release, file.placement.memory);
                self.pins.insert(*node, Pin { release, memory, since: view.version() });
            }
            Some(Intent::Unpin(node)) => drop(self.pins.remove(node)),
            // A requested rollback has its own status, even if it returns to the same spec.
            Some(Intent::Rollback) => self.unchanged_at = None,
            Some(Intent::Unchanged(file))
                if old.is_some_and(has_completed) && File::of(before).as_ref() == Some(file) =>
            {
                self.unchanged_at = Some(view.version());
            }
            _ => {}
        }
    }

    /// The pin of a slot, if the decision that read the version `seen` knew it.
    pub(super) fn pin(&self, slot: Slot, seen: u64) -> Option<Pin> {
        self.pins.get(&slot.node()?).copied().filter(|pin| pin.since <= seen)
    }

    fn follow_revision(&mut self, view: &View, is_own: bool) {
        let history = stack::history(view);
        let Some((newest, file)) = history.entries().next().zip(File::of(view)) else { return };
        self.files.entry(newest.id.clone()).or_insert(file);
        if self.ids.last().is_none_or(|(last, _)| *last != newest.id) {
            self.ids.push((newest.id.clone(), is_own));
        }
    }

    fn follow_secrets(&mut self, view: &View, intent: Option<&Intent>) {
        match intent {
            Some(Intent::Rotate(name, serial)) => drop(self.serials.insert(name, *serial)),
            // Removing the newest version makes the one before it current.
            Some(Intent::RemoveSecret) => {
                for name in SECRETS {
                    let newest = app::newest_serial(view, name).unwrap_or(0);
                    self.serials.entry(name).and_modify(|it| *it = newest.min(*it));
                    self.completed.entry(name).and_modify(|it| it.0 = newest.min(it.0));
                }
            }
            _ => {}
        }
    }
}

fn pin_of(view: &View, web: &Service, node: Id<Node>) -> Option<(Id<Node>, Pin)> {
    let devices = device_states(view, web);
    let device = devices.iter().find(|it| it.node.id == node && it.is_pinned)?;
    let spec = view.spec(web.id, device.target.version)?;
    let (release, memory) = (Release::number_of(spec)?, spec.task.reservations.memory);
    Some((node, Pin { release, memory, since: view.version() }))
}

pub(super) fn has_completed(service: &Service) -> bool {
    service.update_status.as_ref().is_some_and(|status| {
        matches!(status.state, UpdateState::Completed | UpdateState::RollbackCompleted)
    })
}

/// Whether no update is in progress or paused.
pub(super) fn is_finished(service: &Service) -> bool {
    service.update_status.is_none() || has_completed(service)
}
