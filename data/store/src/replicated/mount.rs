//! A store that the leader has open in SQLite, for at most one term.
//!
//! SQLite runs in a disposable directory, and commits to its own log there before the group does.
//! The mount proposes those pages in rounds, one at a time, so the writes that arrive during one
//! round share the next. [`Mount::confirm`] holds a response until all that it may have seen is
//! committed. Whatever ends the mount closes SQLite and deletes the directory with its logs, so the
//! next mount starts from the committed copy.
//!
//! The directory has hard links to the copy's files, which SQLite changes only in checkpoints of
//! committed pages. A tenant's process could write them at any time, so it gets private files.
//! Either way, SQLite checks the pages that it reads against [`PageSums`] in the directory.
//! Damage to one of its logs ends the mount, which loses nothing that the group has committed.

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{fs, io};

use parking_lot::Mutex;
use skep_api::Bytes;
use skep_replication::{GroupError, Term};
use skep_sqlite_limits::PageSums;
use skep_storage::{DiskReserve, StoreError, StoreResult};
use skep_wal::{Segment, StoreFile};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::copy::{Holder, Trust};
use super::entry::{Batch, Change};
use super::index::create_directory;
use super::machine::SharedCopy;
use super::member::Member;
use super::verify::damaged;
use super::{StoreId, on_disk};
use crate::call::{failed, time_limit};
use crate::capture::{CheckpointGate, Follower, Source};
use crate::home::directory::remove_directory;
use crate::sqlite::database::free_bytes;

/// A store that no call has used for this long, or up to twice as long, is only files again.
const IDLE_TIME: Duration = Duration::from_secs(5);
/// A tenant's private files are kept longer, because creating them copies the whole store.
const PRIVATE_IDLE_TIME: Duration = Duration::from_secs(600);
/// How often a call that waits for a large round gets more time, if the round advances.
const EXTEND_PERIOD: Duration = Duration::from_secs(2);
/// How long calls wait for a damaged copy to be repaired, or for another member to take over.
const REPAIR_WAIT: Duration = Duration::from_secs(5);

pub(super) struct Mount {
    id: StoreId,
    pub(super) term: Term,
    /// The ID of the tenant whose process opens the files.
    pub(super) tenant: Option<String>,
    member: Arc<Member>,
    copy: SharedCopy,
    /// The capture that further followers read, once the mount is open.
    pub(super) source: OnceLock<Source>,
    progress: watch::Sender<Progress>,
    /// The rounds whose last part was proposed, or is about to be.
    proposed: AtomicU64,
    /// The scans for a new round that have begun, and the signal that a call waits for another.
    scans: AtomicU64,
    scan_wanted: Notify,
    /// The parts that were proposed.
    parts: AtomicU64,
    /// The size that each file may reach. It never falls, because SQLite may have used an older limit.
    bytes_max: [AtomicU64; 2],
    /// The size of each file after the last part.
    lengths: [AtomicU64; 2],
    /// Whether an error of SQLite has started a check.
    is_suspected: AtomicBool,
    /// Why SQLite has no checksums. Its writes could then spread damage, and are refused.
    unchecked: OnceLock<StoreError>,
    /// A tenant's private files, opened before its process could replace them.
    private: [OnceLock<Arc<(fs::File, PageSums)>>; 2],
    pub(super) usage: Mutex<Usage>,
    /// Cancelled when no call may start or go on.
    pub(super) end: CancellationToken,
    /// Cancelled when the directory is gone and no proposal is under way.
    pub(super) closed: CancellationToken,
}

#[derive(Debug, Clone, Default)]
struct Progress {
    is_open: bool,
    /// SQLite's transactions that the group has committed.
    position: u64,
    /// The rounds that hold them.
    rounds: u64,
    /// The last scan whose transactions are all committed.
    scan: u64,
    /// Why the mount ended, if no later transaction can be committed.
    refusal: Option<StoreError>,
}

/// What keeps a mount from ending.
#[derive(Debug, Default)]
pub(super) struct Usage {
    pub(super) sessions: usize,
    pub(super) followers: usize,
    /// When the last session ended, unless the connections were closed since.
    pub(super) used_at: Option<Instant>,
}

/// Why a response must not be sent.
#[derive(Debug, Clone)]
pub(super) enum Unconfirmed {
    /// What the call wrote or saw was discarded.
    Discarded(StoreError),
    /// It may yet be committed.
    Unknown,
}

