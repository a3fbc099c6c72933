//! Progress of a pull or push.

use skep_api::{Bytes, Digest};

/// An observer of a pull or push.
pub trait Progress: Send + Sync {
    /// Reports a blob's progress. Called for every chunk, so it must be fast.
    fn report(&self, step: &ProgressStep);
}

/// One blob's progress.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProgressStep {
    /// The blob.
    pub digest: Digest,
    /// Its state.
    pub transfer: Transfer,
    /// Bytes transferred.
    pub done: Bytes,
    /// Its size.
    pub total: Bytes,
}

/// A blob's transfer state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transfer {
    /// Being downloaded.
    Downloading,
    /// Downloaded and verified.
    Downloaded,
    /// Being uploaded.
    Uploading,
    /// The registry has it.
    Uploaded,
    /// Already present.
    Exists,
}

/// Ignores progress.
#[derive(Debug, Clone, Copy, Default)]
pub struct Silent;

impl Progress for Silent {
    fn report(&self, _step: &ProgressStep) {}
}
