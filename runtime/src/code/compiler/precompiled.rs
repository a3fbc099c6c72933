//! Code that another node compiled, which comes with a proof of its origin.

use std::fs::File;

use async_trait::async_trait;
use skep_api::{Digest, Error};

use crate::code::cache::{prove_entry, read_entry};
use crate::code::error::{PrepareError, blocking};
use crate::code::target::fingerprint;

/// Compiles on behalf of a node that has no compiler.
#[async_trait]
pub trait CompileElsewhere: Send + Sync + 'static {
    /// Writes the result of [`Runtime::compile_for`](crate::Runtime) for a component and an engine
    /// into `entry`, an empty file. Returns the proof of its origin. The engine's name gives the
    /// release, settings and machine: `wasmtime-48.0.12-3-x86_64`.
    ///
    /// # Errors
    /// `Unavailable` if a retry may succeed.
    async fn compile(&self, component: Digest, engine: &str, entry: File)
    -> Result<Vec<u8>, Error>;

    /// Refuses code unless its proof shows that a node that may compile for this one produced it.
    /// Called each time that the code is loaded.
    fn check(&self, made: &Compiled, proof: &[u8]) -> Result<(), Error>;
}

/// The facts about compiled code that its compiler vouches for.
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
    /// The bytes that the compiling node signs.
    pub fn signed(&self) -> Vec<u8> {
        let Self { component, engine, code } = self;
        [b"skep code 1\0", &component.0[..], &code.0, engine.as_bytes()].concat()
    }
}

/// Has another node compile a cache entry.
pub(crate) async fn compile_elsewhere(
    others: &dyn CompileElsewhere,
    engine: String,
    component: Digest,
    entry: File,
) -> Result<(), PrepareError> {
    let unkept = |error: std::io::Error| PrepareError::Keep(error.to_string());
    let writing = entry.try_clone().map_err(unkept)?;
    let proof = others.compile(component, &engine, writing).await;
    let proof = proof.map_err(PrepareError::Elsewhere)?;
    let fingerprint = fingerprint(&engine);
    let reading = move || read_entry(&entry, fingerprint).map(|valid| (entry, valid));
    let (entry, valid) = blocking(move || reading().map_err(unkept)).await?;
    let made = Compiled { component, engine, code: valid.code };
    others.check(&made, &proof).map_err(PrepareError::Elsewhere)?;
    prove_entry(&entry, fingerprint, &valid, &proof).map_err(unkept)
}
