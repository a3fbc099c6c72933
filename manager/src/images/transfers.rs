//! The service that sends blobs and compiled code in ranges.
//!
//! Preparing a payload can take minutes: a pull, a compilation, compression. It runs apart from the
//! call, so that it survives a cut link, and each `Open` waits for it only briefly.

use std::collections::BTreeMap;
use std::fs::File;
use std::sync::Arc;
use std::time::Duration;

use futures_util::TryStreamExt;
use parking_lot::Mutex;
use prost::Message;
use skep_api::{Caller, Error, ErrorKind, Id, Node, Peer, Result};
use skep_images::Outbox;
use skep_wire::{from_status, pb};
use tokio::io::AsyncWriteExt;
use tokio::sync::watch;
use tonic::Request;

use super::compile::Code;
use super::{Blobs, digest, loaded, may_have};
use crate::response::{RpcResult, answer};

/// How long a call waits for its payload: far less than the node waits for a response.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// How long a follower waits to learn of the task that a node already knows.
const LAG_MAX: Duration = Duration::from_secs(2);
/// The payloads in preparation for one node; further requests wait.
const JOBS_PER_NODE_MAX: usize = 32;
/// The base images that are considered. Nodes name no more.
const BASES_MAX: usize = 4;

type Job = watch::Receiver<Option<Result<pb::TransferPayload>>>;
/// A node and its encoded request.
type JobKey = (Id<Node>, Vec<u8>);

#[derive(Clone)]
pub(crate) struct Transfers {
    pub(crate) blobs: Blobs,
    outbox: Arc<Outbox>,
    jobs: Arc<Mutex<BTreeMap<JobKey, Job>>>,
}

impl Transfers {
    pub(crate) fn new(blobs: Blobs) -> Self {
        Self { outbox: blobs.store.outbox(), blobs, jobs: Arc::default() }
    }

    async fn payload(
        &self,
        request: Request<pb::OpenTransferRequest>,
    ) -> Result<pb::TransferPayload> {
        let Some(Caller::Node(peer)) = request.extensions().get().copied() else {
            return Err(Error::new(ErrorKind::PermissionDenied, "only nodes may transfer"));
        };
        let pending = pb::TransferPayload { pending: true, ..Default::default() };
        let key = (peer.node, request.get_ref().encode_to_vec());
        let Some(mut job) = self.job(&key, peer, request.into_inner()) else {
            tokio::time::sleep(LAG_MAX).await;
            return Ok(pending);
        };
        let Ok(done) = tokio::time::timeout(WAIT_MAX, job.wait_for(Option::is_some)).await else {
            return Ok(pending);
        };
        let result = done.ok().and_then(|result| result.clone());
        self.jobs.lock().remove(&key);
        result.unwrap_or_else(|| Err(Error::internal("preparing the transfer failed")))
    }

    /// The job for a request, started if necessary; none if the node has too many.
    fn job(&self, key: &JobKey, peer: Peer, request: pb::OpenTransferRequest) -> Option<Job> {
        let mut jobs = self.jobs.lock();
        if let Some(job) = jobs.get(key) {
            return Some(job.clone());
        }
        // Drops finished jobs whose node did not return.
        jobs.retain(|_, job| job.has_changed().is_ok());
        if jobs.keys().filter(|(node, _)| *node == peer.node).count() >= JOBS_PER_NODE_MAX {
            return None;
        }
        let ((done, job), this) = (watch::channel(None), self.clone());
        tokio::spawn(skep_api::boxed(async move {
            done.send_replace(Some(Box::pin(this.prepare(peer, request)).await))
        }));
        jobs.insert(key.clone(), job.clone());
        Some(job)
    }

    async fn prepare(
        &self,
        peer: Peer,
        request: pb::OpenTransferRequest,
    ) -> Result<pb::TransferPayload> {
        let pb::OpenTransferRequest { image, blob, engine, base_images, local_only, pull } =
            request;
        let request = pb::GetBlobRequest { image, blob, engine, local_only, ..Default::default() };
        let (image, blob) = (digest(&request.image)?, digest(&request.blob)?);
        let (Blobs { store, group, .. }, caller) = (&self.blobs, Some(Caller::Node(peer)));
        let mut reader = group.reader().watch();
        let known = reader.wait_for(|shown| may_have(&shown.view, caller, image));
        // If the task stays unknown, the calls below refuse the node.
        drop(tokio::time::timeout(LAG_MAX, known).await);
        if pull && !store.holds(&image) {
            self.blobs.pull_for(peer.node, image).await?;
        }
        // A delta names its base's component, for which a node of an earlier protocol gets the code.
        let view = group.reader().view();
        let is_earlier = view.node(peer.node).is_some_and(Node::has_earlier_protocol);
        let bases = base_images.iter().take(BASES_MAX).filter_map(|base| digest(base).ok());
        let mut bases = bases.filter(|base| !is_earlier || may_have(&view, caller, *base));
        let base = bases.find_map(|base| store.counterpart(image, blob, base));
        if request.engine.is_empty() {
            self.blobs.locate(caller, &request).await?;
            return self.outbox.offer_blob(blob, base).await;
        }
        let (proof, code) = self.code_file(self.blobs.code(caller, &request).await?).await?;
        let base = base
            .and_then(|base| Some((base, self.blobs.images.cached_code(base, &request.engine)?)));
        Ok(pb::TransferPayload { proof, ..self.outbox.offer_code(code, base).await? })
    }

    /// The proof and the file of compiled code.
    async fn code_file(&self, code: Code) -> Result<(Vec<u8>, File)> {
        let mut pieces = match code {
            Code::Local(compiled) => return Ok((compiled.proof.encode_to_vec(), compiled.file)),
            Code::Relayed(pieces) => pieces,
        };
        let failed = |error| Error::internal(format!("cannot store compiled code: {error}"));
        let mut file = tokio::fs::File::from_std(self.outbox.scratch_file().map_err(failed)?);
        let proof = pieces.try_next().await.map_err(|status| from_status(&status))?;
        while let Some(piece) = pieces.try_next().await.map_err(|status| from_status(&status))? {
            file.write_all(&piece.data).await.map_err(failed)?;
        }
        file.flush().await.map_err(failed)?;
        Ok((proof.unwrap_or_default().data, file.into_std().await))
    }
}

impl Transfers {
    pub(crate) async fn open(
        &self,
        request: Request<pb::OpenTransferRequest>,
    ) -> RpcResult<pb::TransferPayload> {
        answer(self.payload(request).await)
    }

    pub(crate) async fn read(
        &self,
        request: Request<pb::ReadTransferRequest>,
    ) -> RpcResult<pb::ReadTransferResponse> {
        answer(
            self.outbox.read(request.get_ref()).await.map(|data| pb::ReadTransferResponse { data }),
        )
    }

    pub(crate) async fn get_loaded(
        &self,
        request: Request<pb::GetLoadedRequest>,
    ) -> RpcResult<pb::Image> {
        let pb::GetLoadedRequest { name, tenant } = request.get_ref();
        answer(loaded(&self.blobs.store, name, tenant).map(|image| (&image).into()))
    }
}
