//! What the leader asks of a home node: create, measure, export, import and delete a store.
//!
//! A new store is built in a scratch directory and renamed, so it is complete or absent.

use std::sync::Arc;

use futures_util::{StreamExt, stream};
use prost::Message;
use skep_api::{Id, StoreRecord, TenantGrant};
use skep_runtime::StoreResult;
use skep_wire::pb::group_job::Job as GroupJob;
use skep_wire::pb::node_job::Job as NodeJob;
use skep_wire::pb::store_job::Kind;
use skep_wire::pb::store_job_reply::Reply;
use skep_wire::{STORE_DATA_BYTES_MAX, pb};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::NodeStores;
use crate::call::conditions::explain_job;
use crate::call::failed;
use crate::home::{Home, TABLE_WAIT};
use crate::sqlite::database::blocking;
use crate::store::archive;
use crate::store::tenant::{Job, TenantStore};
use crate::transfer::file::scan;
use crate::transfer::streams::{JobStreams, send};
use crate::transfer::{await_swap, send_round, send_until_frozen};

impl NodeStores {
    /// Runs a job, if the leader still waits for it.
    pub async fn run_job(self: Arc<Self>, job: pb::StoreJob) {
        let (replies, queued) = mpsc::channel(1);
        let sent = stream::iter([Reply::Job(job.id)]).chain(ReceiverStream::new(queued));
        let sent = sent.map(|reply| pb::StoreJobReply { reply: Some(reply) });
        // A job adds a few fields to a user's request.
        let mut leader = self.managers.clone().max_decoding_message_size(2 * STORE_DATA_BYTES_MAX);
        let mut upload = match leader.run_job(sent).await {
            Ok(upload) => upload.into_inner(),
            Err(status) => return tracing::debug!(%status, "a store job was withdrawn"),
        };
        let run = async {
            if job.kind() != Kind::Unknown {
                return Box::pin(self.run_store_job(&job, &mut upload, &replies)).await;
            }
            let streams = JobStreams { upload: &mut upload, replies: &replies };
            Box::pin(self.run_node_job(streams)).await.map(|()| pb::StoreUsage::default())
        };
        let outcome = explain_job(self.home.conditions.get(), Box::pin(run)).await;
        let last = outcome.map_or_else(|error| Reply::Error(error.to_string()), Reply::Done);
        if replies.send(last).await.is_ok() {
            drop(replies);
            // Dropping the call earlier could discard the last reply.
            while let Ok(Some(_)) = upload.message().await {}
        }
    }

    async fn run_node_job(self: &Arc<Self>, mut streams: JobStreams<'_>) -> StoreResult<()> {
        let job = pb::NodeJob::decode(&streams.receive().await?.data[..]).map_err(failed)?;
        match job.job {
            Some(NodeJob::ListStores(_)) => {
                let list = pb::StoreFilesList { stores: self.catalog.list().await? };
                streams.send(&list.encode_to_vec()).await
            }
            Some(NodeJob::SendStore(job)) => Box::pin(self.send_store(job, &mut streams)).await,
            Some(NodeJob::ReceiveStore(job)) => {
                Box::pin(self.home.receive_store(&self.catalog, job, &mut streams)).await
            }
            Some(NodeJob::AccessStore(job)) => Box::pin(self.access_store(job, &mut streams)).await,
            Some(NodeJob::RestoreVolume(job)) => {
                let restored = crate::backup::restore_volume(&self.volumes, job, &mut streams);
                Box::pin(restored).await.map_err(failed)
            }
            Some(NodeJob::Group(job)) => Box::pin(self.run_group_job(job, &mut streams)).await,
            None => Err(failed("the node needs an upgrade")),
        }
    }

