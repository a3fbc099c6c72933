//! Checks and copies the volumes of the moves that are due.
//!
//! The leader relays each volume between two jobs, so the nodes need no path to each other. It keeps
//! no progress: after an interruption, it or its successor copies the move's volumes again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use skep_api::{Error, ErrorKind, Id, Node, Result};
use skep_manager_core::View;
use skep_manager_core::volume_moves::{
    self, Check, LARGE_COPIES_MAX, Load, Outcome, SHARED_BYTES_MAX, Transfer,
};
use skep_wire::{Job, pb};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::continuous_backup::BackupService;

/// The trials and small copies that run at once. They do not wait for large copies.
const SMALL_TRANSFERS_MAX: usize = 8;
/// The attempts after which a lost connection counts as a failure, although both nodes are ready.
const ATTEMPTS_MAX: usize = 10;
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// How long an outcome waits for others. Each write costs the leader a pass over the drained tasks.
const GATHER_TIME_MAX: Duration = Duration::from_millis(500);
/// How long the backup target may delay the end of a move.
const SETTLE_TIME_MAX: Duration = Duration::from_secs(10);
/// The least that an inode counts for in a volume's size.
const FILE_BYTES_MIN: u64 = 4096;

impl BackupService {
    /// Runs the transfers that are due while this manager leads, and cancels all others.
    pub(crate) async fn move_volumes(
        self,
        mut term: watch::Receiver<Option<u64>>,
        stop: CancellationToken,
    ) {
        let mut writes = self.control.0.group.reader().watch();
        let [small, large] =
            [SMALL_TRANSFERS_MAX, LARGE_COPIES_MAX].map(Semaphore::new).map(Arc::new);
        let (sender, mut ended) = mpsc::channel(1);
        let (mut running, mut outcomes) = (BTreeMap::new(), Vec::<(Transfer, Outcome)>::new());
        let mut store_at = Instant::now();
        loop {
            writes.mark_unchanged();
            let leads = term.borrow_and_update().is_some();
            let due = if leads { volume_moves::due(&self.control.view()) } else { Vec::new() };
            let due = BTreeSet::from_iter(due);
            running.retain(|transfer, _| due.contains(transfer));
            outcomes.retain(|(transfer, _)| due.contains(transfer));
            for transfer in due {
                running.entry(transfer).or_insert_with_key(|transfer| {
                    let lanes = if transfer.is_small { &small } else { &large };
                    let work =
                        self.clone().transfer(transfer.clone(), lanes.clone(), sender.clone());
                    AbortOnDropHandle::new(tokio::spawn(skep_api::boxed(work)))
                });
            }
            loop {
                tokio::select! {
                    biased;
                    () = stop.cancelled() => return,
                    Ok(()) = term.changed() => break,
                    () = sleep_until(store_at), if !outcomes.is_empty() => {
                        Box::pin(self.store(&outcomes)).await;
                        store_at = Instant::now() + GATHER_TIME_MAX;
                        break;
                    }
                    Some(outcome) = ended.recv() => {
                        if outcomes.is_empty() {
                            store_at = Instant::now() + GATHER_TIME_MAX;
                        }
                        outcomes.push(outcome);
                        if outcomes.len() >= running.len() {
                            store_at = Instant::now();
                        }
                    }
                    Ok(()) = writes.changed(), if leads => break,
                }
            }
        }
    }

    /// An outcome that is not stored stays due, and is stored again.
    async fn store(&self, outcomes: &[(Transfer, Outcome)]) {
        let changes = volume_moves::conclude(&self.control.view(), outcomes);
        if !changes.is_empty()
            && let Err(error) = self.control.0.group.propose(changes).await
        {
            tracing::debug!(%error, "cannot record the outcome of a volume's copy");
        }
    }