impl Mount {
    pub(super) fn new(
        member: Arc<Member>,
        (id, copy): (StoreId, SharedCopy),
        term: Term,
        tenant: Option<String>,
    ) -> Self {
        let (source, progress, proposed, parts, bytes_max, usage, end, closed) = Default::default();
        Self {
            id,
            term,
            tenant,
            member,
            copy,
            source,
            progress,
            proposed,
            scans: AtomicU64::new(0),
            scan_wanted: Notify::new(),
            parts,
            bytes_max,
            lengths: Default::default(),
            is_suspected: AtomicBool::new(false),
            unchecked: OnceLock::new(),
            private: Default::default(),
            usage,
            end,
            closed,
        }
    }

    /// Opens the store, replicates its writes until the mount ends, and closes it.
    pub(super) async fn run(self: Arc<Self>) {
        let pin = self.member.home.pin(self.id);
        let mut opened = match Box::pin(self.await_intact()).await {
            Ok(()) => self.open().await.map_err(Unconfirmed::Discarded),
            Err(why) => Err(why),
        };
        let outcome = match &mut opened {
            Ok((base, tail)) => tokio::select! {
                outcome = self.replicate(*base, tail) => outcome,
                never = self.end_when_unused() => match never {},
            },
            Err(why) => Err(why.clone()),
        };
        let mut is_suspect = false;
        if let Err(Unconfirmed::Discarded(error)) = outcome {
            tracing::warn!(store = %self.id, %error, "a replicated store was closed");
            is_suspect = matches!(error, StoreError::Other(_));
            self.progress.send_modify(|progress| progress.refusal = Some(error));
        }
        self.end.cancel();
        drop(opened);
        if let Err(error) = self.close().await {
            tracing::warn!(store = %self.id, %error, "a replicated store's files were not updated");
        }
        if is_suspect {
            let marked = self.member.machine.with_copy(self.id, |copy, _| {
                copy.trust = Trust::Suspect;
                Ok(())
            });
            // It fails if the store was removed.
            let _ = marked.await;
        }
        drop(pin);
        self.member.forget(self.id);
        self.closed.cancel();
    }

    /// Waits until SQLite can open the store. `Ok(false)` if the mount has ended without a reason.
    pub(super) async fn opened(&self) -> StoreResult<bool> {
        self.reach(|progress| progress.is_open).await.map(|_| true).or_else(|why| match why {
            Unconfirmed::Discarded(error) => Err(error),
            Unconfirmed::Unknown => Ok(false),
        })
    }

    /// Marks the beginning of a call, for [`Self::confirm`].
    pub(super) fn begin(&self) -> u64 {
        self.proposed.load(Ordering::SeqCst)
    }

    /// The barrier. Returns once the group has committed every transaction that a call could have
    /// seen, and this node has led at some moment since the call began.
    pub(super) async fn confirm(&self, began: u64) -> Result<(), Unconfirmed> {
        // Only a scan that begins after the call finds all that it wrote or saw.
        let too_early = self.scans.load(Ordering::SeqCst);
        self.scan_wanted.notify_one();
        let Ok(progress) = self.reach(|progress| progress.scan > too_early).await else {
            return Err(self.fate(began).await);
        };
        // A majority has accepted a round that was proposed after the call began.
        if progress.rounds > began {
            return Ok(());
        }
        self.member.group.read_barrier(self.term).await.map_err(|_| Unconfirmed::Unknown)
    }

    /// What became of a call whose mount has ended, or is about to.
    pub(super) async fn fate(&self, began: u64) -> Unconfirmed {
        self.end.cancelled().await;
        let progress = self.progress.borrow().clone();
        // A round that was committed since the call began may hold its writes.
        let refusal = progress.refusal.filter(|_| progress.rounds <= began);
        refusal.map_or(Unconfirmed::Unknown, Unconfirmed::Discarded)
    }

    /// Checks all pages in the background, and then ends the mount, whose own files may be the
    /// damaged ones. The next mount of a tenant's store checks them anyway.
    pub(super) fn suspect(&self) {
        if self.tenant.is_some() {
            self.end.cancel();
        } else if !self.is_suspected.swap(true, Ordering::Relaxed) {
            let (machine, id, end) = (self.member.machine.clone(), self.id, self.end.clone());
            tokio::spawn(skep_api::boxed(async move {
                drop(machine.verify(id).await);
                end.cancel();
            }));
        }
    }

