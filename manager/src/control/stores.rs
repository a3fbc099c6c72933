//! The services that create and administer key-value and SQLite stores.

mod catalog;
mod data;
mod listing;
mod placement;
mod replication;
mod reports;

use futures_util::{Stream, StreamExt, stream};
use skep_api::{
    Availability, Error, ErrorKind, Id, Node, NodeState, Note, Result, StoreRecord, Tenant,
    TenantGrant,
};
use skep_manager_core::replication::{
    LOST_GROUP, disk_condition, host_name, job_node, serving_node,
};
use skep_manager_core::{Removal, Retirement, StoreCopy, StoreName, View, sole_data_warnings};
use skep_wire::pb::store_job_reply::Reply;
use skep_wire::{Job, pb, to_status};
use tokio::sync::mpsc;
use tonic::{Request, Status, Streaming};

use super::Control;
use crate::logs::node;
use crate::response::{Messages, RpcResult, answer};
use crate::store_jobs::{RunningJob, StoreJobs};

/// Serves users and nodes. Cheap to copy.
#[derive(Clone)]
pub(crate) struct StoreService {
    pub(crate) control: Control,
    pub(crate) jobs: StoreJobs,
}

impl StoreService {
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

    /// Starts a job on the node that serves `record`.
    async fn start(&self, record: StoreRecord, job: Job) -> Result<RunningJob> {
        let node = ready_node(&self.control.view(), record)?.id;
        self.jobs.begin(node, job).await.map_err(|_| unavailable(&self.control.view(), record))
    }

    async fn run(&self, record: StoreRecord, job: Job) -> Result<pb::StoreUsage> {
        self.start(record, job).await?.finish().await
    }

    /// The grant of the tenant that owns `stack`.
    fn grant(&self, stack: &str) -> Option<TenantGrant> {
        self.control.view().tenant_of_stack(stack).map(Tenant::grant)
    }

    /// Deletes data that no record points at. Returns a warning if that fails.
    async fn delete(&self, record: StoreRecord) -> Option<String> {
        if record.home == LOST_GROUP {
            return None;
        }
        let Err(error) = self.run(record, Job::Delete(record.id)).await else {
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
            if view.is_home_removed(record.home) {
                return None;
            }
            format!("{error}; the swarm takes care of its files when it returns")
        } else if record.is_replicated() {
            format!("{error}; `skep store ls` lists its data as unclaimed")
        } else {
            format!("{error}; delete `worker/stores/{id}` in its data directory")
        })
    }

    async fn create(&self, request: Request<pb::CreateStoreRequest>) -> Result<()> {
        let home = node(&request)?;
        let request = request.into_inner();
        let task = request.task.parse().map_err(|_| Error::invalid("invalid task id"))?;
        let name = StoreName::granted(&self.control.view(), home, task, &request.label)?;
        self.create_for_first_use(&name, home).await
    }

    pub(super) async fn remove(&self, request: pb::RemoveStoreRequest) -> Result<pb::StoreInfo> {
        let id = request.name.split('@').next().unwrap_or_default();
        if id.parse::<Id<StoreRecord>>().is_ok() {
            return self.remove_copy(&request.name).await;
        }
        let name = StoreName::resolve(&self.control.view(), &request.name)?;
        let removed = self.control.0.write(|view, _| {
            let record = name.find(view)?;
            let info = pb::StoreInfo { warnings: Vec::new(), ..info(view, &name, record) };
            if !request.force {
                view.needs(name.resource()).check(Removal::Named)?;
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

impl StoreService {
    pub(crate) async fn list_stores(
        &self,
        request: Request<pb::ListStoresRequest>,
    ) -> RpcResult<pb::ListStoresResponse> {
        let mut stores = self.called(request.extensions(), "ListStores").await?.list().await;
        stores.retain(|store| store.state() != pb::store_details::State::Unclaimed);
        let stores = stores.into_iter().filter_map(|store| store.info).collect();
        answer(Ok(pb::ListStoresResponse { stores }))
    }

    pub(crate) async fn inspect_store(
        &self,
        request: Request<pb::StoreByName>,
    ) -> RpcResult<pb::StoreInfo> {
        let this = self.called(request.extensions(), "InspectStore").await?;
        let (mut info, record) = this.find(&request.get_ref().name).map_err(|e| to_status(&e))?;
        match this.run(record, Job::Measure(record.id, this.grant(&info.stack))).await {
            Ok(usage) => info.usage = Some(usage),
            Err(error) => {
                info.available = false;
                info.warnings.push(error.message);
            }
        }
        answer(Ok(info))
    }

    pub(crate) async fn export_store(
        &self,
        request: Request<pb::StoreByName>,
    ) -> RpcResult<Messages<pb::StoreChunk>> {
        let this = self.called(request.extensions(), "ExportStore").await?;
        let (info, record) = this.find(&request.get_ref().name).map_err(|e| to_status(&e))?;
        let job = Job::Export(record.id, this.grant(&info.stack));
        answer(this.start(record, job).await.map(|job| chunks(job).boxed()))
    }

    pub(crate) async fn import_store(
        &self,
        request: Request<Streaming<pb::ImportStoreRequest>>,
    ) -> RpcResult<pb::StoreInfo> {
        let (_, caller, upload) = request.into_parts();
        answer(self.called(&caller, "ImportStore").await?.import(upload).await)
    }
}

impl StoreService {
    pub(crate) async fn create_store(
        &self,
        request: Request<pb::CreateStoreRequest>,
    ) -> RpcResult<pb::CreateStoreResponse> {
        let this = self.called(request.extensions(), "CreateStore").await?;
        // Spawned, so that a cancelled request does not leave files without a record.
        let created = tokio::spawn(async move { this.create(request).await }).await;
        answer(match created.map_err(|panic| Status::internal(panic.to_string()))? {
            Err(error) if error.kind != ErrorKind::AlreadyExists => Err(error),
            _ => Ok(pb::CreateStoreResponse {}),
        })
    }

    pub(crate) async fn run_job(
        &self,
        request: Request<Streaming<pb::StoreJobReply>>,
    ) -> RpcResult<Messages<pb::StoreChunk>> {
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
pub(super) fn drain_warnings(before: &View, after: &View, node: &str) -> Vec<Note> {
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

/// The node that serves the store, if it is ready.
fn ready_node(view: &View, record: StoreRecord) -> Result<&Node> {
    let node = view.node(job_node(view, record.home)?);
    node.filter(|it| it.status.state == NodeState::Ready).ok_or_else(|| unavailable(view, record))
}

/// The name of the node that serves the store, and whether it is ready.
fn home(view: &View, record: StoreRecord) -> (String, bool) {
    match job_node(view, record.home).ok().and_then(|node| view.node(node)) {
        Some(node) => (node.description.hostname.clone(), node.status.state == NodeState::Ready),
        None => (host_name(view, record.home), false),
    }
}

fn unavailable(view: &View, record: StoreRecord) -> Error {
    let node = home(view, record).0;
    if record.home.node().and_then(|id| view.node(id)).is_some_and(skep_api::Node::is_held) {
        let message = format!("the store's home node {node} needs an upgrade");
        return Error::new(ErrorKind::Unavailable, message)
            .hint("upgrade it to the managers' version of Skep; tasks can still use the store");
    }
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
