//! The managers' jobs for the group: moving stores into and out of it, and listing them.
//!
//! The group takes part in a move like any home node. Its fence is a committed description, so it
//! binds every later leader.

use std::sync::Arc;
use std::time::Duration;

use skep_api::{Bytes, StoreRecord};
use skep_replication::Term;
use skep_storage::StoreResult;
use skep_wal::{Segment, Snapshot, StoreFile};
use skep_wire::pb;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::entry::{Batch, Change, Description};
use super::inspect::last_change;
use super::member::{Member, not_replicated, not_serving};
use super::{Replicas, StoreId, on_disk, survey};
use crate::call::failed;
use crate::home::Home;
use crate::sqlite::database::{blocking, check_space, free_bytes};
use crate::transfer::streams::JobStreams;
use crate::transfer::{send_and_fence, send_round};

/// How long after a store has arrived its record may still be written.
const FRESH_TIME: Duration = Duration::from_secs(60);
/// The parts of an arriving store that are proposed before their commit is awaited. It bounds the
/// delay that they cause for other stores' writes, and what is left when the move holds calls.
const PARTS_IN_FLIGHT_MAX: u64 = 4;
/// How often managers hear that the check of a copy advances. They wait 30 s for each reply.
const PROGRESS_PERIOD: Duration = Duration::from_secs(1);

/// Marks a store as being received or sent.
struct Running {
    member: Arc<Member>,
    term: Term,
    id: StoreId,
    fresh_until: Option<Instant>,
}

/// Writes a new store into the group.
pub(super) struct Loader {
    job: Running,
    version: u64,
    lengths: [u64; 2],
    is_consistent: bool,
}

impl Replicas {
    /// Deletes a store on all members.
    pub(crate) async fn delete(&self, id: StoreId) -> StoreResult<()> {
        let (member, term) = self.leading()?;
        member.remove(term, id).await
    }

    /// Runs `job` on the store's mounted files, and returns once all that it saw is committed.
    pub(crate) async fn with_files<T, F>(
        &self,
        id: StoreId,
        job: impl FnOnce(Arc<Home>) -> F,
    ) -> StoreResult<T>
    where
        T: Send + 'static,
        F: Future<Output = StoreResult<T>> + Send + 'static,
    {
        self.home.await_listing(id).await;
        let (member, _) = self.leading()?;
        let lease = member.lease(id).await?.ok_or_else(not_serving)?;
        let began = lease.0.begin();
        // The mount closes only after the job's own connections. SQLite knows a database by its
        // inode, and would mix their log with that of the next mount.
        let store = self.home.store(id);
        let user = store.context.users.token();
        if lease.0.end.is_cancelled() {
            return Err(not_serving());
        }
        let job = job(self.home.clone());
        let outcome = tokio::spawn(async move { (job.await, store, user).0 }).await;
        lease.0.confirm(began).await.map_err(|_| not_serving())?;
        outcome.map_err(failed)?
    }

    /// Checks and describes this node's copy, from which a recovery could start.
    pub(crate) async fn find_copy(&self, streams: &mut JobStreams<'_>) -> StoreResult<()> {
        let (age_secs, mut damaged_position) = (self.copy_age().await, 0);
        let _turn = self.directory_turn.lock().await;
        let found = Box::pin(self.survivor()).await.map_err(failed)?;
        let Some((owner, mut position, machine)) = found else { return Ok(()) };
        // A member that has missed the creation of every store has a log, but no data.
        let expects_stores = self.table.borrow().as_ref().is_none_or(|table| {
            !table.group.members.contains(&self.node) || !table.stores.hosted.is_empty()
        });
        if self.serving_term(owner.group).is_none()
            && !survey::has_stores(&machine).await.map_err(failed)?
            && expects_stores
        {
            position = 0;
        }
        let progress = Notify::new();
        let report = async {
            while streams.send_piece(Vec::new()).await.is_ok() {
                sleep(PROGRESS_PERIOD).await;
                progress.notified().await;
            }
        };
        let check = async {
            match self.serving_term(owner.group) {
                Some(_) => Ok(()),
                None => Box::pin(survey::check(&machine, &progress)).await,
            }
        };
        let checked = tokio::select! {
            checked = check => checked,
            () = report => return Err(failed("the job was cancelled")),
        };
        if let Err(error) = checked {
            tracing::warn!(%error, "this node's copy is the last choice for a recovery");
            damaged_position = std::mem::take(&mut position);
        }
        let leads = self.serving_term(owner.group).is_some();
        let group = owner.group.to_string();
        streams.send(pb::GroupCopy { group, position, leads, age_secs, damaged_position }).await
    }

    /// The seconds since this node's copy last changed, by this node's clock alone.
    async fn copy_age(&self) -> u64 {
        let directory = self.member_directory();
        let changed = on_disk(move || Ok(last_change(&directory))).await.ok().flatten();
        let age = changed.and_then(|at| at.elapsed().ok());
        age.map_or(0, |age| age.as_secs().max(1))
    }

    fn leading(&self) -> StoreResult<(Arc<Member>, Term)> {
        let member = self.member().ok_or_else(not_serving)?;
        let term = member.term().ok_or_else(not_serving)?;
        Ok((member, term))
    }

    pub(crate) async fn list(&self) -> StoreResult<pb::StoreFilesList> {
        let (member, term) = self.leading()?;
        member.group.read_barrier(term).await.map_err(not_replicated)?;
        let mut stores = member.list();
        let measured = member.machine.run(move |copies| {
            for files in &mut stores {
                let Some(copy) = files.id.parse().ok().and_then(|id| copies.get(id)) else {
                    continue;
                };
                let directory = copy.lock().directory.clone();
                let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
                files.disk_bytes = entries.filter_map(|it| Some(it.metadata().ok()?.len())).sum();
            }
            Ok(pb::StoreFilesList { stores })
        });
        measured.await.map_err(failed)
    }