    async fn run_store_job(
        &self,
        job: &pb::StoreJob,
        upload: &mut Streaming<pb::StoreChunk>,
        replies: &mpsc::Sender<Reply>,
    ) -> StoreResult<pb::StoreUsage> {
        let id: Id<StoreRecord> = job.store.parse().map_err(failed)?;
        let grant: Option<TenantGrant> = match &job.tenant[..] {
            [] => None,
            json => Some(serde_json::from_slice(json).map_err(failed)?),
        };
        let tenant = grant.as_ref().map(|grant| self.home.tenant(grant)).transpose()?;
        let owner = grant.map(|grant| grant.id).unwrap_or_default();
        match job.kind() {
            Kind::Measure => {
                let measure = move |home: Arc<Home>| async move {
                    let directory = home.directory(id);
                    match &tenant {
                        Some(tenant) => {
                            TenantStore { tenant, directory: &directory }.run(Job::Measure).await
                        }
                        None => scan(move || archive::measure(&directory)).await,
                    }
                };
                return self.with_files(id, measure).await;
            }
            Kind::Create => {
                let scratch = self.home.scratch(id).await?;
                let scratch =
                    blocking(move || archive::create(scratch.path()).map(|()| scratch)).await?;
                self.catalog.keep(scratch, id, owner).await
            }
            Kind::Export => {
                let job = job.clone();
                let export = move |home: Arc<Home>| async move {
                    home.export(&job, home.directory(id), tenant).await
                };
                tokio::select! {
                    sent = async { send(self.with_files(id, export).await?, replies).await } => sent,
                    _ = upload.message() => Err(failed("the export was cancelled")),
                }
            }
            Kind::Import => {
                let scratch =
                    self.home.import(self.home.scratch(id).await?, tenant, upload).await?;
                self.catalog.keep(scratch, id, owner).await
            }
            Kind::Delete if self.replicas.holds(id) => self.replicas.delete(id).await,
            Kind::Delete => self.catalog.delete(id).await,
            Kind::Unknown => Err(failed("the home node needs an upgrade")),
        }?;
        Ok(pb::StoreUsage::default())
    }

    /// Sends a snapshot. For a move, it continues until the store is fenced and everything is sent.
    async fn send_store(
        self: &Arc<Self>,
        job: pb::SendStore,
        streams: &mut JobStreams<'_>,
    ) -> StoreResult<()> {
        let id: Id<StoreRecord> = job.id.parse().map_err(failed)?;
        let mut table = self.home.table.subscribe();
        // Following an unlisted store fails with its own error.
        let _ = timeout(TABLE_WAIT, table.wait_for(|it| it.hosted.contains_key(&id))).await;
        let Some(successor) = job.successor else {
            return send_round(&mut self.replicas.follow_or(&self.home, id).await?, streams)
                .await
                .map(drop);
        };
        let home = successor.node.parse().map_err(failed)?;
        let successor = StoreRecord { id: successor.id.parse().map_err(failed)?, home };
        let sending = self.catalog.begin_sending(id)?;
        let mut follower = self.replicas.follow_or(&self.home, id).await?;
        let frozen = send_until_frozen(&self.home, id, &mut follower, streams).await?;
        sending.fence(successor).await?;
        drop(frozen);
        drop(follower);
        await_swap(streams).await;
        Ok(())
    }

    async fn run_group_job(
        &self,
        job: pb::GroupJob,
        streams: &mut JobStreams<'_>,
    ) -> StoreResult<()> {
        let replicas = &self.replicas;
        match job.job.ok_or_else(|| failed("the node needs an upgrade"))? {
            GroupJob::List(_) => streams.send(&replicas.list().await?.encode_to_vec()).await,
            GroupJob::Send(job) => Box::pin(replicas.send_store(job, streams)).await,
            GroupJob::Receive(job) => Box::pin(replicas.receive_store(job, streams)).await,
            GroupJob::Load(job) => {
                let id = job.id.parse().map_err(failed)?;
                let loaded = Box::pin(replicas.load_store(id, &self.home, job.tenant)).await;
                self.catalog.delete(id).await.and(loaded)
            }
            GroupJob::FindCopy(_) => {
                streams.send(&replicas.find_copy().await?.encode_to_vec()).await
            }
        }
    }

    /// Runs `job` with the home that has the files of the store.
    async fn with_files<T: Send + 'static, F: Future<Output = StoreResult<T>> + Send + 'static>(
        &self,
        id: Id<StoreRecord>,
        job: impl FnOnce(Arc<Home>) -> F,
    ) -> StoreResult<T> {
        match self.replicas.holds(id) || self.replicas.lists(id) {
            true => Box::pin(self.replicas.with_files(id, job)).await,
            false => job(self.home.clone()).await,
        }
    }
}
