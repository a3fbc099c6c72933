//! The services that create and administer key-value and SQLite stores.
//!
//! Data is written on the home node before a record points at it, and deleted only after no record
//! does. A failure in between leaves unused files, never a record without data.

use futures_util::{StreamExt, stream};
use skep_api::{Error, ErrorKind, Id, Node, NodeState, Quota, Result, StoreRecord, Tenant};
use skep_manager_core::{StoreName, View};
use skep_wire::pb::store_job::Kind;
use skep_wire::pb::store_job_reply::Reply;
use skep_wire::{from_status, pb, to_status};
use tokio::sync::mpsc;
use tonic::{Request, Status, Streaming};

use super::Control;
use crate::logs::node;
use crate::response::{Answer, Messages, answer};
use crate::store_jobs::{RunningJob, StoreJobs};

/// Serves users and nodes. Cheap to copy.
#[derive(Clone)]
pub(crate) struct StoreService {
    pub(crate) control: Control,
    pub(crate) jobs: StoreJobs,
}

impl StoreService {
    /// The service with the caller's rights, once it sees every acknowledged write.
    async fn called(
        &self,
        caller: &http::Extensions,
        call: &str,
    ) -> std::result::Result<Self, Status> {
        self.control.0.group.read().await.map_err(|error| to_status(&error.into()))?;
        let control = self.control.for_caller(caller, call).map_err(|error| to_status(&error))?;
        Ok(Self { control, jobs: self.jobs.clone() })
    }

    fn find(&self, name: &str) -> Result<(pb::StoreInfo, StoreRecord)> {
        let (view, name) = (self.control.view(), StoreName::parse(name)?);
        let record = name.find(&view)?;
        Ok((info(&view, &name, record), record))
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
        let (name, is_ready) = home(&self.control.view(), record);
        let id = self.control.0.ids.lock().next::<pb::StoreJob>().as_u128() as u64;
        let store = record.id.to_string();
        let job = pb::StoreJob { id, kind: kind.into(), store, tenant };
        let running = if is_ready { self.jobs.start(record.home, job).await } else { None };
        running.ok_or_else(|| unavailable(&name))
    }

    async fn run(&self, kind: Kind, record: StoreRecord) -> Result<pb::StoreUsage> {
        self.start(kind, record).await?.finish().await
    }

    /// Deletes data that no record points at. Returns a warning if that fails.
    async fn delete(&self, record: StoreRecord) -> Option<String> {
        let error = self.run(Kind::Delete, record).await.err()?;
        tracing::warn!(store = %record.id, %error, "unused store files were not deleted");
        Some(format!("{error}; delete `worker/stores/{}` in its data directory", record.id))
    }

    /// Points `name` at data that the home node has written.
    async fn put(
        &self,
        name: &StoreName,
        record: StoreRecord,
        replaced: Option<StoreRecord>,
    ) -> Result<()> {
        let admit = |view: &View| Ok((vec![name.admit_put(view, record, replaced)?], ()));
        let written = self.control.0.write(|view, _| admit(view)).await;
        // After any other error, the record may still be committed.
        let refusals =
            [ErrorKind::AlreadyExists, ErrorKind::FailedPrecondition, ErrorKind::PermissionDenied];
        if written.as_ref().is_err_and(|error| refusals.contains(&error.kind)) {
            self.delete(record).await;
        }
        written
    }

    async fn create(&self, request: Request<pb::CreateStoreRequest>) -> Result<()> {
        let (view, home, request) = (self.control.view(), node(&request)?, request.into_inner());
        let task = request.task.parse().map_err(|_| Error::invalid("invalid task id"))?;
        let name = StoreName::granted(&view, home, task, &request.label)?;
        let record = StoreRecord { id: self.control.0.ids.lock().next(), home };
        name.admit_put(&view, record, None)?;
        self.run(Kind::Create, record).await?;
        self.put(&name, record, None).await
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
        let (view, name) = (self.control.view(), StoreName::parse(&first.name)?);
        if let Some(stack) =
            self.control.0.stack.as_ref().filter(|own| !view.is_in_scope(own, name.stack()))
        {
            let message = format!("Permission denied: store {name} is not part of stack {stack}");
            return Err(Error::new(ErrorKind::PermissionDenied, message));
        }
        let replaced = name.find(&view).ok().filter(|_| first.force);
        let home = match first.node.as_str() {
            "" => {
                replaced.and_then(|old| view.node(old.home)).map_or(self.control.0.node, |n| n.id)
            }
            node => view.find_node(node)?.id,
        };
        let record = StoreRecord { id: self.control.0.ids.lock().next(), home };
        name.admit_put(&view, record, replaced)?;
        let tenant = view.tenant_of_stack(name.stack()).map(Tenant::storage);
        let _turn = tenant.as_ref().map(|tenant| self.jobs.begin_import(tenant)).transpose()?;
        let used = self.sibling_bytes(&view, &name, home).await?;
        let job = self.start_in(name.stack(), Kind::Import, record).await?;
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
        self.put(&name, record, replaced).await?;
        let mut info = info(&view, &name, record);
        if let Some(old) = replaced {
            info.warnings.extend(self.delete(old).await);
        }
        Ok(info)
    }

