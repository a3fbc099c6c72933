//! Adapts the image store for clients, and for managers that pin tags.

mod of_caller;
#[cfg(feature = "compiler")]
pub(crate) mod precompile;

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;

use futures_util::Stream;
use parking_lot::Mutex;
use skep_api::{Digest, Error, ImageInfo, Result};
use skep_images::{Auth, ImageStore, Progress, ProgressStep, Resolution, Resolved, Transfer};
use skep_wire::{pb, to_status};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

/// Progress lines that may wait for a slow client; more are dropped, the last line never is.
const PROGRESS_WAITING_MAX: usize = 64;

/// Every manifest's media type.
pub(crate) const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";

type ProgressStream =
    Pin<Box<dyn Stream<Item = std::result::Result<pb::ImageProgress, Status>> + Send>>;

/// A request's credentials.
pub fn auth(header: Option<Vec<u8>>) -> Result<Auth> {
    let Some(header) = header.filter(|header| !header.is_empty()) else {
        return Ok(Auth::FromConfig);
    };
    let text = String::from_utf8(header).map_err(|_| {
        Error::invalid("the registry credentials cannot be read: they are not base64")
    })?;
    Auth::from_header(&text).map_err(Error::from)
}

/// Resolves a name afresh. Docker's client pins a service to this result and would show no warning,
/// so an unavailable registry is an error even if the tag was pulled before.
pub(crate) async fn resolve_current(
    store: &ImageStore,
    name: &str,
    auth: &Auth,
) -> Result<Resolved> {
    let Resolution { image, stale, .. } = store.resolve_tag(name, auth, None).await?;
    stale.map_or(Ok(image), |error| Err(error.into()))
}

/// Whether one of an image's names is, or begins with, one of the references; `*` stands for anything
/// at the end.
pub(crate) fn matches(image: &ImageInfo, references: &[String]) -> bool {
    let hit = |name: &String, reference: &String| match reference.strip_suffix('*') {
        Some(beginning) => name.starts_with(beginning),
        None => name == reference || skep_api::Reference::split_tag(name).0 == reference,
    };
    references.is_empty() || image.tags.iter().any(|name| references.iter().any(|r| hit(name, r)))
}

/// Reports a transfer's progress: a line when a blob's state changes.
pub(crate) struct Reporter {
    sender: mpsc::Sender<std::result::Result<pb::ImageProgress, Status>>,
    reported: Mutex<BTreeMap<Digest, Transfer>>,
}

impl Progress for Reporter {
    fn report(&self, step: &ProgressStep) {
        let mut reported = self.reported.lock();
        if reported.get(&step.digest) == Some(&step.transfer) {
            return;
        }
        reported.insert(step.digest, step.transfer);
        let word = match step.transfer {
            Transfer::Downloading => "Pulling",
            Transfer::Downloaded => "Pull complete",
            Transfer::Uploading => "Pushing",
            Transfer::Uploaded => "Pushed",
            Transfer::Exists => "Already exists",
        };
        let status = format!("{}: {word} ({})", &step.digest.hex()[..12], step.total);
        let line =
            pb::ImageProgress { status, done: step.done.0, total: step.total.0, image: None };
        // A slow client misses intermediate lines.
        let _ = self.sender.try_send(Ok(line));
    }
}

/// Runs a transfer and streams its progress; the last message has the image.
pub(crate) fn with_progress<F, W>(work: W) -> ProgressStream
where
    W: FnOnce(Reporter) -> F + Send + 'static,
    F: Future<Output = Result<ImageInfo>> + Send,
{
    let (sender, receiver) = mpsc::channel(PROGRESS_WAITING_MAX);
    let reporter = Reporter { sender: sender.clone(), reported: Mutex::default() };
    tokio::spawn(skep_api::boxed(async move {
        let last = match work(reporter).await {
            Ok(image) => {
                Ok(pb::ImageProgress { image: Some((&image).into()), ..Default::default() })
            }
            Err(error) => Err(to_status(&error)),
        };
        // The transfer is complete even if the client has disconnected.
        let _ = sender.send(last).await;
    }));
    Box::pin(ReceiverStream::new(receiver))
}
