//! Compiles a component in the current process.

use std::fs::{self, File};
use std::path::PathBuf;
use std::sync::Arc;

use skep_api::Digest;
use wasmtime::Engine;

use super::pack::Packs;
use super::{footprint, lines, rewind, tail_calls};
use crate::PrepareError;
use crate::code::cache::{sha256, write_entry};
use crate::code::preview1;
use crate::code::settings::config;
use crate::code::target::{Target, Tier};

/// The files of one compilation.
pub(crate) struct Job {
    /// The digest of `wasm`.
    pub(super) component: Digest,
    pub(super) wasm: PathBuf,
    /// The packs to take functions from.
    pub(super) reads: Vec<PathBuf>,
    /// An empty file for the new pack.
    pub(super) write: Option<PathBuf>,
    pub(crate) priority: Priority,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Priority {
    Ordinary,
    /// No task waits for the code.
    Background,
}

/// A job that opens no further file, so that its process can be confined.
pub(crate) struct OpenJob {
    component: Digest,
    bytes: Vec<u8>,
    packs: Arc<Packs>,
}

impl Job {
    /// Blocks.
    pub(crate) fn open(&self) -> Result<OpenJob, PrepareError> {
        let bytes = fs::read(&self.wasm).map_err(|error| PrepareError::Read(error.to_string()))?;
        let packs = Arc::new(Packs::open(&self.reads, self.write.as_deref()));
        Ok(OpenJob { component: self.component, bytes, packs })
    }
}

impl OpenJob {
    /// Compiles the component into a cache entry. Blocks.
    pub(crate) fn compile(self, target: &Target, entry: &File) -> Result<(), PrepareError> {
        let engine = &self.engine(target).map_err(|e| PrepareError::Engine(format!("{e:#}")))?;
        let Self { component: expected, bytes, packs } = self;
        let found = Digest(sha256(&bytes[..]).map_err(|it| PrepareError::Read(it.to_string()))?);
        if found != expected {
            return Err(PrepareError::Digest { expected, found });
        }
        let component = |bytes: &[u8]| {
            footprint::check(engine, bytes)?;
            // Any other component gets a new instance for each request.
            let prepared =
                rewind::has_handler(bytes).then(|| rewind::prepare(bytes).ok()).flatten();
            let prepared = prepared.filter(|prepared| footprint::check(engine, prepared).is_ok());
            let bytes = prepared.as_deref().unwrap_or(bytes);
            engine.precompile_component(bytes).map(|code| lines::append(bytes, code))
        };
        let code = if target.tier == Tier::Baseline {
            tail_calls::remove(&bytes).and_then(|new| component(&new.unwrap_or(bytes)))
        } else if !preview1::is_module(&bytes) {
            component(&bytes)
        } else if preview1::is_plain_command(&bytes) {
            footprint::check_module(engine, &bytes)
                .and_then(|()| engine.precompile_module(&bytes))
                .map(|code| lines::append(&bytes, code))
        } else {
            component(&preview1::adapt(engine, &bytes).map_err(PrepareError::Module)?)
        };
        let code = code.map_err(|error| PrepareError::Compile(format!("{error:#}")))?;
        write_entry(entry, target.fingerprint(), &code)
            .map_err(|error| PrepareError::Keep(error.to_string()))?;
        packs.finish(target.fingerprint());
        Ok(())
    }

    fn engine(&self, target: &Target) -> wasmtime::Result<Engine> {
        let mut config = config(target);
        // An engine without this setting loads the code too.
        config.generate_address_map(lines::are_present(&self.bytes));
        // Computing the key of each function takes time.
        if !self.packs.is_empty() {
            config.enable_incremental_compilation(self.packs.clone())?;
        }
        Engine::new(&config)
    }
}
