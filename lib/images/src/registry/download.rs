//! Downloading manifests and blobs, each up to a limit.

use reqwest::header::{ACCEPT, CONTENT_RANGE, RANGE};
use reqwest::{Method, Request, Response, StatusCode};
use skep_api::{Bytes, Digest};

use super::retry::Attempts;
use super::session::{ReadError, Session, next_chunk, read_bounded};
use crate::ImageError;
use crate::blobs::{Partial, check_digest, digest_of};
use crate::layout::{ACCEPTED, Blob, MANIFEST_MAX};

impl Session<'_> {
    /// Fetches the manifest of a tag or digest.
    pub(crate) async fn manifest(
        &self,
        name: &str,
        reference: &str,
    ) -> Result<Vec<u8>, ImageError> {
        let response = self.ask(self.manifest_request(Method::GET, reference)?).await?;
        match response.status() {
            StatusCode::OK => {}
            StatusCode::NOT_FOUND => {
                let asked = Some(self.registry.clone());
                return Err(ImageError::NoSuchImage { name: name.to_owned(), asked });
            }
            _ => return Err(self.refusal("serve the manifest", response).await),
        }
        let announced = announced_digest(&response);
        let body = read_bounded(response, MANIFEST_MAX).await;
        let bytes = body.map_err(|error| self.read_error(name, "manifest", error))?;
        if let Some(expected) = reference.parse().ok().or(announced) {
            check_digest(name, "manifest", expected, digest_of(&bytes))?;
        }
        Ok(bytes)
    }

    /// The digest of the manifest of a tag or digest, from a HEAD request, which registries do not
    /// count as a pull. `None` means that only a GET can tell: older registries omit the digest or
    /// refuse HEAD, and an error has its explanation in the body.
    pub(crate) async fn manifest_digest(
        &self,
        reference: &str,
    ) -> Result<Option<Digest>, ImageError> {
        let response = self.ask(self.manifest_request(Method::HEAD, reference)?).await?;
        match response.status().as_u16() {
            200 => Ok(reference.parse().ok().or_else(|| announced_digest(&response))),
            // The request was already repeated.
            429 | 502..=504 => Err(self.refusal("serve the manifest", response).await),
            _ => Ok(None),
        }
    }

    /// Fails unless the repository serves this blob to this session.
    pub(crate) async fn check_access(&self, blob: Digest) -> Result<(), ImageError> {
        let response = self.ask(self.request(Method::HEAD, &format!("blobs/{blob}"))?).await?;
        match response.status().is_success() {
            true => Ok(()),
            false => Err(self.refusal("serve a blob", response).await),
        }
    }

    /// Fetches a blob into memory, from the start again if the connection breaks.
    pub(crate) async fn small_blob(
        &self,
        name: &str,
        what: &'static str,
        digest: Digest,
        max: Bytes,
    ) -> Result<Vec<u8>, ImageError> {
        let mut attempts = Attempts::default();
        loop {
            let response = self.get_blob(digest, 0).await?;
            if response.status() != StatusCode::OK {
                return Err(self.refusal("serve a blob", response).await);
            }
            match (read_bounded(response, max).await, attempts.next_pause(None)) {
                (Err(ReadError::Broken(_)), Some(pause)) => tokio::time::sleep(pause).await,
                (body, _) => return body.map_err(|error| self.read_error(name, what, error)),
            }
        }
    }

    /// Downloads a blob, resuming for as long as that makes progress. The caller checks whether it
    /// is complete. `seen` is told how much has arrived.
    pub(crate) async fn download(
        &self,
        what: &str,
        blob: Blob,
        to: &mut Partial,
        seen: &(dyn Fn(u64) + Sync),
    ) -> Result<(), ImageError> {
        let mut attempts = Attempts::default();
        loop {
            let before = to.written();
            let result = self.download_rest(what, blob, to, seen).await;
            if to.written() > before {
                attempts = Attempts::default();
            }
            let is_transient = matches!(result, Ok(()) | Err(ImageError::Unreachable { .. }));
            match attempts.next_pause(None) {
                Some(pause) if is_transient && to.written() < blob.size => {
                    tokio::time::sleep(pause).await
                }
                _ => return result,
            }
        }
    }

    async fn download_rest(
        &self,
        what: &str,
        blob: Blob,
        to: &mut Partial,
        seen: &(dyn Fn(u64) + Sync),
    ) -> Result<(), ImageError> {
        let failed = |reason| self.failed(&format!("serve the {what}"), reason);
        let mut response = self.get_blob(blob.digest, to.written()).await?;
        let start = match response.status() {
            // Support for ranges is optional.
            StatusCode::OK => Some(0),
            StatusCode::PARTIAL_CONTENT => range_start(&response),
            StatusCode::RANGE_NOT_SATISFIABLE => return Ok(()),
            _ => return Err(self.refusal("serve a blob", response).await),
        };
        let mut repeated = start
            .and_then(|start| to.written().checked_sub(start))
            .ok_or_else(|| failed("it sent a range that was not requested".to_owned()))?;
        while let Ok(Some(chunk)) = next_chunk(&mut response).await {
            let skipped = repeated.min(chunk.len() as u64);
            repeated -= skipped;
            if to.write(&chunk[skipped as usize..]).await?.is_err() {
                let size = blob.size;
                return Err(failed(format!(
                    "it sends more than the {size} bytes declared in the manifest"
                )));
            }
            seen(to.written());
        }
        Ok(())
    }

    async fn get_blob(&self, digest: Digest, offset: u64) -> Result<Response, ImageError> {
        let mut request = self.request(Method::GET, &format!("blobs/{digest}"))?;
        if offset > 0 {
            self.set_header(&mut request, RANGE, &format!("bytes={offset}-"))?;
        }
        self.ask(request).await
    }

    fn manifest_request(&self, method: Method, reference: &str) -> Result<Request, ImageError> {
        let mut request = self.request(method, &format!("manifests/{reference}"))?;
        self.set_header(&mut request, ACCEPT, &ACCEPTED.join(", "))?;
        Ok(request)
    }

    pub(super) fn read_error(
        &self,
        name: &str,
        what: &'static str,
        error: ReadError,
    ) -> ImageError {
        match error {
            ReadError::TooLarge(max) => ImageError::TooLarge { name: name.to_owned(), what, max },
            ReadError::Broken(_) => self.failed(&format!("serve the {what}"), error.to_string()),
        }
    }
}

fn announced_digest(response: &Response) -> Option<Digest> {
    response.headers().get("docker-content-digest")?.to_str().ok()?.parse().ok()
}

fn range_start(response: &Response) -> Option<u64> {
    let range = response.headers().get(CONTENT_RANGE)?.to_str().ok()?;
    range.strip_prefix("bytes ")?.split_once('-')?.0.parse().ok()
}
