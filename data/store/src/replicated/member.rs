//! This node as a running member of the group, and what it does with stores while it leads.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use skep_api::{StoreIdentity, StoreTable, abort_on_panic};
use skep_data_core::fence::{self, Job};
use skep_data_core::member::Owner;
use skep_replication::{Group, GroupError, Leadership, Proposal, Term};
use skep_storage::{StoreError, StoreResult};
use skep_wal::StoreFile;
use skep_wire::pb;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use super::StoreId;
use super::entry::{Change, Description, Entry};
use super::machine::Machine;
use super::mount::Mount;
use crate::call::failed;
use crate::capture::{CheckpointGate, Follower};
use crate::home::directory::encode_successor;
use crate::home::{Home, TABLE_WAIT};

pub(super) struct Member {
    pub(super) owner: Owner,
    pub(super) group: Group,
    pub(super) machine: Machine,
    /// Runs SQLite in the mounts' directories.
    pub(super) home: Arc<Home>,
    leadership: watch::Receiver<Leadership>,
    mounts: Mutex<BTreeMap<StoreId, Arc<Mount>>>,
    /// What managers call the stores that they list.
    identities: Mutex<BTreeMap<StoreId, StoreIdentity>>,
    /// Held from reading a description to committing its replacement.
    describing: Arc<tokio::sync::Mutex<()>>,
    /// The stores that a job is receiving or sending, and those that one has just received, with
    /// the time until which their record may still be written.
    pub(super) jobs: watch::Sender<BTreeMap<StoreId, Option<Instant>>>,
    /// The term and revision for which the voters were last found to be the wanted nodes.
    pub(super) settled: Mutex<Option<(Term, u64)>>,
    /// Notified when the membership may have changed.
    pub(super) changed: Notify,
    pub(super) stopping: CancellationToken,
}

/// Keeps a store mounted for one guest connection or job.
pub(super) struct Lease(pub(super) Arc<Mount>);

/// Keeps a store mounted for a follower, which sees only committed rounds.
struct Following(Arc<Mount>);

impl Member {
    pub(super) fn new(owner: Owner, group: Group, machine: Machine, home: Arc<Home>) -> Arc<Self> {
        let (mounts, describing, jobs, settled, changed, stopping) = Default::default();
        let leadership = group.leadership();
        Arc::new(Self {
            owner,
            group,
            machine,
            home,
            leadership,
            mounts,
            identities: Mutex::default(),
            describing,
            jobs,
            settled,
            changed,
            stopping,
        })
    }

    /// The term in which this node leads and has applied the whole log.
    pub(super) fn term(&self) -> Option<Term> {
        self.leadership.borrow().own_term.filter(|_| !self.stopping.is_cancelled())
    }

    /// Refuses to let a store grow into the disk reserve of a majority of the members.
    pub(super) fn check_room(&self) -> StoreResult<()> {
        let message = "the disk is down to its reserve on too many of the nodes that hold copies";
        self.group.has_room().then_some(()).ok_or_else(|| StoreError::Full(message.to_owned()))
    }

    /// Mounts a store. `None` if this node cannot serve it at the moment.
    pub(super) async fn lease(self: &Arc<Self>, id: StoreId) -> StoreResult<Option<Lease>> {
        loop {
            let Some(term) = self.term() else { return Ok(None) };
            let is_fenced = self.description(id).map(|it| it.is_fenced());
            let copy = match (is_fenced, self.machine.0.get(id)) {
                (Some(true), _) => return Ok(None),
                (Some(false), Some(copy)) => copy,
                // A later leader may have created it.
                _ if self.group.read_barrier(term).await.is_err() => return Ok(None),
                _ if self.was_deleted(id).await => return Ok(None),
                _ => {
                    return Err(failed(
                        "the store is missing from the nodes that replicate it; \
                         adopt a copy if `skep store ls` shows one, or else restore it with \
                         `skep store restore` or `skep store import --force` on a manager",
                    ));
                }
            };
            let mount = {
                let mut mounts = self.mounts.lock();
                let Some(rules) = Rules::of(&self.home.table.borrow(), id) else { return Ok(None) };
                let mount = mounts.entry(id).or_insert_with(|| {
                    let mount = Arc::new(Mount::new(self.clone(), (id, copy), term, rules.tenant));
                    mount.allow(rules.bytes_max);
                    tokio::spawn(abort_on_panic(mount.clone().run()));
                    mount
                });
                mount.clone()
            };
            match Lease::new(&mount) {
                Some(lease) => {
                    let is_ready = mount.opened().await? && self.name(term, id).await.is_ok();
                    return Ok(is_ready.then_some(lease));
                }
                None => mount.closed.cancelled().await,
            }
        }
    }

