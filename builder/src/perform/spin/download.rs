//! Downloads a component that a manifest names by URL and digest.

use std::time::Duration;

use skep_api::{Bytes, Digest};
use skep_images::{HttpOptions, http_error_cause};
use url::Url;

use crate::diagnostics::{Error, Result};
use crate::formats::digest_of;
use crate::perform::tools::{cache_directory, write_cache};
use crate::perform::{Job, Unchanged};

/// Nodes accept no larger component.
const COMPONENT_MAX: Bytes = Bytes::mib(256);
/// How long the server may stay silent.
const SILENCE_MAX: Duration = Duration::from_secs(60);

pub(super) async fn fetch(job: &Job<'_>, url: &Url, digest: Digest) -> Result<Vec<u8>> {
    let cached = cache_directory().map(|cache| cache.join("downloads").join(digest.hex()));
    let content = cached.as_ref().filter(|_| job.unchanged == Unchanged::Skip);
    let content = content.and_then(|path| std::fs::read(path).ok());
    if let Some(content) = content.filter(|content| digest_of(content) == digest) {
        return Ok(content);
    }
    // The user and the query may hold credentials.
    let shown = format!("{}{}", url.origin().ascii_serialization(), url.path());
    (job.note)(&format!("Downloading {shown}"));
    let content = get(url).await.map_err(|error| {
        Error::new(format!("cannot download {shown}: {error}"))
            .hint("check the address, or save the component to a file and name that")
    })?;
    let actual = digest_of(&content);
    if actual != digest {
        return Err(Error::new(format!("{shown} has the digest {actual}, not {digest}"))
            .hint("change `digest` only if you trust the new content"));
    }
    if let Some(path) = cached {
        write_cache(&path, &content, job.note);
    }
    Ok(content)
}

async fn get(url: &Url) -> Result<Vec<u8>, String> {
    let options = HttpOptions {
        connect_timeout: Some(SILENCE_MAX),
        read_timeout: Some(SILENCE_MAX),
        ..Default::default()
    };
    let mut response = Box::pin(options.get(url)).await?;
    if !response.status().is_success() {
        return Err(format!("the server responded with {}", response.status()));
    }
    let mut content = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(http_error_cause)? {
        content.extend_from_slice(&chunk);
        if content.len() as u64 > COMPONENT_MAX.0 {
            return Err(format!("it is larger than {COMPONENT_MAX}"));
        }
    }
    Ok(content)
}