    /// Raises the size that the files may reach.
    pub(super) fn allow(&self, bytes: u64) {
        for max in &self.bytes_max {
            max.fetch_max(bytes, Ordering::Relaxed);
        }
    }

    async fn reach(&self, is_reached: impl Fn(&Progress) -> bool) -> Result<Progress, Unconfirmed> {
        let mut progress = self.progress.subscribe();
        let mut parts = self.parts.load(Ordering::Relaxed);
        loop {
            let is_closed = self.closed.is_cancelled();
            let current = progress.borrow_and_update().clone();
            match current.refusal {
                _ if is_reached(&current) => return Ok(current),
                Some(error) => return Err(Unconfirmed::Discarded(error)),
                None if is_closed => return Err(Unconfirmed::Unknown),
                None => {}
            }
            tokio::select! {
                _ = progress.changed() => {}
                () = self.closed.cancelled() => {}
                () = tokio::time::sleep(EXTEND_PERIOD) => {
                    let before = std::mem::replace(&mut parts, self.parts.load(Ordering::Relaxed));
                    if parts != before || !current.is_open {
                        time_limit::extend();
                    }
                }
            }
        }
    }

    fn directory(&self) -> PathBuf {
        self.member.home.directory(self.id)
    }

    /// Checks the copy if that is due, and waits for the repair of any damage.
    async fn await_intact(&self) -> Result<(), Unconfirmed> {
        let (machine, id) = (&self.member.machine, self.id);
        let intact = async {
            let is_due = machine.with_copy(id, |copy, copies| {
                copy.settle(&copies.index)?;
                copy.watch_files()?;
                Ok(copy.needs_check() || copy.state.is_torn())
            });
            if (is_due.await? || self.tenant.is_some()) && !machine.0.is_damaged(id) {
                machine.verify(id).await?;
            }
            let mut stores = machine.0.damaged_stores.subscribe();
            let repaired = stores.wait_for(|stores| !stores.contains(&id));
            let is_repaired = tokio::time::timeout(REPAIR_WAIT, repaired).await.is_ok();
            is_repaired.then_some(()).ok_or_else(damaged)
        };
        let mut leadership = self.member.group.leadership();
        tokio::select! {
            outcome = intact => outcome.map_err(|error| Unconfirmed::Discarded(cannot_open(error))),
            () = self.end.cancelled() => Err(Unconfirmed::Unknown),
            _ = leadership.wait_for(|now| now.own_term != Some(self.term)) => Err(Unconfirmed::Unknown),
        }
    }

    /// Creates the directory. Returns the version that it has, and the follower of its commits.
    async fn open(self: &Arc<Self>) -> StoreResult<(u64, Follower)> {
        let this = self.clone();
        let copies = &self.member.machine;
        let created = copies.run(move |copies| {
            let (source, version, shapes, sums) = {
                let mut copy = this.copy.lock();
                copy.abort();
                if copy.is_gone {
                    return Err(io::Error::other("it was removed"));
                }
                copies.check(copy.redo(&copies.index))?;
                if copies.is_damaged(this.id) {
                    return Err(damaged());
                }
                let sums = [copy.sums[0].all()?, copy.sums[1].all()?];
                copy.holder = Some(Holder::Leading(this.term.number));
                (copy.directory.clone(), copy.state.version, copy.shapes(), sums)
            };
            let directory = this.directory();
            remove_directory(&directory)?;
            create_directory(&directory)?;
            for file in StoreFile::ALL {
                let (from, to) = (source.join(file.name()), directory.join(file.name()));
                let bytes = from.metadata()?.len();
                this.bytes_max[file.index()].fetch_max(bytes, Ordering::Relaxed);
                this.lengths[file.index()].store(bytes, Ordering::Relaxed);
                match this.tenant {
                    Some(_) => copy_file(&from, &to, bytes, this.member.home.reserve)?,
                    None => fs::hard_link(from, &to)?,
                }
                let n = file.index();
                match PageSums::create(&to, shapes[n].page_size, &sums[n]) {
                    Ok(sums) if this.tenant.is_some() => {
                        drop(this.private[n].set(Arc::new((fs::File::open(&to)?, sums))))
                    }
                    Ok(_) => {}
                    // A full disk must not prevent reads.
                    Err(error) => {
                        tracing::warn!(store = %this.id, %error, "reads are not checked");
                        let message = format!("the leader's disk is full or faulty: {error}");
                        this.unchecked.get_or_init(|| StoreError::Full(message));
                    }
                }
            }
            if this.tenant.is_some() {
                this.copy.lock().holder = None;
            }
            Ok(version)
        });
        let version = created.await.map_err(cannot_open)?;
        let tail = self.member.home.tail(self.id, self.clone()).await?;
        self.source.get_or_init(|| tail.source());
        self.progress.send_modify(|progress| progress.is_open = true);
        Ok((version, tail))
    }

