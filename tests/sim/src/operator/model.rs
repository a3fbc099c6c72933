//! A model of the operator's requests, and of the tasks that nodes received and ran.
//!
//! The model does not predict which versions are live. It expects every release to stay whole, and
//! the promises check that whenever Skep uses a release again without being told which one.

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{
    Error, Id, Node, RouteSpec, Service, ServiceSpec, Slot, Task, TaskState, UpdateFailureAction,
};
use skep_manager_core::View;
use skep_worker_core::WantedSet;

use super::app::{self, Exposure, File, MIGRATION, Placement, Policy, Release};
use super::shipped::{Shipped, has_completed};
use super::stack::Preview;
use crate::group::Applied;
use crate::network::Message;
use crate::sandbox::Image;
use crate::worker::Progress;

/// A write's effect on the operator's expectations.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Intent {
    Abort,
    /// The operator chooses an earlier version as it was, and loads its image again.
    Rollback,
    /// A secret gets the content with this serial number.
    Rotate(&'static str, u64),
    /// A forced promotion.
    AcceptFailures,
    RemoveSecret,
    /// A deploy of the file that the stack already has.
    Unchanged(File),
    DryRun,
    /// The deploy after a dry run.
    Previewed(Preview),
    /// A rollback to the revision that had this file.
    Restore(File),
    Pin(Id<Node>),
    /// A pin to the revision that had this file.
    PinTo(Id<Node>, File),
    Unpin(Id<Node>),
    Other,
}

/// How a loaded image was deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Loss {
    /// By its name.
    Removed,
    Pruned,
}

/// The operator's knowledge.
pub(crate) struct Model {
    pub(crate) policy: Policy,
    /// By number.
    pub(super) releases: Vec<KnownRelease>,
    /// Every task that there has been.
    pub(super) tasks: BTreeMap<Id<Task>, KnownTask>,
    /// The tasks whose sandboxes run.
    pub(super) running: BTreeSet<Id<Task>>,
    /// The same, with each stand-in under the ID of the task that it copies.
    pub(super) originals: BTreeSet<Id<Task>>,
    /// The nodes that are connected, and whose reports are all stored.
    pub(super) reported: BTreeSet<Id<Node>>,
    /// Each node's assignments once it has received all that was sent to it.
    pub(super) assignments: BTreeMap<Id<Node>, WantedSet>,
    /// Whether the operator has seen the service run since it was created.
    pub(super) has_served: bool,
    /// The error of the last command.
    pub(super) refused: Option<(Intent, Error)>,
    /// The intent of the last entry, if the operator wrote it.
    pub(super) written: Option<Intent>,
    /// The dry run whose deploy is next.
    pub(super) preview: Option<Preview>,
    pub(super) shipped: Shipped,
    pub(crate) restores: super::restores::Restores,
}

/// A release, and what the operator expects of it.
pub(super) struct KnownRelease {
    pub(super) release: Release,
    /// How its tasks may be reached.
    pub(super) exposure: Exposure,
    /// The oldest content of its secret that a new task may get.
    pub(super) serial_min: u64,
    /// The store's version at the rotation that raised `serial_min`.
    rotated_at: u64,
    pub(super) loss: Option<Loss>,
    /// Whether the policy or a forced promotion accepts its failures.
    pub(super) may_fail: bool,
    /// Whether the operator has rolled back to it, which runs no migration.
    pub(super) was_chosen: bool,
}

/// A task of the service or of its migration.
pub(super) struct KnownTask {
    pub(super) release: usize,
    /// `None` for a migration.
    pub(super) slot: Option<Slot>,
    pub(super) placement: Placement,
    pub(super) awaits_migration: bool,
    /// The version of the store that its creator read.
    created: u64,
    /// The oldest content of its secret that it may get.
    pub(super) serial_min: u64,
    pub(super) progress: Option<Progress>,
    /// Whether an update to another spec has completed without it.
    was_left_behind: bool,
}

