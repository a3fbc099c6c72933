//! The services that create and administer key-value and SQLite stores.
//!
//! Data is written on the home node before a record points at it, and deleted only after no record
//! does. A failure in between leaves unused files, never a record without data.

mod catalog;
mod data;
mod listing;
mod relocate;
mod replication;
mod reports;

use std::time::Duration;

use futures_util::{Stream, StreamExt, stream};
use skep_api::{
    Availability, Error, ErrorKind, Id, Node, NodeState, Quota, Result, StoreRecord, Tenant,
};
use skep_manager_core::replication::{
    LOST_GROUP, disk_condition, first_home, group_outage, host_name, replicate_later, serving_node,
};
use skep_manager_core::{Change, Retirement, StoreCopy, StoreName, View, sole_data_warnings};
use skep_wire::pb::store_broker_server::StoreBrokerServer;
use skep_wire::pb::store_job::Kind;
use skep_wire::pb::store_job_reply::Reply;
use skep_wire::{STORE_DATA_BYTES_MAX, from_status, pb, to_status};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tonic::{Request, Status, Streaming};

use self::replication::job_node;
use super::Control;
use crate::logs::node;
use crate::response::{Answer, Messages, answer};
use crate::store_jobs::{RunningJob, StoreJobs};

/// How long a store's first use waits for the nodes' reports after a restore: half of a call's time.
const REPORTS_WAIT: Duration = Duration::from_secs(5);

/// Serves users and nodes. Cheap to copy.
#[derive(Clone)]
pub(crate) struct StoreService {
    pub(crate) control: Control,
    pub(crate) jobs: StoreJobs,
}

impl StoreService {
    pub(crate) fn broker_server(self) -> StoreBrokerServer<Self> {
        StoreBrokerServer::new(self).max_decoding_message_size(STORE_DATA_BYTES_MAX)
    }

    async fn called(
        &self,
        caller: &http::Extensions,
        call: &str,
    ) -> std::result::Result<Self, Status> {
        let control = self.control.current_for_caller(caller, call).await?;
        Ok(Self { control, jobs: self.jobs.clone() })
    }

    fn find(&self, name: &str) -> Result<(pb::StoreInfo, StoreRecord)> {
        let view = self.control.view();
        let name = StoreName::resolve(&view, name)?;
        let record = name.find(&view)?;
        let mut info = info(&view, &name, record);
        info.warnings.extend(self.conversion_warning(&name));
        Ok((info, record))
    }

    async fn start(&self, kind: Kind, record: StoreRecord) -> Result<RunningJob> {
        let found = StoreName::all(&self.control.view()).find(|(_, other)| *other == record);
        self.start_in(found.as_ref().map_or("", |(name, _)| name.stack()), kind, record).await
    }

    /// Starts a job for a store of `stack`.
    async fn start_in(&self, stack: &str, kind: Kind, record: StoreRecord) -> Result<RunningJob> {
        let tenant = self.control.view().tenant_of_stack(stack).map(|tenant| tenant.grant());
        let tenant = tenant.map_or(Ok(Vec::new()), |grant| serde_json::to_vec(&grant));
        let tenant = tenant.map_err(|error| Error::internal(error.to_string()))?;
        let node = job_node(&self.control.view(), record.home)?;
        let is_ready = home(&self.control.view(), record).1;
        let id = self.control.0.ids.lock().next::<pb::StoreJob>().as_u128() as u64;
        let store = record.id.to_string();
        let job = pb::StoreJob { id, kind: kind.into(), store, tenant };
        let running = if is_ready { self.jobs.start(node, job).await } else { None };
        running.ok_or_else(|| unavailable(&self.control.view(), record))
    }

    async fn run(&self, kind: Kind, record: StoreRecord) -> Result<pb::StoreUsage> {
        self.start(kind, record).await?.finish().await
    }