    /// Proposes each round of `tail`. Never returns while a round's outcome is open in this term,
    /// because the next mount starts from the copy's version.
    async fn replicate(&self, mut base: u64, tail: &mut Follower) -> Result<(), Unconfirmed> {
        let mut part = 0;
        let mut scan = 0;
        loop {
            let next = async {
                match part {
                    0 => self.begin_round(tail, &mut scan).await,
                    _ => tail.next().await,
                }
            };
            let segment = tokio::select! {
                biased;
                () = self.end.cancelled() => return Ok(()),
                segment = next => segment.map_err(Unconfirmed::Discarded)?,
            };
            self.check(&segment).map_err(Unconfirmed::Discarded)?;
            let is_commit = segment.is_commit();
            self.proposed.fetch_add(u64::from(is_commit), Ordering::SeqCst);
            let batch = Batch { term: self.term.number, base, part, segment };
            let proposal = self.member.propose(self.term, self.id, Change::Write(batch)).await;
            let proposal = proposal.map_err(refusal)?;
            self.parts.fetch_add(1, Ordering::Relaxed);
            if !is_commit {
                part = part.wrapping_add(1);
                continue;
            }
            proposal.await.map_err(|_| Unconfirmed::Unknown)?;
            (base, part) = (base + 1, 0);
            if self.version().await != Some(base) {
                return Err(Unconfirmed::Unknown);
            }
            self.progress.send_modify(|progress| {
                progress.position = tail.position();
                progress.rounds += 1;
                progress.scan = scan;
            });
        }
    }

    /// Waits for the first segment of a round, and sets `scan` to the scan that found it. All earlier
    /// rounds are committed, so a scan that finds nothing releases its calls at once.
    async fn begin_round(&self, tail: &mut Follower, scan: &mut u64) -> StoreResult<Segment> {
        loop {
            tokio::select! {
                biased;
                () = self.scan_wanted.notified() => {}
                () = tail.wait() => {}
            }
            *scan = self.scans.fetch_add(1, Ordering::SeqCst) + 1;
            match tail.poll().await? {
                Some(segment) => return Ok(segment),
                None => self.progress.send_modify(|progress| progress.scan = *scan),
            }
        }
    }

    /// The copy's version, which shows whether it has accepted a round.
    async fn version(&self) -> Option<u64> {
        let version = self.copy.try_lock().map(|copy| copy.state.version);
        let copy = self.copy.clone();
        match version {
            None => on_disk(move || Ok(copy.lock().state.version)).await.ok(),
            version => version,
        }
    }

    /// SQLite keeps to the size limit, but a tenant's process is not trusted to. Nor does SQLite
    /// know about the other members' disks.
    fn check(&self, segment: &Segment) -> StoreResult<()> {
        self.unchecked.get().cloned().map_or(Ok(()), Err)?;
        let bytes = u64::from(segment.file_pages()) * u64::from(segment.page_size());
        let before = self.lengths[segment.file().index()].swap(bytes, Ordering::Relaxed);
        if bytes > before {
            self.member.check_room()?;
        }
        match self.bytes_max[segment.file().index()].load(Ordering::Relaxed) {
            max if bytes <= max => Ok(()),
            max => Err(StoreError::Full(format!("the store exceeds its limit of {}", Bytes(max)))),
        }
    }

