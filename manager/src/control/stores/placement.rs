//! Performs the steps that create, import, move and convert stores, in the order that
//! [`skep_data_core::placement`] decides. Dropping any of these futures is as safe as a crash.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use skep_api::{Error, ErrorKind, Id, Node, Quota, Result, StoreHome, StoreRecord, TenantStorage};
use skep_data_core::placement::{Source, Step};
use skep_manager_core::replication::job_node;
use skep_manager_core::{StoreName, StorePlan, View};
use skep_wire::{Job, from_status, pb};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::{Status, Streaming};

use super::reports::decode;
use super::{StoreService, home, info};
use crate::store_jobs::RunningJob;

/// How long a store's first use waits for the nodes' reports after a restore: half of a call's time.
const REPORTS_WAIT: Duration = Duration::from_secs(5);
/// How long new data may take to get its name, which normally needs one table and one sync.
const NAME_WAIT: Duration = Duration::from_secs(10);
/// The pause between two looks for that name, each of which lists the home's directories.
const NAME_PERIOD: Duration = Duration::from_millis(50);

type Upload = BoxStream<'static, std::result::Result<pb::ImportStoreRequest, Status>>;

/// What a placement holds between its steps.
struct Run<'a> {
    service: &'a StoreService,
    plan: StorePlan,
    upload: Upload,
    tenant: Option<TenantStorage>,
    /// Keeps the tenant's other imports and moves out.
    _turn: Option<Arc<()>>,
    /// The size of the tenant's other stores at the new home.
    used_bytes: u64,
    /// Where the new files are. Those for the group are first built on its leader.
    built: StoreRecord,
    /// The old home's job.
    sender: Option<RunningJob>,
}

impl StoreService {
    /// Creates a store on `node`, or in the group. Waits briefly until it is certain that no node
    /// holds its data, and for the group if the store is to be replicated.
    pub(super) async fn create_for_first_use(
        &self,
        name: &StoreName,
        node: Id<Node>,
    ) -> Result<()> {
        let deadline = Instant::now() + REPORTS_WAIT;
        let mut writes = self.control.0.group.reader().watch();
        loop {
            writes.mark_unchanged();
            let plan =
                name.plan_first_use(&self.control.view(), node, &mut self.control.0.ids.lock());
            let may_pass = plan.as_ref().is_err_and(|error| error.kind == ErrorKind::Unavailable);
            if !may_pass || !matches!(timeout_at(deadline, writes.changed()).await, Ok(Ok(()))) {
                return self.place(plan?, stream::empty().boxed()).await.map(drop);
            }
        }
    }

    pub(super) async fn create_empty(
        &self,
        request: pb::PlaceStoreRequest,
    ) -> Result<pb::StoreInfo> {
        let view = self.control.view();
        let name = StoreName::resolve(&view, &request.name)?;
        if name.record(&view).is_some() {
            let message = format!("store {} already exists", request.name);
            return Err(Error::new(ErrorKind::AlreadyExists, message));
        }
        let home = self.chosen_home(&view, &name, &request.node, None)?;
        let plan = name.plan_at(&view, Source::Empty, home, &mut self.control.0.ids.lock())?;
        self.place(plan, stream::empty().boxed()).await
    }

    pub(super) async fn import(
        &self,
        upload: Streaming<pb::ImportStoreRequest>,
    ) -> Result<pb::StoreInfo> {
        let mut upload = upload.boxed();
        let first = next(&mut upload).await?;
        let view = self.control.view();
        let name = StoreName::resolve(&view, &first.name)?;
        let replaced = name.record(&view).filter(|_| first.force);
        let home = self.chosen_home(&view, &name, &first.node, replaced)?;
        let plan =
            name.plan_at(&view, Source::Upload(replaced), home, &mut self.control.0.ids.lock())?;
        self.place(plan, stream::iter([Ok(first)]).chain(upload).boxed()).await
    }

