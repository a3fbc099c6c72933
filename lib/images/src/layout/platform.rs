//! Choosing a manifest from an index.

use serde::Deserialize;
use skep_api::Digest;

use crate::NotRunnable;
use crate::artifact::PLATFORM;
use crate::name::excerpt;

/// How many platforms an error names.
const NAMED_MAX: usize = 4;

#[derive(Deserialize)]
pub(super) struct Entry {
    digest: String,
    #[serde(default)]
    platform: Platform,
}

#[derive(Deserialize, Default)]
#[serde(default)]
pub(super) struct Platform {
    pub(super) architecture: String,
    pub(super) os: String,
}

impl Platform {
    pub(super) fn is_wasm(&self) -> bool {
        self.architecture.starts_with("wasm") || self.os.to_ascii_lowercase().starts_with("wasi")
    }
}

/// The WebAssembly manifest, preferably for WASI 0.2, which every node runs. A lone manifest is
/// chosen whatever its platform: `docker build` records the builder's unless told otherwise.
pub(super) fn choose(entries: &[Entry]) -> Result<Digest, NotRunnable> {
    // Attestations have the platform unknown/unknown.
    let images: Vec<_> = entries.iter().filter(|entry| entry.platform.os != "unknown").collect();
    let wasm = images.iter().filter(|entry| entry.platform.is_wasm() && entry.platform.os != "js");
    let chosen = wasm.min_by_key(|entry| entry.platform.os != PLATFORM);
    if let Some(entry) = chosen.or(images.first().filter(|_| images.len() == 1)) {
        return entry.digest.parse().map_err(super::unreadable);
    }
    if images.is_empty() {
        return Err(NotRunnable::Index("of no platform".to_owned()));
    }
    if images.iter().all(|entry| entry.platform.os == "linux") {
        return Err(NotRunnable::Container);
    }
    let platforms = images.iter().take(NAMED_MAX).map(|entry| &entry.platform);
    let mut named: Vec<_> =
        platforms.map(|of| excerpt(&format!("{}/{}", of.os, of.architecture))).collect();
    if images.len() > NAMED_MAX {
        named.push(format!("and {} more", images.len() - NAMED_MAX));
    }
    Err(NotRunnable::Index(named.join(", ")))
}
