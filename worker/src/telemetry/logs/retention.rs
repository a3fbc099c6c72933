//! Keeps the logs of removed tasks until [`expired_logs`] or the removal of their service ends them.
//!
//! Their files stay as the tasks wrote them, so retention writes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};
use std::{fs, io};

use skep_api::{
    Assignment, CollectMap, Id, LogFiles, LogGrant, OrderBy, Service, Task, TenantGrant, Time,
};
use skep_storage::DiskReserve;
use skep_worker_core::{RetainedLog, expired_logs};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::Logs;
use super::origin::Origin;
use super::writer::numbers;

/// A service retains as much as this many of its tasks may write: 16 MiB by default.
const SERVICE_TASKS: u64 = 8;
/// A tenant retains one part in this many of its disk quota.
const TENANT_PARTS: u64 = 8;
/// The retained logs of a node: 16 services at their default limit.
const NODE_BYTES_MAX: u64 = 256 << 20;
/// They take at most one part in this many of a small disk.
const DISK_PARTS: u64 = 20;
/// On a disk that is down to its reserve, enough stays to explain the failures.
const FULL_DISK_BYTES_MAX: u64 = 8 << 20;
/// A larger log loses its older files, so that the node's limit does not take all of it.
const TASK_BYTES_MAX: u64 = NODE_BYTES_MAX / 4;
/// The unit of disk space. A directory takes one.
const BLOCK_BYTES: u64 = 4096;
/// A log that is dated more than this before its task was written under a wrong clock.
const CLOCK_SKEW_MAX: Duration = Duration::from_hours(1);
/// How often ages and free space are checked.
const SWEEP_PERIOD: Duration = Duration::from_mins(1);
/// Lets the changes of one deploy share a sweep and a report.
pub(super) const COALESCE: Duration = Duration::from_secs(1);

/// A task that may have lines on this node.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) origin: Origin,
    /// `None` while the task is assigned.
    pub(super) retained: Option<Retained>,
    /// Whether managers have said that its service is removed.
    pub(super) is_orphan: bool,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Retained {
    since: Instant,
    bytes: u64,
    written_at: Option<Time>,
    /// False until the first complete assignments, which may list the task.
    is_unlisted: bool,
}

impl Logs {
    /// Registers an assigned task, which may have earlier logs.
    pub(crate) fn assign(&self, task: &Assignment, tenant: Option<&TenantGrant>) {
        let files = match task.grant.log {
            LogGrant::Files(files) => files,
            _ => LogFiles::default(),
        };
        let limits = self.limits(files);
        let bytes = limits.size.0.saturating_add(2 * BLOCK_BYTES);
        self.know(task.task, task.service);
        if let Some(Entry { origin, .. }) = self.0.tasks.lock().get_mut(&task.task) {
            origin.created_at = task.created_at;
            origin.bytes_max = bytes.saturating_mul(u64::from(limits.count) * SERVICE_TASKS);
            // A task that stops loses its tenant's grant.
            if let Some(tenant) = tenant {
                let share = match tenant.disk_bytes {
                    0 => NODE_BYTES_MAX,
                    quota => quota / TENANT_PARTS,
                };
                origin.tenant = Some((tenant.id.clone(), share));
            }
        }
    }

    /// Marks a task as assigned.
    pub(super) fn know(&self, task: Id<Task>, service: Id<Service>) -> Origin {
        let mut tasks = self.0.tasks.lock();
        let entry = tasks.entry(task).or_insert_with(|| {
            self.0.changed.send_replace(());
            let origin =
                Origin { service, created_at: Time::ZERO, bytes_max: NODE_BYTES_MAX, tenant: None };
            Entry { origin, retained: None, is_orphan: false }
        });
        entry.retained = None;
        entry.origin.clone()
    }

    /// Retains the lines of a task that is no longer assigned.
    pub(crate) fn retire(&self, task: Id<Task>) {
        let origin = self.0.tasks.lock().get(&task).map(|entry| entry.origin.clone());
        let dir = self.dir(task);
        let Some(origin) = origin.filter(|_| dir.exists()) else { return self.remove(task) };
        if let Err(error) = trim(&dir).and_then(|()| origin.ensure_in(&dir)) {
            tracing::warn!(%task, %error, "the task's log may not survive a restart");
        }
        let (since, (bytes, _)) = (Instant::now(), measure(&dir));
        if let Some(entry) = self.0.tasks.lock().get_mut(&task) {
            entry.retained = Some(Retained { since, bytes, written_at: None, is_unlisted: true });
        }
        self.0.changed.send_replace(());
    }

    /// Notes that all assigned tasks are registered. Other logs can now expire, and those that name
    /// no service are deleted.
    pub(crate) fn retire_unlisted(&self) {
        for task in directories(&self.0.root) {
            let is_known = self.0.tasks.lock().contains_key(&task);
            if !is_known && matches!(Origin::read(&self.dir(task)), Ok(None)) {
                self.remove(task);
            }
        }
        for retained in self.0.tasks.lock().values_mut().filter_map(|it| it.retained.as_mut()) {
            retained.is_unlisted = true;
        }
        self.0.changed.send_replace(());
    }

    /// Has the logs of removed services deleted, each once its task has gone.
    pub(super) fn orphan(&self, services: &BTreeSet<Id<Service>>) {
        for entry in self.0.tasks.lock().values_mut() {
            entry.is_orphan |= services.contains(&entry.origin.service);
        }
        self.0.changed.send_replace(());
    }