    /// Moves a store while it is in use.
    pub(super) async fn relocate(&self, name: &StoreName, to: StoreHome) -> Result<pb::StoreInfo> {
        let view = self.control.view();
        let from = name.find(&view)?;
        let plan = name.plan_at(&view, Source::Home(from), to, &mut self.control.0.ids.lock())?;
        match home(&view, plan.placement.to) {
            _ if from.home == to => Ok(info(&view, name, from)),
            (host, false) => Err(not_ready(&host)),
            (_, true) => self.place(plan, stream::empty().boxed()).await,
        }
    }

    /// The home of a store that a user creates or replaces.
    fn chosen_home(
        &self,
        view: &View,
        name: &StoreName,
        node: &str,
        replaced: Option<StoreRecord>,
    ) -> Result<StoreHome> {
        if let Some(stack) =
            self.control.0.stack.as_ref().filter(|own| !view.is_in_scope(own, name.stack()))
        {
            let message = format!("Permission denied: store {name} is not part of stack {stack}");
            return Err(Error::new(ErrorKind::PermissionDenied, message));
        }
        match node {
            "" => name.default_home(view, replaced, self.control.0.node),
            node => Ok(StoreHome::Node(view.find_node(node)?.id)),
        }
    }

    async fn await_name(&self, name: &StoreName) -> Result<()> {
        let named = async {
            loop {
                let Some(record) = name.awaited_data(&self.control.view()) else { return };
                let stores = decode(self.probe(record.home).await.unwrap_or_default());
                if stores.iter().any(|held| held.is_named_data_of(record)) {
                    return;
                }
                sleep(NAME_PERIOD).await;
            }
        };
        timeout(NAME_WAIT, Box::pin(named)).await.map_err(|_| {
            let message = format!(
                "the new home of store {name} has not confirmed that it serves it, so any earlier \
                 data is kept; check the store with `skep store ls`"
            );
            Error::new(ErrorKind::Unavailable, message)
        })
    }

    async fn place(&self, plan: StorePlan, upload: Upload) -> Result<pb::StoreInfo> {
        let tenant = self.control.view().tenant_of_stack(plan.name.stack()).map(|of| of.storage());
        let built = plan.placement.to;
        let (_turn, used_bytes, sender) = Default::default();
        let run = Run { service: self, plan, upload, tenant, _turn, used_bytes, built, sender };
        Box::pin(run.finish()).await
    }
}

