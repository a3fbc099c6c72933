//! The *target* of a slot: the version that its next task gets, and the reason if that is not the
//! service's own. Updates, stages, restarts, rotations and counts all use it.
//!
//! | first match: the slot | its target | reason |
//! |---|---|---|
//! | has a [`pin`] at another release | the pinned version | `Pinned` |
//! | is owned by a node that has rolled the release back | its last established version | `RolledBack` |
//! | waits for a [`migration`] on its node | the version that it has, if any | `Migration` |
//! | is on a node that an unfinished update [excludes](crate::write::decide::withdrawal) | the version that it has | `Excluded` |
//! | is on a node that [is not ready](guard) to switch | the version that it has | `Downloading`, `Window`, `Locked` |
//! | was not reached by a [roll-out](crate::query::rollout) that has stages or is paused | the previous version | `Stage`, `Paused` |
//! | otherwise | the service's version | |
//!
//! The first five are the node's *own* reasons: an update passes such a slot by. [`state`] compares
//! targets with the nodes' reports.

pub(crate) mod guard;
pub(crate) mod migration;
pub(crate) mod pin;
pub(crate) mod resuming;
pub(crate) mod state;
#[cfg(test)]
mod tests;

use skep_api::{Id, Node, Service, Slot, SpecVersion, Task, Verdict};

use crate::query::nodes::suits_version;
use crate::query::owned_slot::{self, release};
use crate::query::updates::placed_version;
use crate::query::{depends_on, rollout};
use crate::state::{Change, Object, Pin, View};

/// What a slot should run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Target {
    /// The version of its next task.
    pub version: SpecVersion,
    /// Why it does not get the service's current version now.
    pub hold: Option<HoldReason>,
}

/// Why a slot is held back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HoldReason {
    /// An operator has pinned its node.
    Pinned,
    /// Its node has rolled the release back.
    RolledBack,
    /// Its node has yet to complete this migration.
    Migration(Id<Service>),
    /// The new placement excludes its node, and the update has yet to stop its task.
    Excluded,
    /// Its node has yet to report that it has the image.
    Downloading,
    /// Its node is outside the update window.
    Window,
    /// Its task holds the update lock.
    Locked,
    /// The stages have not reached it.
    Stage,
    /// The update has paused.
    Paused,
}

impl HoldReason {
    /// Whether the node ends it by itself, at a safe moment.
    pub const fn is_wait(self) -> bool {
        matches!(self, Self::Downloading | Self::Window | Self::Locked)
    }

    /// Its name in the API and in tables.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Pinned => "pinned",
            Self::RolledBack => "rolled-back",
            Self::Migration(_) => "migration",
            Self::Excluded => "excluded",
            Self::Downloading => "downloading",
            Self::Window => "window",
            Self::Locked => "locked",
            Self::Stage => "stage",
            Self::Paused => "paused",
        }
    }
}

impl Target {
    const fn held(version: SpecVersion, reason: HoldReason) -> Self {
        Self { version, hold: Some(reason) }
    }
}

/// The target of a slot.
pub fn target(view: &View, service: &Service, slot: Slot) -> Target {
    after(view, service, slot, view.newest_in(service.id, slot))
}

/// The target for the task that follows `last`.
pub(crate) fn after(view: &View, service: &Service, slot: Slot, last: Option<&Task>) -> Target {
    let held = rollout::held_version(view, service, slot, last);
    let planned = match held.map(|it| placed_version(view, service, slot, it)) {
        None => Target { version: service.spec_version, hold: None },
        Some(version) if rollout::is_paused(service) => Target::held(version, HoldReason::Paused),
        Some(version) => Target::held(version, HoldReason::Stage),
    };
    own(view, service, slot, planned.version).unwrap_or(planned)
}

/// The target of a slot whose node has its own reason not to get the version `planned`.
pub(crate) fn own(
    view: &View,
    service: &Service,
    slot: Slot,
    planned: SpecVersion,
) -> Option<Target> {
    let unpinned = if let Some(kept) = returned_to(view, service, slot, planned) {
        Some(Target::held(kept.spec_version, HoldReason::RolledBack))
    } else if let Some(job) = migration::awaited(view, service, slot) {
        let version = migration::kept(view, service, slot).map_or(planned, |it| it.spec_version);
        Some(Target::held(version, HoldReason::Migration(job.id)))
    } else {
        crate::query::updates::kept(view, service, slot).map(|kept| {
            let kept = returned_to(view, service, slot, kept.spec_version).unwrap_or(kept);
            Target::held(kept.spec_version, HoldReason::Excluded)
        })
    };
    let pin = Pin::of(view, service.id, slot).filter(|pin| {
        !pin.allows(view, planned) || unpinned.is_some_and(|it| !pin.allows(view, it.version))
    });
    let pinned = pin.map(|pin| Target::held(pin.version(), HoldReason::Pinned));
    pinned.or(unpinned).or_else(|| guard::target(view, service, slot, planned))
}

