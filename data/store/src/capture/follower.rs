//! A stream of a store's pages. `skep_wal` describes its rounds and commits.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Instant;

use skep_storage::StoreResult;
use skep_wal::{Capture, FollowerId, Mark, Progress, Segment, StoreFile, StoreFiles};
use tokio::sync::watch;

use super::tap::Subscription;
use super::{CheckpointGate, Source};
use crate::call::failed;
use crate::store::captured::CLOSED;

/// A segment, if there is one, the follower's progress with it, and any damaged page.
type Read = (Option<Segment>, Option<Progress>, Option<(StoreFile, u32)>);
type Reading = Pin<Box<dyn Future<Output = StoreResult<Read>> + Send + Sync>>;

/// Receives the pages of a store at its own pace. Cancelling a call loses no segment.
pub(crate) struct Follower {
    subscription: Arc<Subscription>,
    id: FollowerId,
    changes: watch::Receiver<()>,
    /// The read of a cancelled call.
    reading: Option<Reading>,
    /// A segment that was read and has not been returned.
    ready: Option<Segment>,
    /// Whether the last read found nothing.
    is_drained: bool,
    progress: Option<Box<Progress>>,
    /// What is wrong with a plain store's files, and whether that fails this follower.
    damage: Option<String>,
    is_checked: bool,
    /// Must approve each commit.
    commit_gate: Option<Arc<dyn CheckpointGate>>,
    /// The tap's gate, which lasts as long as this follower.
    pub(super) _checkpoint_gate: Option<Arc<dyn CheckpointGate>>,
}

impl Follower {
    /// Adds a follower to a tap with `follow`, which may decline.
    pub(super) async fn add(
        subscription: &Arc<Subscription>,
        follow: impl FnOnce(&mut Capture, &StoreFiles) -> io::Result<Option<FollowerId>>
        + Send
        + 'static,
    ) -> StoreResult<Option<Self>> {
        let tap = subscription.0.clone();
        let changes = tap.changes.subscribe();
        let damage = tap.lost_log.map(|it| format!("{} has lost committed writes", it.log_name()));
        let subscription = subscription.clone();
        // Built on the store's thread, so that it is removed again if this call is cancelled.
        let added = tap.with(move |capture, files| {
            Ok(follow(capture, files)?.map(|id| Self {
                subscription,
                id,
                changes,
                reading: None,
                ready: None,
                is_drained: false,
                progress: capture.progress(id).map(Box::new),
                damage,
                is_checked: true,
                commit_gate: None,
                _checkpoint_gate: None,
            }))
        });
        added.await
    }

    /// Withholds each commit until `gate` approves its position, and fails if it refuses.
    pub(crate) fn gated(mut self, gate: Arc<dyn CheckpointGate>) -> Self {
        self.commit_gate = Some(gate);
        self
    }

    /// Also yields a plain store's damaged pages, so that an export can save what is left.
    pub(crate) fn unchecked(mut self) -> Self {
        self.is_checked = false;
        self
    }

    /// The damage that has failed it, if any.
    pub(crate) fn damage(&self) -> Option<&str> {
        self.damage.as_deref().filter(|_| self.is_checked)
    }

    /// What it reads.
    pub(crate) fn source(&self) -> Source {
        Source(Arc::downgrade(&self.subscription))
    }

    /// The next segment, however long it takes until there is one.
    pub(crate) async fn next(&mut self) -> StoreResult<Segment> {
        loop {
            self.wait().await;
            if let Some(segment) = self.poll().await? {
                return Ok(segment);
            }
        }
    }

    /// The next segment, or `None` if the follower has all that was committed before this call.
    pub(crate) async fn poll(&mut self) -> StoreResult<Option<Segment>> {
        self.finish_read().await?;
        if self.ready.is_none() {
            self.is_drained = false;
            self.changes.mark_unchanged();
            let id = self.id;
            let read = self.subscription.0.clone().with(move |capture, files| {
                let segment = capture.read(files, id)?;
                Ok((segment, capture.progress(id), capture.damage(id)))
            });
            self.reading = Some(Box::pin(read));
            self.finish_read().await?;
            self.is_drained = self.ready.is_none();
        }
        if let Some(damage) = self.damage() {
            return Err(failed(format!(
                "{damage} on the store's node; restore the store from a backup"
            )));
        }
        if let Some((gate, segment)) = self.commit_gate.as_ref().zip(self.ready.as_ref()) {
            gate.check_pages(segment).await?;
        }
        if let Some(gate) = &self.commit_gate
            && let Some(commit) = self.ready.as_ref().filter(|segment| segment.is_commit())
            && !gate.before(commit.file(), self.position()).await
        {
            return Err(failed(CLOSED));
        }
        Ok(self.ready.take())
    }

    /// Fails if another node may have taken over the store before this call.
    pub(crate) async fn check_authority(&self) -> StoreResult<()> {
        match &self.commit_gate {
            Some(gate) if !gate.is_authoritative().await => Err(failed(CLOSED)),
            _ => Ok(()),
        }
    }

    /// Waits until [`Self::poll`] may have something new.
    pub(crate) async fn wait(&mut self) {
        if self.is_drained {
            // It cannot fail: the subscription keeps the sender.
            let _ = self.changes.changed().await;
            self.is_drained = false;
        }
    }

    /// The number of transactions that the last commit covers.
    pub(crate) fn position(&self) -> u64 {
        self.progress.as_ref().map_or(0, |progress| progress.position)
    }

    /// Since when the store has had the state of the last commit, as far as is known.
    pub(crate) fn committed_at(&self) -> Instant {
        self.progress.as_ref().map_or_else(Instant::now, |progress| progress.since)
    }

    /// From where a later follower can resume after the last commit. A gated follower reads a
    /// working copy, which does not outlive it.
    pub(crate) fn mark(&self) -> Option<Mark> {
        self.progress.as_ref().filter(|_| self.commit_gate.is_none()).map(|progress| progress.mark)
    }

    async fn finish_read(&mut self) -> StoreResult<()> {
        let Some(reading) = &mut self.reading else { return Ok(()) };
        let read = reading.await;
        self.reading = None;
        let (segment, progress, damage) = read?;
        if let Some((file, page)) = damage {
            self.damage = Some(format!("page {page} of {} is damaged", file.name()));
        }
        self.ready = segment;
        self.progress = progress.map(Box::new);
        Ok(())
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        let id = self.id;
        drop(self.subscription.0.clone().with(move |capture, _| {
            capture.unfollow(id);
            Ok(())
        }));
    }
}
