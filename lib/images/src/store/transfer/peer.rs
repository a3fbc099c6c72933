//! The calls that a download makes.

use async_trait::async_trait;
use skep_wire::pb;
use skep_wire::pb::transfers_client::TransfersClient;
use tonic::transport::Channel;
use tonic::{Code, Result, Status};

/// A manager.
#[async_trait]
pub(super) trait Peer: Send + Sync {
    async fn open(&self, request: pb::OpenTransferRequest) -> Result<pb::TransferPayload>;

    async fn read(&self, request: pb::ReadTransferRequest) -> Result<Vec<u8>>;
}

#[async_trait]
impl Peer for Channel {
    async fn open(&self, request: pb::OpenTransferRequest) -> Result<pb::TransferPayload> {
        Ok(TransfersClient::new(self.clone()).open(request).await?.into_inner())
    }

    async fn read(&self, request: pb::ReadTransferRequest) -> Result<Vec<u8>> {
        Ok(TransfersClient::new(self.clone()).read(request).await?.into_inner().data)
    }
}

/// Whether the connection failed. A status that a manager sent has no source.
pub(super) fn is_interruption(status: &Status) -> bool {
    std::error::Error::source(status).is_some()
        || matches!(status.code(), Code::Unknown | Code::Cancelled | Code::DeadlineExceeded)
}