/// The node's own reason why the service's current version must not replace the tasks of `slot`.
pub(crate) fn hold(view: &View, service: &Service, slot: Slot) -> Option<HoldReason> {
    own(view, service, slot, service.spec_version)?.hold
}

/// Whether `task` has the release that its node is pinned at or has returned to, which no update or
/// rollback replaces.
pub(crate) fn is_own_release(view: &View, service: &Service, task: &Task) -> bool {
    own(view, service, task.slot, service.spec_version).is_some_and(|own| match own.hold {
        Some(HoldReason::Pinned) => Pin::of(view, service.id, task.slot)
            .is_some_and(|pin| pin.allows(view, task.spec_version)),
        Some(HoldReason::RolledBack) => own.version == task.spec_version,
        _ => false,
    })
}

/// Whether a migration is the reason for which `slot` is held back.
pub(crate) fn awaits_migration(view: &View, service: &Service, slot: Slot) -> bool {
    migration::may_wait(view, service)
        && matches!(hold(view, service, slot), Some(HoldReason::Migration(_)))
}

/// The task whose version `slot` keeps while it waits for a migration.
pub(crate) fn unmigrated<'a>(view: &'a View, service: &Service, slot: Slot) -> Option<&'a Task> {
    awaits_migration(view, service, slot).then(|| migration::kept(view, service, slot))?
}

/// Gives the task that `change` creates after `last` its target, if that is an earlier version.
pub(crate) fn apply(
    view: &View,
    service: &Service,
    last: Option<&Task>,
    mut change: Change,
) -> Change {
    if let Change::Create(Object::Task(task)) = &mut change {
        let version = after(view, service, task.slot, last).version;
        if version != service.spec_version {
            task.spec_version = version;
        }
    }
    change
}

/// Whether a node that the current spec of a global service excludes still has a target.
pub(crate) fn keeps_node(view: &View, service: &Service, node: &Node) -> bool {
    let slot = Slot::Node(node.id);
    let suits = |pin: &Pin| suits_version(view, service.id, pin.version(), node);
    Pin::of(view, service.id, slot).is_some_and(suits)
        || crate::query::updates::kept(view, service, slot).is_some()
        || rollout::keeps_node(view, service, node)
}

/// Whether the node of `task` may run its version again, even if the task has ended.
pub(crate) fn is_kept(view: &View, task: &Task) -> bool {
    owned_slot::has_grant(view, task) || Pin::of_task(view, task).is_some()
}

/// Whether nodes may keep an earlier release of `service` after its update is over.
pub(crate) fn may_lag(view: &View, service: &Service) -> bool {
    owned_slot::stays(view, service) || pin::all(view).any(|pin| pin.service == service.id)
}

/// The task to whose version the node of `slot` has returned from the version `planned`.
fn returned_to<'a>(
    view: &'a View,
    service: &Service,
    slot: Slot,
    planned: SpecVersion,
) -> Option<&'a Task> {
    let failed = owned_slot::stays(view, service)
        .then(|| owned_slot::last_rolled_back(view, service.id, slot))??;
    let last = owned_slot::last_established(view, service.id, slot)?;
    let kept = view.spec_of(last).filter(|it| rollout::is_whole(view, it))?;
    // During a rotation, `planned` may be the same release with the content before.
    let has_failed = |version| {
        // The node may have rolled back several releases since.
        let mut all = view.tasks_in(service.id, slot).filter(|task| {
            task.status.verdict == Some(Verdict::RolledBack)
                && task.spec_version > last.spec_version
        });
        let is_of = |task| release::has_failed(view, service, version, task, kept);
        is_of(failed) || all.any(is_of)
    };
    let applies = failed.spec_version == planned
        || depends_on::holds_update(view, service)
        || has_failed(service.spec_version)
        || has_failed(planned);
    applies.then_some(last)
}
