//! The operator's backups and restores. The stack's data is the set of migrations that it has had.

use std::collections::BTreeSet;

use skep_api::{Id, Task, TaskState};
use skep_manager_core::backup::restore::{self, Order, RestoredData, Runs, StackRestore};
use skep_manager_core::{Change, Content, StackRequest};

use super::app::{self, File, MIGRATION, Release, STACK};
use super::commands::{Context, Drawn, drawn};
use super::model::{Intent, Model};
use super::stack;
use crate::group::Applied;
use crate::worker::Progress;

/// The stack at one time.
#[derive(Clone)]
pub(super) struct Backup {
    request: StackRequest,
    data: RestoredData,
    pub(super) migrated: BTreeSet<usize>,
    /// The releases of the service's spec, and of its tasks up to then.
    pub(super) releases: BTreeSet<usize>,
    /// The release whose migration the managers showed as completed.
    pub(super) completed: Option<usize>,
    /// Whether its release or its migration had yet to work.
    pub(super) is_unproven: bool,
}

/// What the operator knows about restores.
#[derive(Default)]
pub(crate) struct Restores {
    backups: Vec<Backup>,
    /// The backup of the last restore.
    pub(super) chosen: Option<Backup>,
    /// The file that the last restore has undone.
    undone: Option<File>,
    /// Whether a restore has begun and is not over.
    pub(crate) is_unfinished: bool,
    /// The tasks from before the data was last replaced.
    pub(super) earlier: BTreeSet<Id<Task>>,
    /// The tasks that managers gave up after a day without their node. No restore waits for them.
    pub(super) orphans: BTreeSet<Id<Task>>,
    /// The migrations in that data.
    restored: BTreeSet<usize>,
    /// Whether the operator has written nothing else since.
    pub(super) is_untouched: bool,
}

impl Restores {
    /// Whether the operator has asked for any restore.
    pub(crate) const fn has_begun(&self) -> bool {
        self.chosen.is_some()
    }
}

impl Model {
    /// The releases whose migrations the data has.
    pub(super) fn migrated(&self) -> BTreeSet<usize> {
        let runs = self.tasks.iter().filter(|(id, task)| {
            task.slot.is_none()
                && task.progress == Some(Progress::Succeeded)
                && !self.restores.earlier.contains(id)
        });
        runs.map(|(_, task)| task.release).chain(self.restores.restored.iter().copied()).collect()
    }

    /// Follows an entry. The data is replaced as soon as the leader allows it.
    pub(super) fn follow_restore(&mut self, applied: &Applied) {
        let (restores, record) = (&mut self.restores, applied.after.get::<StackRestore>(STACK));
        // The same entry may also remove the task.
        for change in &applied.entry.changes {
            if let Change::TaskStatus { task, status } = change
                && status.state == TaskState::Orphaned
            {
                restores.orphans.insert(*task);
            }
        }
        restores.is_unfinished = record.is_some();
        restores.is_untouched &= self.written.is_none();
        if let Some(backup) = &restores.chosen
            && record.is_some_and(|it| it.is_saved)
        {
            restores.earlier = self.tasks.keys().copied().collect();
            restores.restored.clone_from(&backup.migrated);
            restores.is_untouched = true;
            self.has_served = false;
        }
    }
}

pub(super) fn back_up(cx: &mut Context<'_>) -> Drawn {
    let (view, web) = (cx.view, app::web(cx.view)?);
    let services = view.services().map(|it| restore::saved_spec(view, it)).collect();
    let (stack, content) = (STACK.to_owned(), Content::Fixed);
    let request = StackRequest { stack, services, content, ..StackRequest::default() };
    let data = RestoredData { runs: Runs::of(view, STACK), ..Default::default() };
    let mut releases = BTreeSet::from_iter(Release::number_of(&web.spec));
    if !super::shipped::has_completed(web) {
        releases.extend(cx.model.tasks.values().map(|task| task.release));
    }
    let completed = view.service_named(MIGRATION).filter(|job| {
        let mut current = view.tasks_of(job.id).filter(|it| it.spec_version == job.spec_version);
        current.any(|task| task.status.state == TaskState::Complete)
    });
    let completed = completed.and_then(|job| Release::number_of(&job.spec));
    let mut running = cx.model.running.iter().filter_map(|task| cx.model.release_of(*task));
    let is_unproven = !running.any(|it| Some(it.release.number) == Release::number_of(&web.spec))
        || (completed.is_none() && view.service_named(MIGRATION).is_some());
    let backup =
        Backup { request, data, migrated: cx.model.migrated(), releases, completed, is_unproven };
    let words = format!("backup {}: {:?}", cx.model.restores.backups.len(), backup.data.runs);
    cx.model.restores.backups.push(backup);
    drawn(words, Intent::Other, Ok(Vec::new()))
}

pub(super) fn begin(cx: &mut Context<'_>) -> Drawn {
    let restores = &mut cx.model.restores;
    let number = cx.chance.any(&Vec::from_iter(0..restores.backups.len()))?;
    (restores.chosen, restores.undone) =
        (Some(restores.backups[number].clone()), File::of(cx.view));
    restores.is_untouched = false;
    attempt(cx, format!("restore backup {number}"))
}

/// The client's next call. Some clients are lost, and the operator repeats the command.
pub(super) fn resume(cx: &mut Context<'_>) -> Drawn {
    let record = cx.view.get::<StackRestore>(STACK)?;
    if cx.chance.permille(100) {
        return attempt(cx, "repeat the restore".to_owned());
    }
    if !record.is_saved {
        let changes = restore::admit_saved(cx.view, STACK, record.attempt, None);
        return drawn("replace the data".to_owned(), Intent::Other, changes);
    }
    let Backup { request, data, .. } = cx.model.restores.chosen.clone()?;
    let finished = restore::admit_finish(cx.view, request, (record.attempt, &data), cx.ids);
    drawn("finish the restore".to_owned(), Intent::Other, finished.map(|(changes, _)| changes))
}

pub(super) fn deploy_undone(cx: &mut Context<'_>) -> Drawn {
    let file = cx.model.restores.undone.take()?;
    stack::send(cx, &file, "deploy the undone", Intent::Other)
}

fn attempt(cx: &Context<'_>, words: String) -> Drawn {
    let order = Order { replaces_data: true, ..Default::default() };
    drawn(words, Intent::Other, restore::admit_begin(cx.view, STACK, order).map(|it| it.0))
}