impl Model {
    pub(super) fn new(policy: Policy) -> Self {
        Self {
            policy,
            releases: Vec::new(),
            tasks: BTreeMap::new(),
            running: BTreeSet::new(),
            originals: BTreeSet::new(),
            reported: BTreeSet::new(),
            assignments: BTreeMap::new(),
            has_served: false,
            refused: None,
            written: None,
            preview: None,
            shipped: Shipped::default(),
            restores: Default::default(),
        }
    }

    /// Whether the operator is still setting the application up.
    pub(crate) fn is_setting_up(&self) -> bool {
        !self.has_served
    }

    pub(super) fn add(&mut self, release: Release) {
        self.releases.push(KnownRelease {
            release,
            exposure: Exposure::new(),
            serial_min: 0,
            rotated_at: 0,
            loss: None,
            may_fail: self.policy.update.failure_action == UpdateFailureAction::Continue,
            was_chosen: false,
        });
    }

    /// The service, and the release that its spec shows.
    pub(super) fn current<'a>(&self, view: &'a View) -> Option<(&'a Service, &KnownRelease)> {
        let web = app::web(view)?;
        Some((web, self.releases.get(Release::number_of(&web.spec)?)?))
    }

    /// The release of a task, unless it is a migration.
    pub(super) fn release_of(&self, task: Id<Task>) -> Option<&KnownRelease> {
        self.releases.get(self.tasks.get(&task).filter(|task| task.slot.is_some())?.release)
    }

    /// Whether a task runs, as managers know, and nothing will make it fail on `node`.
    pub(super) fn is_healthy(&self, task: &Task, node: &Node) -> bool {
        let works = |it: &Release| it.image == Image::Good && !it.fails_on(&node.description);
        task.status.state == TaskState::Running
            && self.running.contains(&task.id)
            && self.release_of(task.id).is_some_and(|known| works(&known.release))
    }

    /// Whether the sandbox of a task has ever run.
    pub(super) fn has_run(&self, task: Id<Task>) -> bool {
        self.tasks.get(&task).is_some_and(|task| task.progress >= Some(Progress::Started))
    }

    /// Whether the secret of a task was rotated after the task was created.
    pub(super) fn predates_rotation(&self, task: Id<Task>) -> bool {
        self.release_of(task).is_some_and(|known| known.rotated_at > self.tasks[&task].created)
    }

    pub(super) fn was_left_behind(&self, task: Id<Task>) -> bool {
        self.tasks.get(&task).is_some_and(|task| task.was_left_behind)
    }

    /// Follows a message to a node.
    pub(crate) fn sent(&mut self, node: Id<Node>, message: &Message) {
        if let Message::Assign(_, _, assignments) = message {
            self.assignments.entry(node).or_default().apply((**assignments).clone());
        }
    }

    /// Follows an entry. It has an intent if the operator wrote it.
    pub(super) fn applied(&mut self, applied: &Applied, intent: Option<Intent>) {
        let view = &applied.after;
        if let Some(Intent::Rotate(name, serial)) = intent {
            for known in self.releases.iter_mut().filter(|it| it.release.secret == Some(name)) {
                (known.serial_min, known.rotated_at) = (serial, view.version());
            }
        }
        let secret = self.current(view).and_then(|(_, current)| current.release.secret);
        self.shipped.applied(applied, intent.as_ref(), secret);
        for known in self.releases.iter_mut().filter(|_| intent == Some(Intent::RemoveSecret)) {
            let current = known.release.secret.and_then(|name| self.shipped.serials.get(name));
            known.serial_min = known.serial_min.min(current.copied().unwrap_or(0));
        }
        let web = app::web(view);
        let before = web.and_then(|web| applied.before.service(web.id));
        self.has_served &= before.is_some();
        if let Some(web) = web
            && before.is_none_or(|before| before.meta.version != web.meta.version)
        {
            self.follow_write(before.map(|before| &*before.spec), &web.spec, intent.as_ref());
            if web.update_status.as_ref().is_some_and(|status| status.completed_at.is_some()) {
                for task in view.tasks_of(web.id).filter(|it| it.spec_version != web.spec_version) {
                    self.tasks.entry(task.id).and_modify(|known| known.was_left_behind = true);
                }
            }
        }
        // A node has the image of the task that it is pinned at.
        if let Some(Intent::Pin(node)) = intent
            && let Some(pin) = self.shipped.pins.get(&node)
        {
            self.releases[pin.release].loss.take_if(|loss| *loss == Loss::Removed);
        }
        if let Some(Intent::PinTo(_, file)) = &intent {
            let exposure = app::exposure(&RouteSpec::parse_stored(&file.routes));
            self.releases[file.release].exposure.extend(exposure);
        }
        self.written = intent;
        self.follow_tasks(applied);
        self.follow_restore(applied);
    }

    fn follow_tasks(&mut self, applied: &Applied) {
        let view = &applied.after;
        for task in applied.tasks().filter_map(|(_, after)| after) {
            self.has_served |= task.status.state == TaskState::Running
                && app::web(view).is_some_and(|web| web.id == task.service);
            let Some(spec) = view.spec_of(task) else { continue };
            let Some(release) = Release::number_of(spec) else { continue };
            if task.status.state == TaskState::Failed {
                // New content that may have caused the failure is not forced on other tasks.
                self.releases[release].serial_min = 0;
            }
            let known = &self.releases[release];
            // A rotation's own update may have stages, which keep slots on the earlier spec.
            let is_held_back = self.current(view).is_some_and(|(web, current)| {
                current.release.number == release && task.spec_version != web.spec_version
            });
            let is_bound = known.rotated_at <= applied.seen && !is_held_back;
            // Neither excuses content that a completed update has replaced.
            let completed = known.release.secret.and_then(|name| self.shipped.completed.get(name));
            let completed = completed.filter(|(_, at)| *at <= applied.seen).map_or(0, |it| it.0);
            self.tasks.entry(task.id).or_insert_with(|| KnownTask {
                release,
                slot: (spec.name != MIGRATION).then_some(task.slot),
                placement: Placement::of(spec),
                awaits_migration: spec.labels.contains_key(skep_api::Dependency::LABEL),
                created: applied.seen,
                serial_min: completed.max(if is_bound { known.serial_min } else { 0 }),
                progress: None,
                was_left_behind: app::web(view)
                    .is_some_and(|web| has_completed(web) && web.spec_version != task.spec_version),
            });
        }
    }

    /// Follows a write of the service.
    fn follow_write(
        &mut self,
        before: Option<&ServiceSpec>,
        spec: &ServiceSpec,
        intent: Option<&Intent>,
    ) {
        let Some(number) = Release::number_of(spec) else { return };
        let routes = spec.options().routes.clone();
        let exposure = app::exposure(&routes);
        let same_release = before.filter(|before| Release::number_of(before) == Some(number));
        // An edit of the routes alone applies at once, to the tasks of all releases.
        if let Some(before) = same_release {
            let opened = app::opened(&before.options().routes, &routes);
            self.releases.iter_mut().for_each(|known| known.exposure.extend(&opened));
        }
        let known = &mut self.releases[number];
        known.exposure = exposure;
        known.may_fail |= intent == Some(&Intent::AcceptFailures);
        known.was_chosen |= matches!(intent, Some(Intent::Rollback | Intent::Restore(_)));
        known.loss.take_if(|_| intent == Some(&Intent::Rollback));
    }
}

/// The serial number of the secret that a spec names, if that exists.
pub(super) fn serial_in(view: &View, spec: &ServiceSpec) -> Option<u64> {
    app::serial_of(&view.secret(spec.task.component.secrets.first()?.id)?.spec.data)
}