    /// Deletes data that no record points at. Returns a warning if that fails.
    async fn delete(&self, record: StoreRecord) -> Option<String> {
        if record.home == LOST_GROUP {
            return None;
        }
        let Err(error) = self.run(Kind::Delete, record).await else {
            let forget = |view: &View| (Vec::from_iter(StoreCopy::forget(view, record)), ());
            // The node's next report has the same effect.
            let _ = self.record(forget).await;
            return None;
        };
        tracing::warn!(store = %record.id, %error, "unused store files were not deleted");
        let view = self.control.view();
        let id = record.id;
        Some(if StoreCopy::listed(&view).any(|copy| copy.location() == record) {
            format!("{error}; its data stays as a copy until `skep store rm {id}`")
        } else if StoreCopy::is_tracked(&view, record) {
            // After a rebuild or a removal, the node is not expected to return.
            if !record.is_replicated() && view.node(record.home).is_none() {
                return None;
            }
            format!("{error}; the swarm takes care of its files when it returns")
        } else if record.is_replicated() {
            format!("{error}; `skep store ls` lists its data as unclaimed")
        } else {
            format!("{error}; delete `worker/stores/{id}` in its data directory")
        })
    }

    /// Writes the record of data that the home node has written, or else deletes that data.
    async fn put(
        &self,
        record: StoreRecord,
        admit: impl Fn(&View) -> Result<Vec<Change>>,
    ) -> Result<()> {
        let written = self.control.0.write(|view, _| Ok((admit(view)?, ()))).await;
        if written.as_ref().is_err_and(is_refusal) {
            self.delete(record).await;
        }
        written
    }

    /// Points `name` at data that a user asked for, and deletes the data that it replaces.
    async fn replace(
        &self,
        name: &StoreName,
        record: StoreRecord,
        replaced: Option<StoreRecord>,
    ) -> Result<pb::StoreInfo> {
        let admit = |view: &View| {
            let mut changes = vec![name.admit_put(view, record, replaced)?];
            // If its node is away, the replaced data may be the newest that exists.
            changes.extend(name.retire(view, replaced, Retirement::Keep));
            changes.extend(replicate_later(view, name, record, replaced));
            Ok(changes)
        };
        self.put(record, admit).await?;
        let warning = match replaced {
            Some(old) => self.delete(old).await,
            None => None,
        };
        let mut info = info(&self.control.view(), name, record);
        info.warnings.extend(warning);
        Ok(info)
    }

    /// Chooses the ID and the home of a store that a user creates or replaces.
    fn place(
        &self,
        view: &View,
        name: &StoreName,
        node: &str,
        replaced: Option<StoreRecord>,
    ) -> Result<StoreRecord> {
        if let Some(stack) =
            self.control.0.stack.as_ref().filter(|own| !view.is_in_scope(own, name.stack()))
        {
            let message = format!("Permission denied: store {name} is not part of stack {stack}");
            return Err(Error::new(ErrorKind::PermissionDenied, message));
        }
        let current = replaced.and_then(|old| view.node(old.home)).map(|node| node.id);
        let home = match node {
            "" => match (replaced, name.node().or(current).unwrap_or(self.control.0.node)) {
                (Some(old), _) if old.is_replicated() => old.home,
                (Some(_), node) => node,
                (None, node) => first_home(view, name, node)?,
            },
            node => view.find_node(node)?.id,
        };
        let record = StoreRecord { id: self.control.0.ids.lock().next(), home };
        name.admit_put(view, record, replaced)?;
        Ok(record)
    }

    async fn create(&self, request: Request<pb::CreateStoreRequest>) -> Result<()> {
        let home = node(&request)?;
        let request = request.into_inner();
        let task = request.task.parse().map_err(|_| Error::invalid("invalid task id"))?;
        let name = StoreName::granted(&self.control.view(), home, task, &request.label)?;
        self.create_for_first_use(&name, home).await
    }