    pub(crate) async fn send_store(
        &self,
        id: StoreId,
        successor: Option<StoreRecord>,
        streams: &mut JobStreams<'_>,
    ) -> StoreResult<()> {
        self.home.await_listing(id).await;
        let Some(successor) = successor else {
            return send_round(&mut self.follow(id).await?, streams).await.map(drop);
        };
        let job = Running::begin(self.leading()?, id)?;
        // It is bound to the term, so no other leader has served the store since the follower began.
        let fence = async {
            job.member.describe(job.term, id, |it| it.successor = Some(successor)).await?;
            self.apply_table();
            Ok(())
        };
        send_and_fence(&self.home, id, job.member.follow(id).await?, fence, streams).await
    }

    pub(crate) async fn receive_store(
        &self,
        id: StoreId,
        tenant: String,
        bytes_max: u64,
        streams: &mut JobStreams<'_>,
    ) -> StoreResult<()> {
        let mut loader = Loader::begin(self.leading()?, id).await?;
        loop {
            let chunk = streams.receive().await?;
            if chunk.end {
                return loader.finish(tenant).await;
            }
            loader.write(Segment::from_bytes(chunk.data).map_err(failed)?, bytes_max).await?;
        }
    }

    /// Copies a store that a job has just built in `home`, and that nothing has open.
    pub(crate) async fn load_store(
        &self,
        id: StoreId,
        home: &Home,
        tenant: String,
    ) -> StoreResult<()> {
        let directory = home.directory(id);
        let mut snapshot = on_disk(move || Snapshot::open(directory)).await.map_err(failed)?;
        let mut loader = Loader::begin(self.leading()?, id).await?;
        loop {
            let read = on_disk(move || Ok((snapshot.next().transpose()?, snapshot))).await;
            let (segment, rest) = read.map_err(failed)?;
            let Some(segment) = segment else { return loader.finish(tenant).await };
            snapshot = rest;
            loader.write(segment, u64::MAX).await?;
        }
    }
}

impl Running {
    fn begin((member, term): (Arc<Member>, Term), id: StoreId) -> StoreResult<Self> {
        match member.jobs.send_if_modified(|jobs| jobs.insert(id, None) != Some(None)) {
            true => Ok(Self { member, term, id, fresh_until: None }),
            false => Err(failed("the store is already being moved")),
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.member.jobs.send_modify(|jobs| {
            jobs.remove(&self.id);
            jobs.extend(self.fresh_until.map(|until| (self.id, Some(until))));
        });
    }
}

impl Loader {
    pub(super) async fn begin(leading: (Arc<Member>, Term), id: StoreId) -> StoreResult<Self> {
        let job = Running::begin(leading, id)?;
        if job.member.machine.0.get(id).is_some() {
            return Err(failed("the group already has a store with this ID"));
        }
        job.member.commit(job.term, id, Change::Create).await?;
        Ok(Self { job, version: 0, lengths: [0; 2], is_consistent: false })
    }

    /// Nothing reads an incomplete store, so each segment is a round of its own and needs no journal.
    pub(super) async fn write(&mut self, segment: Segment, bytes_max: u64) -> StoreResult<()> {
        let Running { member, term, id, .. } = &self.job;
        let length = u64::from(segment.file_pages()) * u64::from(segment.page_size());
        let before = std::mem::replace(&mut self.lengths[segment.file().index()], length);
        if self.lengths.iter().sum::<u64>() > bytes_max {
            let left = Bytes(bytes_max);
            return Err(failed(format!("the tenant's disk quota leaves {left} for the store")));
        }
        if length > before {
            member.check_room()?;
            let directory = member.machine.0.index.copy_directory(*id, 0);
            let reserve = member.home.reserve;
            blocking(move || check_space(length - before, free_bytes(&directory, reserve)?))
                .await?;
        }
        self.is_consistent = segment.is_commit();
        let segment = as_commit(&segment).map_err(failed)?;
        let batch = Batch { term: term.number, base: self.version, part: 0, segment };
        let proposal = member.propose(*term, *id, Change::Write(batch)).await;
        let proposal = proposal.map_err(not_replicated)?;
        self.version += 1;
        if self.version.is_multiple_of(PARTS_IN_FLIGHT_MAX) {
            proposal.await.map_err(not_replicated)?;
        }
        Ok(())
    }

    pub(super) async fn finish(mut self, tenant: String) -> StoreResult<()> {
        if !self.is_consistent || StoreFile::ALL.iter().any(|file| self.lengths[file.index()] == 0)
        {
            return Err(failed("the store arrived incomplete"));
        }
        let mut description = Description::default();
        description.identity.tenant = tenant;
        let Running { member, term, id, .. } = &self.job;
        member.commit(*term, *id, Change::Describe(description)).await?;
        member.description(*id).ok_or_else(|| failed("the store was removed meanwhile"))?;
        self.job.fresh_until = Some(Instant::now() + FRESH_TIME);
        Ok(())
    }
}

fn as_commit(segment: &Segment) -> std::io::Result<Segment> {
    let (numbers, pages): (Vec<_>, Vec<_>) = segment.pages().unzip();
    let end = skep_wal::End::Commit;
    Segment::new(segment.file(), segment.file_pages(), &numbers, &pages.concat(), end)
}