    /// Commits a new store's name before its first call: after a restore, managers take data without
    /// a name for unused, and may serve its predecessor again.
    async fn name(&self, term: Term, id: StoreId) -> StoreResult<()> {
        let is_unnamed = self.description(id).is_some_and(|it| it.identity.name.is_empty());
        let identity = self.identities.lock().get(&id).filter(|_| is_unnamed).cloned();
        let Some(identity) = identity else { return Ok(()) };
        Box::pin(self.describe(term, id, move |it| it.identity = identity)).await
    }

    /// Whether a store without a copy was deleted, and not lost. After an import, a restore or a
    /// conversion, the job that deletes it can arrive before the table that names its replacement.
    async fn was_deleted(&self, id: StoreId) -> bool {
        let mut table = self.home.table.subscribe();
        timeout(TABLE_WAIT, table.wait_for(|table| !table.hosted.contains_key(&id))).await.is_ok()
    }

    /// A follower of the store's committed pages.
    pub(super) async fn follow(self: &Arc<Self>, id: StoreId) -> StoreResult<Follower> {
        let lease = self.lease(id).await?.ok_or_else(not_serving)?;
        let mount = &lease.0;
        self.group.read_barrier(mount.term).await.map_err(|_| not_serving())?;
        mount.usage.lock().followers += 1;
        let following = Arc::new(Following(mount.clone()));
        let follower = mount.source.get().ok_or_else(not_serving)?.follow().await?;
        Ok(follower.gated(following))
    }

    /// Serves the stores of `table`, except those that are moving out.
    pub(super) fn set_table(&self, mut table: StoreTable) {
        let mounts = self.mounts.lock();
        let catalog = self.machine.0.catalog.borrow();
        let is_fenced = |id: &StoreId| {
            catalog.get(id).and_then(Option::as_ref).is_some_and(Description::is_fenced)
        };
        table.hosted.retain(|id, _| !is_fenced(id));
        drop(catalog);
        // SQLite then refuses what the mount would, without closing the store.
        for (id, hosted) in &mut table.hosted {
            let quota = table.quotas.get(id).map_or(u64::MAX, |tenant| tenant.disk_bytes);
            hosted.size_bytes = hosted.size_bytes.min(quota);
        }
        for (id, mount) in mounts.iter() {
            match Rules::of(&table, *id) {
                Some(rules) if rules.tenant != mount.tenant => mount.end.cancel(),
                Some(rules) => mount.allow(rules.bytes_max),
                None => {}
            }
        }
        // They go into the copies' descriptions, and not to the home.
        *self.identities.lock() = std::mem::take(&mut table.identities);
        self.home.set_table(table);
    }

    pub(super) fn description(&self, id: StoreId) -> Option<Description> {
        self.machine.0.catalog.borrow().get(&id)?.clone()
    }

    /// Changes the description of a complete store. It runs to its end even if it is cancelled, so
    /// that the next change never starts from a description that is about to be replaced.
    pub(super) async fn describe(
        &self,
        term: Term,
        id: StoreId,
        edit: impl FnOnce(&mut Description),
    ) -> StoreResult<()> {
        let turn = self.describing.clone().lock_owned().await;
        let mut description = self.description(id).ok_or_else(|| failed("the store is gone"))?;
        edit(&mut description);
        let entry = Entry { store: id, change: Change::Describe(description) }.encode();
        let group = self.group.clone();
        let committed = tokio::spawn(async move {
            let _turn = turn;
            group.propose(term, entry).await?.await
        });
        committed.await.map_err(failed)?.map(drop).map_err(not_replicated)
    }

    /// Lifts the fence of the store whose move to `successor` can no longer complete.
    pub(super) async fn resume(&self, term: Term, successor: StoreId) -> StoreResult<()> {
        let is_meant = move |it: &Description| fence::is_lifted(it.successor, successor);
        let fenced = {
            let catalog = self.machine.0.catalog.borrow();
            catalog.iter().find(|(_, it)| it.as_ref().is_some_and(is_meant)).map(|(id, _)| *id)
        };
        let Some(id) = fenced else { return Ok(()) };
        self.describe(term, id, |it| it.successor = it.successor.filter(|_| !is_meant(it))).await
    }