    async fn transfer(
        self,
        transfer: Transfer,
        lanes: Arc<Semaphore>,
        ended: mpsc::Sender<(Transfer, Outcome)>,
    ) {
        let mut outcome = Ok(Load::default());
        for _ in 0..ATTEMPTS_MAX {
            outcome = Box::pin(self.attempt(&transfer, &lanes)).await;
            let Err(error) = &outcome else { break };
            tracing::warn!(volumes = ?transfer.volumes, %error, "cannot copy a volume");
            if error.kind != ErrorKind::Unavailable {
                break;
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
        // The receiver is gone only when the manager stops.
        let _ = ended.send((transfer, outcome.map_err(|error| error.message))).await;
    }

    async fn attempt(&self, transfer: &Transfer, lanes: &Semaphore) -> Result<Load> {
        let (lane, mut load) = (lanes.acquire().await, Load::default());
        for (node, check) in &transfer.checks {
            load = Box::pin(self.check(transfer, *node, check)).await?;
        }
        if transfer.is_trial {
            return Ok(load);
        }
        for name in transfer.volumes.iter().filter(|_| transfer.from != transfer.to) {
            self.copy(transfer, name).await?;
        }
        drop(lane);
        for name in &transfer.volumes {
            let is_reported = |view: &View| view.held_volume(name, transfer.to).is_some();
            self.wait_for(is_reported, "the node has not reported the volume").await?;
            self.backups.renew_volume(&(name.clone(), transfer.to));
        }
        // A branch that stays open is still a problem, and must not keep the tasks stopped.
        let _ = tokio::time::timeout(SETTLE_TIME_MAX, Box::pin(self.settle(transfer))).await;
        Ok(load)
    }

    async fn check(&self, transfer: &Transfer, node: Id<Node>, check: &Check) -> Result<Load> {
        let mut job = pb::VolumeCheckJob::default();
        job.blank.extend(check.blank.iter().cloned());
        job.binds.extend(check.binds.iter().cloned());
        job.is_unused = !transfer.is_trial;
        let ask = async |job| self.jobs.begin(node, Job::CheckVolumes(job)).await?.finish().await;
        if !check.needs_room {
            return ask(job).await.map(|_| Load::default());
        }
        let [bytes, files] = Box::pin(self.measure(transfer)).await?;
        let with_spare = |spare: u64| {
            let mut job = job.clone();
            job.arriving_bytes = Some(bytes.saturating_add(spare));
            job.arriving_files = files.saturating_add(spare / FILE_BYTES_MIN);
            job
        };
        let is_tight = match ask(with_spare(SHARED_BYTES_MAX)).await {
            Err(error) if error.kind == ErrorKind::FailedPrecondition => {
                ask(with_spare(0)).await.map(|_| true)?
            }
            answer => answer.map(|_| false)?,
        };
        Ok(Load { bytes, is_tight })
    }

    /// The bytes and the inodes of the volumes on their source.
    async fn measure(&self, transfer: &Transfer) -> Result<[u64; 2]> {
        let mut job = pb::VolumeCheckJob::default();
        job.measured.extend(transfer.volumes.iter().cloned());
        job.present.clone_from(&job.measured);
        let mut source = self.jobs.begin(transfer.from, Job::CheckVolumes(job)).await?;
        let reply = source.chunk().await?.data;
        source.finish().await?;
        let mut numbers = reply.as_chunks().0.iter().copied().map(u64::from_be_bytes);
        let bytes = numbers.next();
        let bytes = bytes
            .ok_or_else(|| Error::internal("the node has not told the size of its volumes"))?;
        Ok([bytes, numbers.next().unwrap_or_default()])
    }

    /// Accepts the branches that tasks began without their data, as a restore of it does.
    async fn settle(&self, transfer: &Transfer) {
        let nodes = transfer.displaced(&self.control.view());
        for node in nodes {
            for name in &transfer.volumes {
                let mut request = pb::AcceptBranchRequest::default();
                (request.name, request.restored) = (format!("{name}@{node}"), true);
                if let Err(error) = self.backups.accept_branch(request).await {
                    tracing::debug!(volume = name, %error, "cannot accept a branch after a move");
                }
            }
        }
    }

    async fn copy(&self, transfer: &Transfer, name: &str) -> Result<()> {
        let (mut job, from, to) = (pb::VolumeJob::default(), transfer.from, transfer.to);
        job.volume = name.to_owned();
        let mut source = self.jobs.begin(from, Job::MoveVolume(job.clone())).await?;
        (job.receives, job.supersedes) = (true, transfer.supersedes(&self.control.view(), name));
        let target = self.jobs.begin(to, Job::MoveVolume(job)).await?;
        let upload = target.upload.clone();
        let relay = async move {
            loop {
                let chunk = source.chunk().await?;
                let is_last = chunk.end;
                if upload.send(chunk).await.is_err() || is_last {
                    return Ok::<_, Error>(());
                }
            }
        };
        tokio::try_join!(relay, target.finish()).map(drop).map_err(|error| match error.kind {
            ErrorKind::Unavailable => Error::new(error.kind, "lost the connection to a node"),
            _ => error,
        })
    }
}