    async fn remove(&self, request: pb::RemoveStoreRequest) -> Result<pb::StoreInfo> {
        let name = StoreName::parse(&request.name)?;
        let removed = self.control.0.write(|view, _| {
            let record = name.find(view)?;
            let info = info(view, &name, record);
            if !request.force && !info.services.is_empty() {
                let message = format!("store {name} is in use by {}", info.services.join(", "));
                return Err(Error::new(ErrorKind::FailedPrecondition, message)
                    .hint("remove these services first, or add `--force`"));
            }
            if !request.force && !info.available {
                return Err(unavailable(&info.node_name)
                    .hint("add `--force` to remove the store and leave its files on that node"));
            }
            Ok((Vec::from_iter(view.remove_record::<StoreRecord>(&info.name)), (info, record)))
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
        let view = self.called(request.extensions(), "ListStores").await?.control.view();
        let stores = StoreName::all(&view).map(|(name, record)| info(&view, &name, record));
        let mut stores: Vec<_> = stores.collect();
        stores.sort_by(|a, b| a.name.cmp(&b.name));
        answer(Ok(pb::ListStoresResponse { stores }))
    }

    async fn inspect_store(&self, request: Request<pb::StoreByName>) -> Answer<pb::StoreInfo> {
        let this = self.called(request.extensions(), "InspectStore").await?;
        let (mut info, record) = this.find(&request.get_ref().name).map_err(|e| to_status(&e))?;
        match this.run(Kind::Measure, record).await {
            Ok(usage) => info.usage = Some(usage),
            Err(error) => info.warnings.push(error.message),
        }
        answer(Ok(info))
    }

    async fn export_store(
        &self,
        request: Request<pb::StoreByName>,
    ) -> Answer<Self::ExportStoreStream> {
        let this = self.called(request.extensions(), "ExportStore").await?;
        let (_, record) = this.find(&request.get_ref().name).map_err(|e| to_status(&e))?;
        let next = |job: Option<RunningJob>| async {
            let Some(mut job) = job else { return Ok(None) };
            let chunk = job.chunk().await.map_err(|error| to_status(&error))?;
            let rest = (!chunk.end).then_some(job);
            Ok(Some((chunk, rest)))
        };
        let job = this.start(Kind::Export, record).await;
        answer(job.map(|job| stream::try_unfold(Some(job), next).boxed()))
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

async fn next(upload: &mut Streaming<pb::ImportStoreRequest>) -> Result<pb::ImportStoreRequest> {
    let message = upload.message().await.map_err(|status| from_status(&status))?;
    message.ok_or_else(|| Error::invalid("the upload is incomplete; the store is unchanged"))
}

/// The name of the home node, and whether it is ready.
fn home(view: &View, record: StoreRecord) -> (String, bool) {
    match view.node(record.home) {
        Some(node) => (node.description.hostname.clone(), node.status.state == NodeState::Ready),
        None => (record.home.to_string(), false),
    }
}

fn unavailable(node: &str) -> Error {
    Error::new(ErrorKind::Unavailable, format!("the store's home node {node} is not available"))
        .hint("start the node; if it is lost, use `skep store import --force --node OTHER`")
}

fn info(view: &View, name: &StoreName, record: StoreRecord) -> pb::StoreInfo {
    let (node_name, available) = home(view, record);
    pb::StoreInfo {
        name: name.to_string(),
        id: record.id.to_string(),
        stack: name.stack().to_owned(),
        node: record.home.to_string(),
        node_name,
        available,
        size_limit_bytes: name.size_bytes(view),
        services: name.services(view).map(|service| service.spec.name.clone()).collect(),
        usage: None,
        warnings: Vec::new(),
    }
}