    /// Ends the mount with its term, when its copy is damaged, or when nothing uses it.
    async fn end_when_unused(&self) -> Infallible {
        let mut leadership = self.member.group.leadership();
        let idle_time = if self.tenant.is_some() { PRIVATE_IDLE_TIME } else { IDLE_TIME };
        let until_idle = async {
            loop {
                tokio::time::sleep(idle_time).await;
                let has_connections = {
                    let mut usage = self.usage.lock();
                    if usage.sessions > 0
                        || usage.used_at.is_some_and(|at| at.elapsed() < idle_time)
                    {
                        continue;
                    }
                    if usage.followers == 0 {
                        // Under the lock, so that no call gets a mount that is ending.
                        return self.end.cancel();
                    }
                    usage.used_at.take().is_some()
                };
                if has_connections {
                    drop(self.member.home.freeze(self.id, IDLE_TIME).await);
                }
            }
        };
        let mut stores = self.member.machine.0.damaged_stores.subscribe();
        tokio::select! {
            () = until_idle => {}
            _ = stores.wait_for(|stores| stores.contains(&self.id)) => self.end.cancel(),
            _ = leadership.wait_for(|now| now.own_term != Some(self.term)) => self.end.cancel(),
        }
        std::future::pending().await
    }

    async fn close(self: &Arc<Self>) -> io::Result<()> {
        let _closed = self.member.home.close(self.id).await;
        let this = self.clone();
        let released = self.member.machine.run(move |copies| {
            let removed = remove_directory(&this.directory());
            let mut copy = this.copy.lock();
            copy.holder = None;
            copies.check(copy.settle(&copies.index).and_then(|()| copy.watch_files())).and(removed)
        });
        let released = released.await;
        if self.parts.load(Ordering::Relaxed) > self.progress.borrow().rounds {
            // A round may be unfinished. If this fails, the term is over, which drops it too.
            drop(self.member.propose(self.term, self.id, Change::Abort).await);
        }
        released
    }
}

#[skep_async_impl::async_impl]
impl CheckpointGate for Mount {
    async fn before(&self, _: StoreFile, position: u64) -> bool {
        tokio::select! {
            biased;
            // Closing waits for a checkpoint.
            () = self.end.cancelled() => false,
            reached = self.reach(|progress| progress.position >= position) => reached.is_ok(),
        }
    }

    async fn check_pages(&self, segment: &Segment) -> StoreResult<()> {
        let file = segment.file();
        let mut pages = Vec::from_iter(segment.pages().map(|(number, _)| number));
        if let Some(private) = self.private[file.index()].get().cloned() {
            let checked = on_disk(move || {
                let (database, sums) = &*private;
                pages.into_iter().try_for_each(|page| match sums.is_damaged(database, page)? {
                    true => Err(damaged()),
                    false => Ok(()),
                })
            });
            return checked.await.inspect_err(|_| self.suspect()).map_err(failed);
        }
        // Most writes change pages that are new or in the journal, and need no store thread.
        if let Some(copy) = self.copy.try_lock() {
            pages.retain(|page| copy.sums[file.index()].is_in_file(*page));
        }
        if pages.is_empty() || self.tenant.is_some() {
            return Ok(());
        }
        self.member.machine.read_intact(self.id, file, pages).await.map(drop).map_err(failed)
    }

    async fn is_authoritative(&self) -> bool {
        self.member.group.read_barrier(self.term).await.is_ok() && !self.end.is_cancelled()
    }

    async fn after(&self, file: StoreFile) {
        let (copy, holder) = (self.copy.clone(), Holder::Leading(self.term.number));
        let dropped = self.member.machine.run(move |copies| {
            let mut copy = copy.lock();
            match copy.holder == Some(holder) {
                true => copies.check(copy.drop_journal(file, &copies.index)),
                false => Ok(()),
            }
        });
        if let Err(error) = dropped.await {
            tracing::warn!(store = %self.id, %error, "a replicated store's journal was not dropped");
        }
    }
}

fn cannot_open(error: io::Error) -> StoreError {
    failed(format!("cannot open the replicated store: {error}"))
}

/// What it means for waiting calls that a part was not proposed.
fn refusal(error: GroupError) -> Unconfirmed {
    match error {
        GroupError::Disk(why) => Unconfirmed::Discarded(StoreError::Full(format!(
            "the nodes of the replicated store cannot write: {why}"
        ))),
        _ => Unconfirmed::Unknown,
    }
}

fn copy_file(from: &Path, to: &Path, bytes: u64, reserve: DiskReserve) -> io::Result<()> {
    let free = free_bytes(from, reserve).map_err(io::Error::other)?;
    if bytes > free {
        let (bytes, free) = (Bytes(bytes), Bytes(free));
        let message = format!("its node needs {bytes} above its disk reserve, and has {free}");
        return Err(io::Error::other(message));
    }
    fs::copy(from, to).map(drop)
}
