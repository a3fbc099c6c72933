//! Downloads the versions that managers offer, and carries out the decisions of [`UpdateLocks`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use skep_api::{Assignment, Error, Grant, Id, Service, Task, TaskStatus, Time};
use skep_runtime::{Network, Output, OutputStream};
use skep_worker_core::{Step, UpdateLocks};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::storage::on_disk;
use super::{Supervisor, sleep_until, spawn};
use crate::tasks::engine::Engine;
use crate::tasks::fetch::digest_of;
use crate::tasks::update_lock::{LockRequest, LockServer};
use crate::{clock, local_time};

/// While an update waits. The date and the time zone can change without notice.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The bounds of the delay after a failed download.
const RETRY_MIN: Duration = Duration::from_secs(30);
const RETRY_MAX: Duration = Duration::from_secs(3600);

pub(super) struct Updates {
    pub(super) locks: UpdateLocks,
    sender: mpsc::Sender<LockRequest>,
    requests: mpsc::Receiver<LockRequest>,
    /// The log of each run that may take a lock.
    logs: BTreeMap<Id<Task>, Weak<dyn Output>>,
    /// The tasks whose next step waits for a lock.
    delayed: BTreeSet<Id<Task>>,
    downloads: BTreeMap<Id<Service>, Download>,
    check_at: Option<Time>,
    /// Why the local time is unknown, as last logged.
    time_error: Option<String>,
}

struct Download {
    image: String,
    /// Set after the first attempt. If that fails, the update's own task reports the error.
    tried: CancellationToken,
    _work: AbortOnDropHandle<()>,
}

impl Updates {
    pub(super) fn new() -> Self {
        let (sender, requests) = mpsc::channel(1);
        Self {
            locks: UpdateLocks::default(),
            sender,
            requests,
            logs: BTreeMap::new(),
            delayed: BTreeSet::new(),
            downloads: BTreeMap::new(),
            check_at: None,
            time_error: None,
        }
    }

    /// Waits for a task's request, or for the next check. Cancel-safe.
    pub(super) async fn next(&mut self) -> Option<LockRequest> {
        tokio::select! {
            request = self.requests.recv() => request,
            () = sleep_until(self.check_at) => None,
            () = sleep_until(self.locks.next_expiry()) => None,
        }
    }

    /// Adds the lock to the network of a run that is granted one.
    pub(super) fn serve(
        &mut self,
        network: Arc<dyn Network>,
        (task, run): (Id<Task>, u64),
        grant: &Grant,
        log: &Arc<dyn Output>,
    ) -> Arc<dyn Network> {
        if grant.update_lock.is_none() {
            return network;
        }
        self.logs.retain(|_, log| log.strong_count() > 0);
        self.logs.insert(task, Arc::downgrade(log));
        LockServer { task, run, requests: self.sender.clone() }.add_to(network)
    }

    fn log_expired_locks(&mut self) {
        for (task, lifetime) in self.locks.take_expired(clock::steady()) {
            let line = format!(
                "the update lock expired after {lifetime:?}, so an update may stop this task; \
                 renew or release it sooner, or raise `update_lock`"
            );
            tracing::warn!(%task, "{line}");
            if let Some(log) = self.logs.get(&task).and_then(Weak::upgrade) {
                on_disk(|| log.line(OutputStream::Stderr, format!("skep: {line}").as_bytes()));
            }
        }
    }

    fn local_time(&mut self) -> Option<Time> {
        let local = local_time::at(clock::now(), std::env::var("TZ").ok().as_deref());
        let logged = std::mem::replace(&mut self.time_error, local.clone().err());
        if let Some(error) = self.time_error.as_ref().filter(|_| logged != self.time_error) {
            tracing::warn!(%error, "update windows stay closed");
        }
        local.ok()
    }
}