    /// Creates a store on `node`, or in the group, unless its data may exist elsewhere.
    async fn create_for_first_use(&self, name: &StoreName, node: Id<Node>) -> Result<()> {
        let home = self.await_home(name, node).await?;
        let record = StoreRecord { id: self.control.0.ids.lock().next(), home };
        name.admit_put(&self.control.view(), record, None)?;
        self.create_files(name, record).await?;
        let admit = |view: &View| {
            let refuse = |error| Error { kind: ErrorKind::FailedPrecondition, ..error };
            name.admit_first_use(view).map_err(refuse)?;
            let put = name.admit_put(view, record, None)?;
            Ok([put].into_iter().chain(replicate_later(view, name, record, None)).collect())
        };
        self.put(record, admit).await
    }

    /// Has the home of `record` create an empty store.
    async fn create_files(&self, name: &StoreName, record: StoreRecord) -> Result<()> {
        let built = StoreRecord { home: job_node(&self.control.view(), record.home)?, ..record };
        self.run(Kind::Create, built).await?;
        self.load(name, built, record).await
    }

    /// The home of a store that `node` uses first. Waits briefly until it is certain that no node
    /// holds its data, and for the group if the store is to be replicated.
    async fn await_home(&self, name: &StoreName, node: Id<Node>) -> Result<Id<Node>> {
        let deadline = Instant::now() + REPORTS_WAIT;
        let mut writes = self.control.0.group.reader().watch();
        loop {
            writes.mark_unchanged();
            let view = self.control.view();
            let error =
                match name.admit_first_use(&view).and_then(|()| first_home(&view, name, node)) {
                    Err(error) if error.kind == ErrorKind::Unavailable => error,
                    outcome => return outcome,
                };
            if !matches!(tokio::time::timeout_at(deadline, writes.changed()).await, Ok(Ok(()))) {
                return Err(error);
            }
        }
    }

    /// The size of the other stores that the tenant of `name` has on a node.
    async fn sibling_bytes(&self, view: &View, name: &StoreName, home: Id<Node>) -> Result<u64> {
        let Some(tenant) = view.tenant_of_stack(name.stack()) else { return Ok(0) };
        let mut stores = Vec::from_iter(StoreName::all(view));
        stores.retain(|(other, at)| {
            at.home == home && other != name && tenant.stacks.contains(other.stack())
        });
        let mut bytes = 0_u64;
        for (_, record) in stores {
            let usage = self.run(Kind::Measure, record).await?;
            bytes = bytes.saturating_add(usage.key_value_bytes).saturating_add(usage.sqlite_bytes);
        }
        Ok(bytes)
    }

    async fn import(&self, mut upload: Streaming<pb::ImportStoreRequest>) -> Result<pb::StoreInfo> {
        let first = next(&mut upload).await?;
        let view = self.control.view();
        let name = StoreName::resolve(&view, &first.name)?;
        let replaced = name.record(&view).filter(|_| first.force);
        let record = self.place(&view, &name, &first.node, replaced)?;
        let tenant = view.tenant_of_stack(name.stack()).map(Tenant::storage);
        let _turn = tenant.as_ref().map(|tenant| self.jobs.begin_import(tenant)).transpose()?;
        let used = self.sibling_bytes(&view, &name, record.home).await?;
        let hint = "add `--node` to import it on a single node until the group is back";
        let node = job_node(&view, record.home).map_err(|outage| outage.hint(hint))?;
        let built = StoreRecord { home: node, ..record };
        let job = self.start_in(name.stack(), Kind::Import, built).await?;
        let (to_node, mut chunk) = (job.upload.clone(), first.chunk.unwrap_or_default());
        let relay = async {
            let mut wanted = used;
            loop {
                let is_last = chunk.end;
                wanted = wanted.saturating_add(chunk.data.len() as u64);
                if let Some(tenant) = tenant.as_ref().filter(|tenant| wanted > tenant.disk_bytes) {
                    return Err(Quota::Disk.exceeded(
                        &tenant.name,
                        used,
                        wanted,
                        tenant.disk_bytes,
                    ));
                }
                if to_node.send(chunk).await.is_err() || is_last {
                    return Ok(());
                }
                chunk = next(&mut upload).await?.chunk.unwrap_or_default();
            }
        };
        tokio::try_join!(relay, job.finish())?;
        self.load(&name, built, record).await?;
        self.replace(&name, record, replaced).await
    }

