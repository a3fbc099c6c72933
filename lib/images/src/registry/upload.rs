//! Uploading blobs and manifests.

use std::path::Path;
use std::time::Duration;

use futures_util::{Stream, StreamExt};
use reqwest::header::{CONTENT_LENGTH, CONTENT_TYPE, LOCATION};
use reqwest::{Body, Method, Request, Response, StatusCode, Url};
use tokio::sync::watch;
use tokio_util::io::ReaderStream;

use super::retry::Attempts;
use super::session::Session;
use super::transport::REDIRECTS_MAX;
use crate::blobs::READ_SIZE;
use crate::layout::Blob;
use crate::{ImageError, Transfer};

/// How long an upload may show no progress. Socket buffers hide megabytes of it on a slow link, and
/// the registry stores the blob before it responds.
const STALL_MAX: Duration = Duration::from_secs(300);

/// A registry's response to a manifest.
#[must_use]
pub(crate) enum Outcome {
    Stored,
    /// It may object to the media types. Registries do not agree on a status or a code for that.
    Refused(ImageError),
}

impl Outcome {
    pub(crate) fn stored(self) -> Result<(), ImageError> {
        match self {
            Self::Stored => Ok(()),
            Self::Refused(error) => Err(error),
        }
    }
}

impl Session<'_> {
    /// Uploads a blob from a file, unless the registry has it. `seen` is told how much has been sent.
    pub(crate) async fn upload_if_missing(
        &self,
        blob: Blob,
        path: &Path,
        seen: &(dyn Fn(u64) + Sync),
    ) -> Result<Transfer, ImageError> {
        if self.has_blob(blob.digest).await? {
            return Ok(Transfer::Exists);
        }
        self.upload(blob, path, seen).await.map(|()| Transfer::Uploaded)
    }

    async fn upload(
        &self,
        blob: Blob,
        path: &Path,
        seen: &(dyn Fn(u64) + Sync),
    ) -> Result<(), ImageError> {
        let mut attempts = Attempts::default();
        let mut url = self.begin_upload(blob).await?;
        loop {
            match self.put_blob(url.clone(), blob, path, seen).await {
                Ok(response) if response.status() == StatusCode::CREATED => return Ok(()),
                Ok(response) => {
                    if !self.prepare_retry(&response, &mut attempts).await? {
                        return Err(self.refusal("accept the blob", response).await);
                    }
                }
                // A registry that rejects a request may close the connection before it is sent.
                Err(error) => tokio::time::sleep(attempts.next_pause(None).ok_or(error)?).await,
            }
            // Only a request that was not authorized is known to have left the upload empty.
            if !attempts.authorized {
                url = self.begin_upload(blob).await?;
            }
        }
    }

    /// Uploads a manifest under a tag or its digest.
    pub(crate) async fn put_manifest(
        &self,
        reference: &str,
        media_type: &str,
        bytes: Vec<u8>,
    ) -> Result<Outcome, ImageError> {
        let mut request = self.request(Method::PUT, &format!("manifests/{reference}"))?;
        self.set_header(&mut request, CONTENT_TYPE, media_type)?;
        *request.body_mut() = Some(bytes.into());
        let response = self.ask(request).await?;
        let status = response.status();
        if status.is_success() {
            return Ok(Outcome::Stored);
        }
        let error = self.refusal("accept the manifest", response).await;
        match status.as_u16() {
            400 | 403 | 405 | 415 | 422 => Ok(Outcome::Refused(error)),
            _ => Err(error),
        }
    }

    async fn begin_upload(&self, blob: Blob) -> Result<Url, ImageError> {
        let mut request = self.request(Method::POST, "blobs/uploads/")?;
        self.set_header(&mut request, CONTENT_LENGTH, "0")?;
        let response = self.ask(request).await?;
        if response.status() != StatusCode::ACCEPTED {
            return Err(self.refusal("begin an upload", response).await);
        }
        let location = response.headers().get(LOCATION).and_then(|value| value.to_str().ok());
        let location = location.ok_or_else(|| {
            self.failed("begin an upload", "its response has no `Location`".to_owned())
        })?;
        let mut url = self.resolve(response.url(), location)?;
        url.query_pairs_mut().append_pair("digest", &blob.digest.to_string());
        Ok(url)
    }

    /// Follows redirects, reading the file again for each.
    async fn put_blob(
        &self,
        mut url: Url,
        blob: Blob,
        path: &Path,
        seen: &(dyn Fn(u64) + Sync),
    ) -> Result<Response, ImageError> {
        for _ in 0..=REDIRECTS_MAX {
            let response = self.put_file(url, blob, path, seen).await?;
            match self.redirect_target(&Method::PUT, &response)? {
                Some(next) => url = next,
                None => return Ok(response),
            }
        }
        Err(self.too_many_redirects())
    }

    async fn put_file(
        &self,
        url: Url,
        blob: Blob,
        path: &Path,
        seen: &(dyn Fn(u64) + Sync),
    ) -> Result<Response, ImageError> {
        let (stream, sent) = read_counted(path).await?;
        let mut request = Request::new(Method::PUT, url);
        self.set_header(&mut request, CONTENT_TYPE, "application/octet-stream")?;
        self.set_header(&mut request, CONTENT_LENGTH, &blob.size.to_string())?;
        self.add_credentials(&mut request);
        *request.body_mut() = Some(Body::wrap_stream(stream));
        self.unless_stalled(Box::pin(self.execute(request)), sent, seen).await?
    }

    /// Waits for an upload for as long as `sent` grows.
    pub(super) async fn unless_stalled<T>(
        &self,
        mut upload: impl Future<Output = T> + Unpin,
        mut sent: watch::Receiver<u64>,
        seen: &(dyn Fn(u64) + Sync),
    ) -> Result<T, ImageError> {
        loop {
            tokio::select! {
                response = &mut upload => return Ok(response),
                Ok(()) = sent.changed() => seen(*sent.borrow_and_update()),
                () = tokio::time::sleep(STALL_MAX) => return Err(self.timed_out(STALL_MAX)),
            }
        }
    }
}

type Chunk = std::io::Result<bytes::Bytes>;

/// A file's content, and how many of its bytes have been read.
pub(super) async fn read_counted(
    path: &Path,
) -> Result<(impl Stream<Item = Chunk> + Send + use<>, watch::Receiver<u64>), ImageError> {
    let file = tokio::fs::File::open(path).await.map_err(ImageError::io("read", path))?;
    let (sent, watched) = watch::channel(0_u64);
    let stream = ReaderStream::with_capacity(file, READ_SIZE).inspect(move |part| {
        let length = part.as_ref().map_or(0, |part| part.len() as u64);
        sent.send_modify(|total| *total += length);
    });
    Ok((stream, watched))
}