impl<E: Engine> Supervisor<E> {
    pub(super) fn respond_about_lock(&mut self, request: Option<LockRequest>) {
        self.updates.log_expired_locks();
        let Some(LockRequest { task, run, is_release, reply }) = request else { return };
        let Some(entry) = self.tasks.get(&task).filter(|entry| entry.runs == run) else { return };
        let (locks, now) = (&mut self.updates.locks, clock::steady());
        if is_release {
            return locks.release(task, now);
        }
        // The task may have stopped waiting.
        let _ = reply.send(locks.acquire(&self.wanted, task, &entry.seen, now));
    }

    /// `step`, unless a lock delays it.
    pub(super) fn unless_locked(&mut self, id: Id<Task>, step: Step) -> Option<Step> {
        let (seen, wanted) = (&self.tasks.get(&id)?.seen, self.wanted.wanted(id, self.cache.now()));
        if !self.updates.locks.delays(&self.wanted, (id, wanted), (seen, &step), clock::steady()) {
            return Some(step);
        }
        self.updates.delayed.insert(id);
        Some(Step::Wait(None))
    }

    pub(super) fn retry_locked_steps(&mut self) {
        std::mem::take(&mut self.updates.delayed).into_iter().for_each(|id| self.advance(id));
    }

    pub(super) fn report_readiness(&mut self) {
        self.follow_offers();
        let has_windows = self.wanted.update_guards().any(|(_, it)| !it.windows.is_empty());
        let (local, now) =
            (has_windows.then(|| self.updates.local_time()).flatten(), clock::steady());
        let Updates { locks, downloads, delayed, check_at, .. } = &mut self.updates;
        let is_downloading = |id| downloads.get(&id).is_some_and(|it| !it.tried.is_cancelled());
        let report = locks.report(&self.wanted, (local, now), is_downloading);
        *check_at = (!report.is_empty() || !delayed.is_empty()).then(|| now.after(CHECK_EVERY));
        self.parts.reports.set_readiness(report);
    }

    fn follow_offers(&mut self) {
        let mut before = std::mem::take(&mut self.updates.downloads);
        for (service, guard) in self.wanted.update_guards().filter(|it| it.1.offered.is_some()) {
            let known = before.remove(service).filter(|it| it.image == guard.image);
            let download = known.or_else(|| self.download(*service, &guard.image));
            self.updates.downloads.extend(download.map(|it| (*service, it)));
        }
        let images = self.updates.downloads.values().map(|it| it.image.clone());
        self.parts.present.set_offered(images.collect());
    }

    /// Downloads and compiles `image` with the rights of one of the service's tasks.
    fn download(&self, service: Id<Service>, image: &str) -> Option<Download> {
        // Only the update's own task may resolve a tag.
        digest_of(image).ok()?;
        // The grant of another task that has stopped would not name its tenant.
        let mut granted = self.wanted.tasks().filter(|it| self.wanted.is_in_owned_slot(it.task));
        let old = granted.find(|task| task.service == service && task.grant.image != image)?;
        // Managers pull with the new version's login. The old one may be for another registry.
        let mut task =
            Assignment { registry_auth: None, status: TaskStatus::default(), ..old.clone() };
        task.grant.image = image.to_owned();
        let base = digest_of(&old.grant.image).ok();
        task.grant.storage.previous_images.splice(..0, base.map(|it| it.to_string()));
        task.grant.storage.is_image_shared = false;
        let (engine, tried) = (self.parts.engine.clone(), CancellationToken::new());
        let signal = tried.clone();
        let work = skep_api::boxed(async move {
            let (_ended, mut delay) = (signal.clone().drop_guard(), RETRY_MIN);
            while let Err(error) = fetch(&*engine, &task).await {
                tracing::warn!(image = task.grant.image, %error, "cannot download an update");
                signal.cancel();
                tokio::time::sleep(delay).await;
                delay = (delay * 2).min(RETRY_MAX);
            }
        });
        Some(Download { image: image.to_owned(), tried, _work: spawn(work) })
    }
}

async fn fetch(engine: &impl Engine, task: &Assignment) -> Result<(), Error> {
    engine.fetch(task, &task.grant.storage).await?;
    match &task.grant.tenant {
        Some(tenant) => engine.prepare_confined(task, tenant, &task.grant.storage).await.map(drop),
        None => engine.prepare(task).await.map(drop),
    }
}