    /// Deletes expired logs until the handle is dropped.
    pub(crate) fn start_sweeper(&self, reserve: DiskReserve) -> AbortOnDropHandle<()> {
        AbortOnDropHandle::new(tokio::spawn(skep_api::boxed(self.clone().keep_sweeping(reserve))))
    }

    async fn keep_sweeping(self, reserve: DiskReserve) {
        let mut changed = self.0.changed.subscribe();
        loop {
            tokio::time::sleep(COALESCE).await;
            changed.mark_unchanged();
            let has_retained = self.0.tasks.lock().values().any(|it| it.retained.is_some());
            if has_retained {
                let logs = self.clone();
                let sweep = move || logs.sweep(node_bytes_max(&logs.0.root, reserve));
                // The panic hook has logged a failure.
                let _ = tokio::task::spawn_blocking(sweep).await;
            }
            let _ = tokio::time::timeout(SWEEP_PERIOD, changed.changed()).await;
        }
    }

    pub(super) fn sweep(&self, bytes_max: u64) {
        let cutoff = self.0.cutoff.lock().map(|(date, at)| date.after(at.elapsed()));
        let mut tasks = self.0.tasks.lock();
        let (mut expired, mut logs) = (Vec::new(), Vec::new());
        for (task, entry, retained) in newest_first(&tasks).filter(|it| it.2.is_unlisted) {
            if entry.is_orphan {
                expired.push(task);
                continue;
            }
            let mut log = RetainedLog::new(task, entry.origin.service);
            (log.bytes, log.service_bytes_max) = (retained.bytes, entry.origin.bytes_max);
            (log.retained_for, log.written_at) = (retained.since.elapsed(), retained.written_at);
            log.tenant.clone_from(&entry.origin.tenant);
            logs.push(log);
        }
        expired.extend(expired_logs(&logs, bytes_max, cutoff));
        for task in &expired {
            tasks.remove(task);
        }
        drop(tasks);
        expired.into_iter().for_each(|task| self.remove(task));
    }

    fn remove(&self, task: Id<Task>) {
        self.0.tasks.lock().remove(&task);
        self.0.changed.send_replace(());
        if let Err(error) = fs::remove_dir_all(self.dir(task))
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(%task, %error, "cannot remove the task's log");
        }
    }
}

/// The retained logs, in an order that does not depend on this node's date.
pub(super) fn newest_first(
    tasks: &BTreeMap<Id<Task>, Entry>,
) -> impl Iterator<Item = (Id<Task>, &Entry, Retained)> {
    let all = tasks.iter().filter_map(|(task, entry)| Some((*task, entry, entry.retained?)));
    let mut all: Vec<_> = all.collect();
    all.order_by_key(|(task, entry, it)| (it.since, entry.origin.created_at, *task));
    all.into_iter().rev()
}

/// The logs that an earlier run of the daemon left.
pub(super) fn scan(root: &Path) -> BTreeMap<Id<Task>, Entry> {
    let since = Instant::now();
    let entry = |task: Id<Task>| {
        let dir = root.join(task.to_string());
        let origin = Origin::read(&dir).ok()??;
        let (bytes, date) = measure(&dir);
        let written_at = (origin.created_at.since(date) <= CLOCK_SKEW_MAX).then_some(date);
        let retained = Some(Retained { since, bytes, written_at, is_unlisted: false });
        Some((task, Entry { origin, retained, is_orphan: false }))
    };
    directories(root).into_iter().filter_map(entry).collect_map()
}

/// The tasks that have a directory.
fn directories(root: &Path) -> Vec<Id<Task>> {
    let entries =
        fs::read_dir(root).inspect_err(|error| tracing::warn!(%error, "cannot list the logs"));
    let entries = entries.into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}

/// The disk space of a task's directory, and the date of its last write.
fn measure(dir: &Path) -> (u64, Time) {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let (mut bytes, mut date) = (BLOCK_BYTES, Time::ZERO);
    for file in entries.filter_map(|entry| entry.metadata().ok()) {
        let modified = file.modified().ok().and_then(|at| at.duration_since(UNIX_EPOCH).ok());
        bytes += file.len().next_multiple_of(BLOCK_BYTES);
        date = date.max(Time::ZERO.after(modified.unwrap_or_default()));
    }
    (bytes, date)
}

/// Deletes the files beyond the newest [`TASK_BYTES_MAX`], except the last one.
fn trim(dir: &Path) -> io::Result<()> {
    let mut bytes = 0;
    for (index, number) in numbers(dir)?.into_iter().rev().enumerate() {
        let path = dir.join(number.to_string());
        bytes += fs::metadata(&path)?.len();
        if index > 0 && bytes > TASK_BYTES_MAX {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}

fn node_bytes_max(root: &Path, reserve: DiskReserve) -> u64 {
    let Ok(disk) = rustix::fs::statvfs(root) else { return NODE_BYTES_MAX };
    let [total, free] = [disk.f_blocks, disk.f_bavail].map(|it| it.saturating_mul(disk.f_frsize));
    let limit = if free <= reserve.of(total) { FULL_DISK_BYTES_MAX } else { NODE_BYTES_MAX };
    limit.min(total / DISK_PARTS)
}
