//! Code that others compiled: it comes with the proof that they did.

use std::fs::File;

use async_trait::async_trait;
use skep_api::{Digest, Error};

use crate::code::cache::{prove_entry, read_entry};
use crate::code::error::{PrepareError, blocking};
use crate::code::target::Target;

/// Who compiles for a node that can't.
#[async_trait]
pub trait CompileElsewhere: Send + Sync + 'static {
    /// Writes what [`Runtime::compile_for`](crate::Runtime) makes of a component for an engine into `entry`,
    /// an empty file. Answers the proof of who made it. The engine's name says release, settings and
    /// machine: `wasmtime-48.0.8-1-x86_64`.
    ///
    /// # Errors
    /// `Unavailable` if it may be had later.
    async fn compile(&self, component: Digest, engine: &str, entry: File)
    -> Result<Vec<u8>, Error>;

    /// Refuses code unless its proof says that who may compile for this node made it. Asked each time that
    /// the code is loaded.
    fn check(&self, made: &Compiled, proof: &[u8]) -> Result<(), Error>;
}

/// What was compiled: all that whoever did it vouches for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Compiled {
    /// The digest of the component.
    pub component: Digest,
    /// The name of the engine that the code is for.
    pub engine: String,
    /// The digest of the code.
    pub code: Digest,
}

impl Compiled {
    /// All of it as whoever compiled it signs it.
    pub fn signed(&self) -> Vec<u8> {
        let Self { component, engine, code } = self;
        [b"skep code 1\0", &component.0[..], &code.0, engine.as_bytes()].concat()
    }
}

/// Has an entry of the cache made elsewhere.
pub(crate) async fn compile_elsewhere(
    others: &dyn CompileElsewhere,
    target: &Target,
    component: Digest,
    entry: File,
) -> Result<(), PrepareError> {
    let unkept = |error: std::io::Error| PrepareError::Keep(error.to_string());
    let engine = target.engine();
    let writing = entry.try_clone().map_err(unkept)?;
    let proof = others.compile(component, &engine, writing).await;
    let proof = proof.map_err(PrepareError::Elsewhere)?;
    let fingerprint = target.fingerprint();
    let reading = move || read_entry(&entry, fingerprint).map(|sound| (entry, sound));
    let (entry, sound) = blocking(move || reading().map_err(unkept)).await?;
    let made = Compiled { component, engine, code: sound.code };
    others.check(&made, &proof).map_err(PrepareError::Elsewhere)?;
    prove_entry(&entry, fingerprint, &sound, &proof).map_err(unkept)
}