    /// The stores, without their sizes.
    pub(super) fn list(&self) -> Vec<pb::StoreFiles> {
        let jobs = self.jobs.borrow().clone();
        let catalog = self.machine.0.catalog.borrow();
        let files = |(id, description): (&StoreId, &Option<Description>)| pb::StoreFiles {
            fresh: jobs.contains_key(id),
            ..describe_files(*id, description.clone())
        };
        catalog.iter().map(files).collect()
    }

    /// The complete stores, with the fences that managers are to settle.
    pub(super) fn report(&self) -> Vec<pb::StoreFiles> {
        // A job cannot fence or complete its store while the catalog is borrowed.
        let catalog = self.machine.0.catalog.borrow();
        let jobs = self.jobs.borrow().clone();
        let files = |(id, description): (&StoreId, &Option<Description>)| {
            let mut description = description.clone()?;
            let job = if jobs.get(id) == Some(&None) { Job::Running } else { Job::Absent };
            description.successor = fence::next_step(description.successor, job).reported();
            let fresh = jobs.contains_key(id);
            Some(pb::StoreFiles { fresh, ..describe_files(*id, Some(description)) })
        };
        catalog.iter().filter_map(files).collect()
    }

    /// Deletes a store on all members.
    pub(super) async fn remove(&self, term: Term, id: StoreId) -> StoreResult<()> {
        self.commit(term, id, Change::Remove).await?;
        let mount = self.mounts.lock().get(&id).cloned();
        if let Some(mount) = mount {
            mount.end.cancel();
            mount.closed.cancelled().await;
        }
        Ok(())
    }

    pub(super) async fn commit(&self, term: Term, id: StoreId, change: Change) -> StoreResult<()> {
        let committed = async { self.propose(term, id, change).await?.await };
        committed.await.map(drop).map_err(not_replicated)
    }

    pub(super) async fn propose(
        &self,
        term: Term,
        store: StoreId,
        change: Change,
    ) -> Result<Proposal, GroupError> {
        self.group.propose(term, Entry { store, change }.encode()).await
    }

    /// Called by a mount that has closed.
    pub(super) fn forget(&self, id: StoreId) {
        self.mounts.lock().remove(&id);
    }

    /// Hands over the leadership, and closes all stores.
    pub(super) async fn stop(&self) {
        self.stopping.cancel();
        self.group.stop().await;
        let mounts = Vec::from_iter(self.mounts.lock().values().cloned());
        mounts.iter().for_each(|mount| mount.end.cancel());
        for mount in mounts {
            mount.closed.cancelled().await;
        }
    }
}

/// What the daemon enforces for a mounted store.
struct Rules {
    tenant: Option<String>,
    bytes_max: u64,
}

impl Rules {
    fn of(table: &StoreTable, id: StoreId) -> Option<Self> {
        let hosted = table.hosted.get(&id)?;
        let tenant = hosted.tenant.as_ref().map(|tenant| tenant.id.clone());
        Some(Self { tenant, bytes_max: hosted.size_bytes })
    }
}

impl Lease {
    fn new(mount: &Arc<Mount>) -> Option<Self> {
        let mut usage = mount.usage.lock();
        (!mount.end.is_cancelled()).then(|| {
            usage.sessions += 1;
            Self(mount.clone())
        })
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let mut usage = self.0.usage.lock();
        usage.sessions -= 1;
        usage.used_at = Some(Instant::now());
    }
}

#[skep_async_impl::async_impl]
impl CheckpointGate for Following {
    async fn before(&self, file: StoreFile, position: u64) -> bool {
        self.0.before(file, position).await
    }

    async fn after(&self, _: StoreFile) {}

    async fn check_pages(&self, segment: &skep_wal::Segment) -> StoreResult<()> {
        self.0.check_pages(segment).await
    }

    async fn is_authoritative(&self) -> bool {
        self.0.is_authoritative().await
    }
}

impl Drop for Following {
    fn drop(&mut self) {
        self.0.usage.lock().followers -= 1;
    }
}

/// A store as managers are told about it.
pub(super) fn describe_files(id: StoreId, description: Option<Description>) -> pb::StoreFiles {
    let incomplete = description.is_none();
    let Description { identity, successor } = description.unwrap_or_default();
    pb::StoreFiles {
        id: id.to_string(),
        name: identity.name,
        swarm: identity.swarm,
        tenant: identity.tenant,
        incomplete,
        fence: successor.map(encode_successor),
        ..Default::default()
    }
}

pub(super) fn not_serving() -> StoreError {
    failed("the node does not serve the replicated store at the moment; try again")
}

pub(super) fn not_replicated(error: GroupError) -> StoreError {
    failed(format!("the change was not replicated: {error}"))
}
