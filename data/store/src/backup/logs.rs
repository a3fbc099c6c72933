//! The logs of one generation.
//!
//! One loop collects rounds from the follower, and another uploads what has been collected. So a
//! slow or failed upload does not coarsen the points to which the store can be restored, until the
//! buffer is full. From then on the follower only notes which pages have changed.

use std::convert::Infallible;
use std::time::Duration;

use parking_lot::Mutex;
use skep_api::{Error, ErrorKind, Result, Time};
use skep_wal::{Mark, ObjectHeader, Segment, encode_commit_time};
use tokio::sync::{Notify, OwnedSemaphorePermit};
use tokio::time::{Instant, sleep_until};

use super::BUFFERED_BYTES_MAX;
use super::position::{Position, commit_time};
use super::uploader::{Chain, LeaderClock, Retry, Uploader, internal, object_id};
use crate::call::failed;
use crate::capture::Follower;
use crate::sqlite::database::blocking;

/// The time between two rounds of a store that keeps changing.
const PERIOD: Duration = Duration::from_secs(1);
/// After a quiet time, this many rounds follow each other at once. Occasional writes can then be
/// restored one by one.
const ROUND_BURST_MAX: u32 = 10;
/// The size at which a log is uploaded without waiting. It is kept in memory for retries.
const LOG_BYTES_MAX: usize = 8 << 20;

struct Logs<'a> {
    uploader: &'a Uploader,
    buffer: Mutex<Buffer>,
    /// Notified when the buffer should be uploaded, and when it has been emptied.
    filled: Notify,
    emptied: Notify,
}

#[derive(Default)]
struct Buffer {
    log: Log,
    /// The state of the store after `log`, if that is a commit.
    mark: Option<Mark>,
    /// The last request for a backup that is covered once `log` is uploaded.
    covered: Time,
    /// Since when there are changes that are not collected, and that are being uploaded.
    uncollected_since: Option<Instant>,
    uploading_since: Option<Instant>,
}

#[derive(Default)]
struct Log {
    pieces: Vec<Piece>,
    bytes: usize,
    /// The time of its oldest change.
    since: Option<Instant>,
}

struct Piece {
    segment: Segment,
    /// Present for a commit.
    committed_at: Option<std::time::Instant>,
    _memory: Option<OwnedSemaphorePermit>,
}

/// Uploads logs until the generation cannot go on, and returns the reason. Notifies `snapshot_due`
/// when a new generation should begin.
pub(super) async fn upload(uploader: &Uploader, chain: Box<Chain>, snapshot_due: &Notify) -> Error {
    let Chain { position, follower, is_saved, began } = *chain;
    let uncollected_since = Some(began);
    let buffer = Mutex::new(Buffer { mark: position.mark, uncollected_since, ..Buffer::default() });
    let logs = Logs { uploader, buffer, filled: Notify::new(), emptied: Notify::new() };
    let generation = position.generation.clone();
    let mut void = uploader.shared.client.void();
    let voided = async {
        // The client keeps the sender.
        let _ = void.wait_for(|void| void.contains(&generation)).await;
    };
    tokio::select! {
        Err(error) = logs.collect(follower) => error,
        Err(error) = logs.send(position, is_saved, snapshot_due) => error,
        () = voided => internal("the leader no longer accepts its generation"),
    }
}

