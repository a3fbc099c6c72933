//! Applies the assignments that concern tasks' data, and reports the progress of downloads.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use skep_api::{Id, Service, Task, TaskCause, TaskState};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::mpsc;

use super::{Entry, Event, Supervisor};
use crate::tasks::engine::Engine;

/// The message of a preparing task that has no progress to report.
const PREPARING: &str = "preparing";
/// A download shorter than this is not reported.
const FIRST_REPORT_AFTER: Duration = Duration::from_secs(1);
/// Each report crosses the slow link and becomes a Raft entry.
const REPORT_PERIOD: Duration = Duration::from_secs(5);

/// The assignments that were acted on.
#[derive(Default)]
pub(super) struct Applied {
    tombstones: std::sync::Arc<skep_api::Tombstones>,
    /// The standalone tasks whose files stay.
    standalone: BTreeSet<Id<Service>>,
}

impl<E: Engine> Supervisor<E> {
    /// Deletes removed tenants' data and applies quotas. It must precede the steps of the `changed`
    /// tasks, which may belong to a new tenant with the same name.
    pub(super) fn update_storage(&mut self, changed: &BTreeSet<Id<Task>>) {
        let settings = self.wanted.node_settings();
        self.parts.stores.set_backup_plan(settings.backup.clone());
        self.parts.present.set_shell(settings.shell.clone());
        self.parts.engine.set_shell(settings.shell.clone());
        self.parts.stores.assign(self.wanted.stores());
        for task in changed.iter().filter_map(|task| self.wanted.task(*task)) {
            self.parts.logs.assign(task, task.grant.tenant.as_deref());
            if let Some(tenant) = &task.grant.storage.tenant {
                on_disk(|| self.parts.volumes.set_quota(tenant));
            }
        }
        let Some(all) = self.wanted.tombstones().filter(|all| **all != self.storage.tombstones)
        else {
            return;
        };
        self.storage.tombstones = all.clone();
        for tombstone in &all.0 {
            self.parts.volumes.purge(tombstone);
            self.parts.stores.purge(tombstone);
        }
        self.parts.engine.purge(all.0.iter().map(|tombstone| tombstone.tenant.clone()).collect());
    }

    /// Forgets a task, and deletes its data.
    pub(super) fn remove(&mut self, id: Id<Task>) {
        self.tasks.remove(&id);
        self.outbox.remove(&id);
        self.parts.present.forget(id);
        self.parts.reports.forget(id);
        self.parts.volumes.release(id);
        self.started.remove_where(|task| task == id);
        on_disk(|| {
            self.parts.volumes.remove_of(id);
            self.parts.logs.retire(id);
        });
    }

    /// Deletes the data of tasks that were removed while this process was not running.
    pub(super) fn remove_unlisted(&mut self) {
        let listed: BTreeSet<Id<Task>> =
            self.wanted.tasks().map(|task| task.task).chain(self.tasks.keys().copied()).collect();
        self.started.remove_where(|task| !listed.contains(&task));
        on_disk(|| {
            self.parts.volumes.retain(&listed);
            self.parts.logs.retire_unlisted();
        });
    }

    /// Deletes the files of the standalone tasks that were removed. Only the managers' assignments
    /// tell that, never the cached ones.
    pub(super) fn remove_standalone_files(&mut self, is_complete: bool) {
        let mut services = self.wanted.node_settings().standalone.clone();
        if is_complete || !self.storage.standalone.is_subset(&services) {
            // A task of a removed service may still be stopping.
            let with_tasks = BTreeSet::from_iter(self.wanted.tasks().map(|task| task.service));
            on_disk(|| {
                services.extend(self.parts.volumes.standalone().intersection(&with_tasks));
                self.parts.volumes.retain_standalone(&services);
            });
        }
        self.storage.standalone = services;
    }
}

impl Entry {
    /// Sets the message of a task that managers know as preparing. Returns whether it changed.
    pub(super) fn set_progress(&mut self, progress: Option<(TaskCause, String)>) -> bool {
        let (cause, message) = progress.unzip();
        let message = message.unwrap_or_else(|| PREPARING.to_owned());
        let status = &mut self.seen.status;
        let changes = status.state == TaskState::Preparing && status.message != message;
        if changes {
            status.message = message.into();
            // An earlier attempt's error stays, and so does its cause.
            status.cause = if status.err.is_empty() { cause } else { status.cause };
        }
        changes
    }
}

/// Runs a short operation that may wait for the disk. If the disk hangs, the runtime's other tasks
/// move to another thread, so that heartbeats continue and report the stall.
pub(super) fn on_disk<T>(operation: impl FnOnce() -> T) -> T {
    match Handle::current().runtime_flavor() {
        RuntimeFlavor::MultiThread => tokio::task::block_in_place(operation),
        _ => operation(),
    }
}

/// Reports the download of a task's image for as long as it is polled.
pub(super) async fn report_progress(
    engine: &impl Engine,
    (task, image): (Id<Task>, &str),
    events: &mpsc::Sender<Event>,
) -> Infallible {
    tokio::time::sleep(FIRST_REPORT_AFTER).await;
    loop {
        // The loop is gone only when the node stops.
        let _ = events.send(Event::Progress(task, engine.progress(image))).await;
        tokio::time::sleep(REPORT_PERIOD).await;
    }
}
