//! Code for nodes without a compiler, compiled and signed by managers.

use std::fs::File;
use std::sync::Arc;

use async_trait::async_trait;
use prost::Message;
use skep_api::{Bytes, Digest, Error};
use skep_runtime::{CODE_CACHE_MAX, CompileElsewhere, Compiled, Runtime};
use skep_wire::pb;

use super::fetch::{Fetcher, Reporter, digest_of};
use crate::mesh::Passport;

/// The managers as compilers of an image.
pub(crate) struct Managers {
    pub(crate) fetcher: Arc<Fetcher>,
    pub(crate) runtime: Runtime,
    pub(crate) image: String,
    /// Earlier images whose compiled code is here.
    pub(crate) bases: Vec<Digest>,
    /// Verifies managers' signatures.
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
        let request = pb::OpenTransferRequest {
            image: digest_of(&self.image)?.0.to_vec(),
            blob: component.0.to_vec(),
            engine: engine.to_owned(),
            base_images: self.bases.iter().map(|image| image.0.to_vec()).collect(),
            ..Default::default()
        };
        let code_path = |component: &Digest| self.runtime.code_path(component);
        let (entry, reporter) =
            ((entry, Bytes(CODE_CACHE_MAX)), Reporter(&self.fetcher, &self.image));
        self.fetcher.downloader.code(request, &code_path, entry, &reporter).await
    }

    fn check(&self, made: &Compiled, proof: &[u8]) -> Result<(), Error> {
        let proof = pb::CodeProof::decode(proof)
            .map_err(|error| Error::invalid(format!("cannot decode its signature: {error}")))?;
        self.passport.check_manager(&made.signed(), &proof)
    }
}
