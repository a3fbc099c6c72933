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

use super::app::{self, Exposure, Policy, Release, WEB};
use crate::group::Applied;
use crate::network::Message;
use crate::worker::Progress;

/// A write's effect on the operator's expectations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Intent {
    Abort,
    /// The operator chooses an earlier version as it was, and loads its image again.
    Rollback,
    /// A secret gets the content with this serial number.
    Rotate(&'static str, u64),
    /// A forced promotion.
    AcceptFailures,
    Other,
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
    /// Each node's assignments once it has received all that was sent to it.
    pub(super) assignments: BTreeMap<Id<Node>, WantedSet>,
    /// Whether the operator has seen the first release run.
    pub(super) has_served: bool,
    /// The error of the last command.
    pub(super) refused: Option<(Intent, Error)>,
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
    pub(super) is_pruned: bool,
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
            assignments: BTreeMap::new(),
            has_served: false,
            refused: None,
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
            is_pruned: false,
            may_fail: self.policy.update.failure_action == UpdateFailureAction::Continue,
            was_chosen: false,
        });
    }

    /// The service, and the release that its spec shows.
    pub(super) fn current<'a>(&self, view: &'a View) -> Option<(&'a Service, &KnownRelease)> {
        let web = view.service_named(WEB)?;
        Some((web, self.releases.get(Release::number_of(&web.spec)?)?))
    }

    /// The release of a task, unless it is a migration.
    pub(super) fn release_of(&self, task: Id<Task>) -> Option<&KnownRelease> {
        self.releases.get(self.tasks.get(&task).filter(|task| task.slot.is_some())?.release)
    }

    /// Whether the sandbox of a task has ever run.
    pub(super) fn has_run(&self, task: Id<Task>) -> bool {
        self.tasks.get(&task).is_some_and(|task| task.progress >= Some(Progress::Started))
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
        let before = applied.before.service_named(WEB);
        if let Some(web) = view.service_named(WEB)
            && before.is_none_or(|before| before.meta.version != web.meta.version)
        {
            self.written(view, before.map(|before| &*before.spec), &web.spec, intent);
            if web.update_status.as_ref().is_some_and(|status| status.completed_at.is_some()) {
                for task in view.tasks_of(web.id).filter(|it| it.spec_version != web.spec_version) {
                    self.tasks.entry(task.id).and_modify(|known| known.was_left_behind = true);
                }
            }
        }
        for task in applied.tasks().filter_map(|(_, after)| after) {
            self.has_served |= task.status.state == TaskState::Running;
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
            self.tasks.entry(task.id).or_insert(KnownTask {
                release,
                slot: (spec.name == WEB).then_some(task.slot),
                serial_min: if is_bound { known.serial_min } else { 0 },
                progress: None,
                was_left_behind: false,
            });
        }
    }

    /// Follows a write of the service.
    fn written(
        &mut self,
        view: &View,
        before: Option<&ServiceSpec>,
        spec: &ServiceSpec,
        intent: Option<Intent>,
    ) {
        let Some(number) = Release::number_of(spec) else { return };
        let routes = RouteSpec::declared(&spec.labels);
        let exposure = app::exposure(&routes);
        let same_release = before.filter(|before| Release::number_of(before) == Some(number));
        // An edit of the routes alone applies at once, to the tasks of all releases.
        if let Some(before) = same_release {
            let opened = app::opened(&RouteSpec::declared(&before.labels), &routes);
            self.releases.iter_mut().for_each(|known| known.exposure.extend(&opened));
        }
        let known = &mut self.releases[number];
        known.exposure = exposure;
        known.may_fail |= intent == Some(Intent::AcceptFailures);
        let is_chosen = intent == Some(Intent::Rollback);
        known.was_chosen |= is_chosen;
        known.is_pruned &= !is_chosen;
        // Undoing an update that changed only the secret restores its content.
        let undoes_rotation =
            same_release.is_some() && matches!(intent, None | Some(Intent::Abort));
        if is_chosen || undoes_rotation {
            known.serial_min = known.serial_min.min(serial_in(view, spec).unwrap_or(u64::MAX));
        }
    }
}

/// The serial number of the secret that a spec names, if that exists.
pub(super) fn serial_in(view: &View, spec: &ServiceSpec) -> Option<u64> {
    app::serial_of(&view.secret(spec.task.component.secrets.first()?.id)?.spec.data)
}