impl Run<'_> {
    async fn finish(mut self) -> Result<pb::StoreInfo> {
        let mut warnings = Vec::new();
        loop {
            let outcome = match self.plan.placement.step() {
                Step::Reserve => self.reserve().await,
                Step::Create => self.create().await,
                Step::Import => self.import().await,
                Step::Load => self.load().await,
                Step::Transfer(from) => self.transfer(from).await,
                Step::Commit => self.commit().await,
                Step::AwaitName => {
                    let named = self.service.await_name(&self.plan.name).await;
                    named.inspect_err(|error| warnings.push(error.message.clone()))
                }
                Step::Delete(record) => {
                    warnings.extend(self.service.delete(record).await);
                    Ok(())
                }
                Step::Done(result) => break result?,
            };
            self.plan.placement.advance(outcome);
        }
        let mut info = info(&self.service.control.view(), &self.plan.name, self.plan.placement.to);
        info.warnings.extend(warnings);
        Ok(info)
    }

    async fn reserve(&mut self) -> Result<()> {
        let view = self.service.control.view();
        let (name, home) = (&self.plan.name, self.plan.placement.to.home);
        let Some(tenant) = view.tenant_of_stack(name.stack()) else { return Ok(()) };
        self._turn = Some(self.service.jobs.begin_import(&tenant.storage())?);
        let mut stores = Vec::from_iter(StoreName::all(&view));
        stores.retain(|(other, at)| {
            at.home == home && other != name && tenant.stacks.contains(other.stack())
        });
        for (_, at) in stores {
            let measured = self.service.run(at, Job::Measure(at.id, Some(tenant.grant()))).await;
            let bytes = match measured {
                Ok(usage) => usage.key_value_bytes.saturating_add(usage.sqlite_bytes),
                // A missing or damaged store must not prevent the repair of another.
                Err(error) => {
                    let stores = self.service.probe(home).await.ok_or(error)?;
                    let id = at.id.to_string();
                    stores.iter().find(|files| files.id == id).map_or(0, |files| files.disk_bytes)
                }
            };
            self.used_bytes = self.used_bytes.saturating_add(bytes);
        }
        Ok(())
    }

    fn choose_builder(&mut self) -> Result<()> {
        let node = job_node(&self.service.control.view(), self.built.home)?;
        self.built = StoreRecord { id: self.built.id, home: StoreHome::Node(node) };
        Ok(())
    }

    async fn create(&mut self) -> Result<()> {
        self.choose_builder()?;
        self.service.run(self.built, Job::Create(self.built.id)).await.map(drop)
    }

    async fn import(&mut self) -> Result<()> {
        let hint = "add `--node` to import it on a single node until the group is back";
        self.choose_builder().map_err(|outage| outage.hint(hint))?;
        let job = Job::Import(self.built.id, self.service.grant(self.plan.name.stack()));
        let job = self.service.start(self.built, job).await?;
        let (to_node, used) = (job.upload.clone(), self.used_bytes);
        let relay = async {
            let mut wanted = used;
            loop {
                let chunk = next(&mut self.upload).await?.chunk.unwrap_or_default();
                let is_last = chunk.end;
                wanted = wanted.saturating_add(chunk.data.len() as u64);
                if let Some(of) = self.tenant.as_ref().filter(|of| wanted > of.disk_bytes) {
                    return Err(Quota::Disk.exceeded(&of.name, used, wanted, of.disk_bytes));
                }
                if to_node.send(chunk).await.is_err() || is_last {
                    return Ok(());
                }
            }
        };
        tokio::try_join!(relay, job.finish()).map(drop)
    }

    async fn load(&mut self) -> Result<()> {
        let job = Job::Load { id: self.built.id, tenant: self.tenant_id() };
        self.service.run(self.built, job).await.map(drop)
    }

    async fn transfer(&mut self, from: StoreRecord) -> Result<()> {
        let to = self.plan.placement.to;
        let host = home(&self.service.control.view(), to).0;
        let quota = self.tenant.as_ref().map_or(u64::MAX, |tenant| tenant.disk_bytes);
        let bytes_max = quota.saturating_sub(self.used_bytes);
        let job = Job::Receive { store: to, bytes_max, tenant: self.tenant_id() };
        let target = self.service.start(to, job).await.map_err(|_| not_ready(&host))?;
        let source = self.sender.insert(self.service.send_pages(from, Some(to)).await?);
        let upload = target.upload.clone();
        let received = async {
            target.finish().await.map_err(|error| match error.kind {
                ErrorKind::Unavailable => not_ready(&host),
                kind => Error::new(kind, format!("node {host}: {}", error.message)),
            })
        };
        let copied = tokio::try_join!(relay(source, &upload), received).map(drop);
        copied.map_err(|error| error.hint("the store stays where it was, and no data was lost"))
    }

    async fn commit(&mut self) -> Result<()> {
        // Once it is dropped, the old home asks whether to delete its files or to serve them again.
        let _sender = self.sender.take();
        let plan = &self.plan;
        self.service.control.0.write(|view, _| Ok((plan.admit_commit(view)?, ()))).await
    }

    fn tenant_id(&self) -> String {
        self.tenant.as_ref().map(|tenant| tenant.id.clone()).unwrap_or_default()
    }
}

fn not_ready(host: &str) -> Error {
    Error::new(ErrorKind::Unavailable, format!("node {host} is not ready"))
}

async fn next(upload: &mut Upload) -> Result<pb::ImportStoreRequest> {
    let message = upload.try_next().await.map_err(|status| from_status(&status))?;
    message.ok_or_else(|| Error::invalid("the upload is incomplete; the store is unchanged"))
}

/// Passes segments on until the empty one that follows the fence.
async fn relay(source: &mut RunningJob, target: &mpsc::Sender<pb::StoreChunk>) -> Result<()> {
    loop {
        let chunk = source.chunk().await?;
        if chunk.end {
            return Err(Error::internal("the home node stopped before it had fenced the store"));
        }
        let end = chunk.data.is_empty();
        // A target that has gone reports why.
        if target.send(pb::StoreChunk { data: chunk.data, end }).await.is_err() || end {
            return Ok(());
        }
    }
}