    async fn remove(&self, request: pb::RemoveStoreRequest) -> Result<pb::StoreInfo> {
        let id = request.name.split('@').next().unwrap_or_default();
        if id.parse::<Id<StoreRecord>>().is_ok() {
            return self.remove_copy(&request.name).await;
        }
        let name = StoreName::resolve(&self.control.view(), &request.name)?;
        let removed = self.control.0.write(|view, _| {
            let record = name.find(view)?;
            let info = pb::StoreInfo { warnings: Vec::new(), ..info(view, &name, record) };
            if !request.force && !info.services.is_empty() {
                return Err(skep_api::ErrorCode::StoreInUse
                    .error(&[&name.to_string(), &info.services.join(", ")])
                    .hint("remove these services first, or add `--force`"));
            }
            if !request.force && !info.available {
                return Err(unavailable(view, record)
                    .hint("add `--force` to remove the store without waiting for that node"));
            }
            let mut changes = Vec::from_iter(view.remove_record::<StoreRecord>(&name.to_string()));
            changes.extend(name.retire(view, Some(record), Retirement::Delete));
            Ok((changes, (info, record)))
        });
        let (mut info, record) = removed.await?;
        info.warnings.extend(self.delete(record).await);
        Ok(info)
    }
}

#[tonic::async_trait]
impl pb::stores_server::Stores for StoreService {
    type ExportStoreStream = Messages<pb::StoreChunk>;

    async fn list_stores(
        &self,
        request: Request<pb::ListStoresRequest>,
    ) -> Answer<pb::ListStoresResponse> {
        let mut stores = self.called(request.extensions(), "ListStores").await?.list().await;
        stores.retain(|store| store.state() != pb::store_details::State::Unclaimed);
        let stores = stores.into_iter().filter_map(|store| store.info).collect();
        answer(Ok(pb::ListStoresResponse { stores }))
    }

    async fn inspect_store(&self, request: Request<pb::StoreByName>) -> Answer<pb::StoreInfo> {
        let this = self.called(request.extensions(), "InspectStore").await?;
        let (mut info, record) = this.find(&request.get_ref().name).map_err(|e| to_status(&e))?;
        match this.run(Kind::Measure, record).await {
            Ok(usage) => info.usage = Some(usage),
            Err(error) => {
                info.available = false;
                info.warnings.push(error.message);
            }
        }
        answer(Ok(info))
    }

    async fn export_store(
        &self,
        request: Request<pb::StoreByName>,
    ) -> Answer<Self::ExportStoreStream> {
        let this = self.called(request.extensions(), "ExportStore").await?;
        let (_, record) = this.find(&request.get_ref().name).map_err(|e| to_status(&e))?;
        answer(this.start(Kind::Export, record).await.map(|job| chunks(job).boxed()))
    }

    async fn import_store(
        &self,
        request: Request<Streaming<pb::ImportStoreRequest>>,
    ) -> Answer<pb::StoreInfo> {
        let (_, caller, upload) = request.into_parts();
        answer(self.called(&caller, "ImportStore").await?.import(upload).await)
    }

    async fn remove_store(
        &self,
        request: Request<pb::RemoveStoreRequest>,
    ) -> Answer<pb::StoreInfo> {
        let this = self.called(request.extensions(), "RemoveStore").await?;
        answer(this.remove(request.into_inner()).await)
    }
}

#[tonic::async_trait]
impl pb::store_broker_server::StoreBroker for StoreService {
    type RunJobStream = Messages<pb::StoreChunk>;

    async fn create_store(
        &self,
        request: Request<pb::CreateStoreRequest>,
    ) -> Answer<pb::CreateStoreResponse> {
        let this = self.called(request.extensions(), "CreateStore").await?;
        // Spawned, so that a cancelled request does not leave files without a record.
        let created = tokio::spawn(async move { this.create(request).await }).await;
        answer(match created.map_err(|panic| Status::internal(panic.to_string()))? {
            Err(error) if error.kind != ErrorKind::AlreadyExists => Err(error),
            _ => Ok(pb::CreateStoreResponse {}),
        })
    }

