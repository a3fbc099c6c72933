//! What a node without a compiler runs: managers compile it, and sign what they made.

use std::fs::File;
use std::sync::Arc;

use async_trait::async_trait;
use prost::Message;
use skep_api::{Digest, Error};
use skep_runtime::{CODE_CACHE_MAX, CompileElsewhere, Compiled};
use skep_wire::pb::blobs_client::BlobsClient;
use skep_wire::{from_status, pb};
use tokio::io::AsyncWriteExt;
use tonic::transport::Channel;

use crate::mesh::Passport;

/// The managers, as those who compile an image.
pub(crate) struct Managers {
    pub(crate) channel: Channel,
    pub(crate) image: Digest,
    /// Knows whose signatures are managers'.
    pub(crate) passport: Arc<dyn Passport>,
}

#[async_trait]
impl CompileElsewhere for Managers {
    async fn compile(
        &self,
        component: Digest,
        engine: &str,
        entry: File,
    ) -> Result<Vec<u8>, Error> {
        let (image, engine) = (self.image.0.to_vec(), engine.to_owned());
        let blob = component.0.to_vec();
        let request = pb::GetBlobRequest { image, blob, engine, ..Default::default() };
        let answer = BlobsClient::new(self.channel.clone()).get(request).await;
        let mut pieces = answer.map_err(|status| from_status(&status))?.into_inner();
        let mut next = async || pieces.message().await.map_err(|status| from_status(&status));
        let nobody = || Error::internal("a manager sent no code");
        let proof = next().await?.ok_or_else(nobody)?.data;
        let (mut entry, mut len) = (tokio::fs::File::from_std(entry), 0);
        while let Some(piece) = next().await? {
            len += piece.data.len() as u64;
            if len > CODE_CACHE_MAX {
                let message = format!("its code has more than {CODE_CACHE_MAX} bytes");
                return Err(Error::invalid(message));
            }
            entry.write_all(&piece.data).await.map_err(not_written)?;
        }
        entry.flush().await.map_err(not_written)?;
        Ok(proof)
    }

    fn check(&self, made: &Compiled, proof: &[u8]) -> Result<(), Error> {
        let proof = pb::CodeProof::decode(proof)
            .map_err(|error| Error::invalid(format!("who made it can't be read: {error}")))?;
        self.passport.check_manager(&made.signed(), &proof)
    }
}

fn not_written(error: std::io::Error) -> Error {
    Error::internal(format!("compiled code can't be written: {error}"))
}