impl Logs<'_> {
    async fn collect(&self, mut follower: Follower) -> Result<Infallible> {
        let mut next_round = Instant::now();
        let client = &self.uploader.shared.client;
        let mut plan = client.plan();
        loop {
            // A round ends at a commit no earlier than the last one before it began. So it covers a
            // request that is known by now, however busy the store is.
            let (request, began) = (client.last_request(), Instant::now());
            let covered = self.update(|buffer| {
                buffer.uncollected_since.get_or_insert(began);
                buffer.covered
            });
            if request != covered {
                follower.check_authority().await.map_err(internal)?;
            }
            let is_changed = self.collect_round(&mut follower).await?;
            self.update(|buffer| {
                buffer.mark = follower.mark();
                buffer.covered = request;
                // Changes may have arrived during the round.
                buffer.uncollected_since = is_changed.then_some(began);
            });
            self.filled.notify_one();
            if is_changed {
                let earliest = Instant::now().checked_sub(PERIOD * ROUND_BURST_MAX);
                next_round = earliest.map_or(next_round, |it| it.max(next_round)) + PERIOD;
                sleep_until(next_round).await;
            }
            tokio::select! {
                () = follower.wait() => {}
                Ok(()) = plan.changed() => {}
            }
        }
    }

    /// Returns whether there was one.
    async fn collect_round(&self, follower: &mut Follower) -> Result<bool> {
        loop {
            let mut memory = self.reserve().await?;
            let Some(segment) = follower.poll().await.map_err(internal)? else { return Ok(false) };
            let bytes = segment.as_bytes().len();
            let is_commit = segment.is_commit();
            let committed_at = is_commit.then(|| follower.committed_at());
            let mut buffer = self.buffer.lock();
            buffer.log.pieces.push(Piece { segment, committed_at, _memory: memory.split(bytes) });
            buffer.log.bytes += bytes;
            buffer.log.since = buffer.log.since.or(buffer.uncollected_since);
            buffer.mark = None;
            if is_commit {
                return Ok(true);
            }
        }
    }

    /// Waits until there is room for a segment, in this log and on the node.
    async fn reserve(&self) -> Result<OwnedSemaphorePermit> {
        while self.is_full() {
            self.filled.notify_one();
            self.emptied.notified().await;
        }
        let memory = &self.uploader.shared.memory;
        if let Ok(permit) = memory.clone().try_acquire_many_owned(Segment::BYTES_MAX as u32) {
            return Ok(permit);
        }
        // The memory may all be held by unfinished rounds.
        self.filled.notify_one();
        memory.clone().acquire_many_owned(Segment::BYTES_MAX as u32).await.map_err(internal)
    }

    fn is_full(&self) -> bool {
        self.buffer.lock().log.bytes >= LOG_BYTES_MAX
    }

    async fn send(
        &self,
        mut position: Position,
        is_saved: bool,
        snapshot_due: &Notify,
    ) -> Result<Infallible> {
        if is_saved {
            Box::pin(self.uploader.confirm_resumed(&position)).await?;
        }
        // The mark in the position's file, if there is one.
        let mut saved = position.mark.filter(|_| is_saved);
        loop {
            self.filled.notified().await;
            let began = Instant::now();
            let (log, covered) = self.update(|buffer| {
                position.mark = buffer.mark;
                buffer.uploading_since = buffer.log.since;
                (std::mem::take(&mut buffer.log), buffer.covered)
            });
            self.emptied.notify_one();
            let is_complete_round = log.pieces.last().is_some_and(|it| it.segment.is_commit());
            if !log.pieces.is_empty() {
                if saved.take().is_some() {
                    self.on_disk(Position::invalidate).await?;
                }
                let now = Box::pin(self.send_log(&mut position, log)).await?;
                self.uploader.report(|progress| {
                    progress.position = position.header.sequence;
                    progress.error = None;
                });
                self.update(|buffer| buffer.uploading_since = None);
                if position.needs_snapshot(now) {
                    snapshot_due.notify_one();
                }
            }
            self.uploader.report(|progress| progress.covered = covered);
            if position.mark.is_some() && position.mark != saved {
                let copy = Box::new(position.clone());
                // Without the file, a restart costs only a new snapshot.
                if self.on_disk(move |directory| copy.save(directory)).await.is_ok() {
                    saved = position.mark;
                }
            }
            if is_complete_round && !self.is_full() {
                self.pause(began, covered).await;
            }
        }
    }

    /// Waits until the upload period is over, a backup is requested, or memory runs short.
    async fn pause(&self, began: Instant, covered: Time) {
        let shared = &self.uploader.shared;
        sleep_until(began + PERIOD).await;
        while began.elapsed() < shared.client.upload_period()
            && shared.client.last_request() == covered
            && shared.memory.available_permits() > BUFFERED_BYTES_MAX / 2
            && !self.is_full()
        {
            tokio::time::sleep(PERIOD).await;
        }
    }

    /// Uploads a log, however often it fails. Returns the leader's date.
    async fn send_log(&self, position: &mut Position, log: Log) -> Result<Time> {
        let header = position.header.next(object_id()?);
        self.uploader.record_log(position, header.sequence).await?;
        let mut retry = Retry::new();
        // Each attempt must send the same bytes, so the first one's clock dates the commits.
        let mut clock = None;
        loop {
            match self.attempt(position, &header, &log, &mut clock).await {
                Ok((committed, now)) => {
                    position.committed = committed;
                    position.add_log(header, log.bytes as u64);
                    return Ok(now);
                }
                Err(error) if error.kind == ErrorKind::NotFound => return Err(error),
                Err(error) => self.uploader.back_off(&mut retry, &error).await,
            }
        }
    }

    /// Returns the time of the last commit, and the leader's date.
    async fn attempt(
        &self,
        position: &Position,
        header: &ObjectHeader,
        log: &Log,
        clock: &mut Option<LeaderClock>,
    ) -> Result<(Time, Time)> {
        let client = &self.uploader.shared.client;
        let mut upload =
            client.log(self.uploader.id, &position.generation, header.sequence).await?;
        let now = upload.time();
        if position.is_ahead_of(now) {
            // These commits would be dated just after the previous one, and hide its state.
            return Err(Error::not_found("the leader's clock went back"));
        }
        let clock = *clock.get_or_insert_with(|| LeaderClock::of(&upload));
        let mut committed = position.committed;
        upload.write(&header.encode()).await?;
        for piece in &log.pieces {
            upload.write(piece.segment.as_bytes()).await?;
            if let Some(moment) = piece.committed_at {
                committed = commit_time(clock.date_of(moment), committed);
                upload.write(&encode_commit_time(committed)).await?;
            }
        }
        upload.finish().await?;
        Ok((committed, now))
    }

    /// Changes the buffer, and reports the age of the oldest change that is not uploaded.
    fn update<T>(&self, change: impl FnOnce(&mut Buffer) -> T) -> T {
        let mut buffer = self.buffer.lock();
        let outcome = change(&mut buffer);
        let oldest = buffer.uploading_since.or(buffer.log.since).or(buffer.uncollected_since);
        self.uploader.report(|progress| progress.pending_since = oldest);
        outcome
    }

    async fn on_disk(
        &self,
        work: impl FnOnce(&std::path::Path) -> std::io::Result<()> + Send + 'static,
    ) -> Result<()> {
        let directory = self.uploader.shared.home.directory(self.uploader.id);
        blocking(move || work(&directory).map_err(failed)).await.map_err(internal)
    }
}