    async fn run_job(
        &self,
        request: Request<Streaming<pb::StoreJobReply>>,
    ) -> Answer<Self::RunJobStream> {
        let node = node(&request).map_err(|error| to_status(&error))?;
        let mut replies = Box::new(request.into_inner());
        let Some(Reply::Job(id)) = replies.message().await?.and_then(|first| first.reply) else {
            return Err(Status::invalid_argument("the first reply must name the job"));
        };
        let (upload, mut chunks) = mpsc::channel(1);
        let chunks = stream::poll_fn(move |context| chunks.poll_recv(context)).map(Ok).boxed();
        answer(self.jobs.accept(node, id, RunningJob { upload, replies }).map(|()| chunks))
    }
}

/// Names the data that only `node` holds, if the write between the views drained it.
pub(super) fn drain_warnings(before: &View, after: &View, node: &str) -> Vec<String> {
    let Ok(node) = node.parse() else { return Vec::new() };
    let is_drained =
        |view: &View| view.node(node).is_some_and(|it| it.spec.availability == Availability::Drain);
    match is_drained(after) && !is_drained(before) {
        true => sole_data_warnings(after, node),
        false => Vec::new(),
    }
}

/// The data that a job replies.
fn chunks(
    job: RunningJob,
) -> impl Stream<Item = std::result::Result<pb::StoreChunk, Status>> + Send {
    let next = |job: Option<RunningJob>| async {
        let Some(mut job) = job else { return Ok(None) };
        let chunk = job.chunk().await.map_err(|error| to_status(&error))?;
        let rest = (!chunk.end).then_some(job);
        Ok(Some((chunk, rest)))
    };
    stream::try_unfold(Some(job), next)
}

/// Whether a write has certainly failed. After any other error, it may still be committed.
fn is_refusal(error: &Error) -> bool {
    use ErrorKind::{AlreadyExists, FailedPrecondition, NotFound, PermissionDenied};
    matches!(error.kind, AlreadyExists | FailedPrecondition | NotFound | PermissionDenied)
}

async fn next(upload: &mut Streaming<pb::ImportStoreRequest>) -> Result<pb::ImportStoreRequest> {
    let message = upload.message().await.map_err(|status| from_status(&status))?;
    message.ok_or_else(|| Error::invalid("the upload is incomplete; the store is unchanged"))
}

/// The name of the node that serves the store, and whether it is ready.
fn home(view: &View, record: StoreRecord) -> (String, bool) {
    let is_down = record.is_replicated() && group_outage(view).is_some();
    match serving_node(view, record).filter(|_| !is_down).and_then(|node| view.node(node)) {
        Some(node) => (node.description.hostname.clone(), node.status.state == NodeState::Ready),
        None => (host_name(view, record.home), false),
    }
}

fn unavailable(view: &View, record: StoreRecord) -> Error {
    let node = home(view, record).0;
    let condition = serving_node(view, record).and_then(|node| disk_condition(view, node));
    let cause = condition.map(|condition| format!(" (its {condition})")).unwrap_or_default();
    let message = format!("the store's home node {node} is not available{cause}");
    Error::new(ErrorKind::Unavailable, message)
        .hint("start the node; if it is lost, use `skep store import --force --node OTHER`")
}

fn info(view: &View, name: &StoreName, record: StoreRecord) -> pb::StoreInfo {
    let (node_name, available) = home(view, record);
    pb::StoreInfo {
        name: name.display(view),
        id: record.id.to_string(),
        stack: name.stack().to_owned(),
        node: serving_node(view, record).map(|node| node.to_string()).unwrap_or_default(),
        node_name,
        available,
        size_limit_bytes: name.size_bytes(view),
        services: name.services(view).map(|service| service.spec.name.clone()).collect(),
        usage: None,
        warnings: name.warnings(view, record),
    }
}
