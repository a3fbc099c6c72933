//! Gives a swarm the shell that its tasks run scripts and `exec` in.

use skep_api::shell::{IMAGE, WantedShell};
use skep_wire::{pb, to_status};
use tonic::Request;

use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::out;

/// How much of the shell goes into one message of the upload.
const CHUNK_BYTES: usize = 256 << 10;

/// Builds the shell unless it is installed or cached, and loads it. Returns its digest.
pub(crate) async fn supply(client: &Client) -> CliResult<String> {
    let built = tokio::task::spawn_blocking(|| skep_build::shell(out::note)).await;
    let built = built.map_err(|error| CliError::new(format!("the build stopped: {error}")))?;
    let path = built.map_err(skep_api::Error::from)?;
    let bytes = tokio::fs::read(&path).await;
    let bytes = bytes.map_err(|error| CliError::io("read", &path, &error))?;
    let mut messages = vec![pb::LoadImageRequest { tag: IMAGE.to_owned(), ..Default::default() }];
    for data in bytes.chunks(CHUNK_BYTES) {
        messages.push(pb::LoadImageRequest { data: data.to_vec(), ..Default::default() });
    }
    let loaded = client.node().load_image(futures_util::stream::iter(messages)).await?;
    Ok(loaded.into_inner().image.unwrap_or_default().digest)
}

/// Makes a call that offers the shell. If the leader wants it, supplies it if possible, and calls
/// again without the offer, so that the leader may do without.
pub(crate) async fn supplied<M: Clone, T>(
    client: &Client,
    request: Request<M>,
    call: impl AsyncFn(Request<M>) -> tonic::Result<T>,
) -> tonic::Result<T> {
    let mut offering = Request::new(request.get_ref().clone());
    offering.metadata_mut().clone_from(request.metadata());
    let offered = skep_wire::add_record(offering.metadata_mut(), &WantedShell::default());
    offered.map_err(|error| to_status(&error))?;
    let wanted = match Box::pin(call(offering)).await {
        Ok(response) => return Ok(response),
        Err(status) => wanted(&status).ok_or(status)?,
    };
    let mut failure = None;
    if wanted == WantedShell::default() {
        out::note(&format!("Loading {IMAGE}, the shell of tasks, into the swarm"));
        failure = Box::pin(supply(client)).await.err();
    }
    let outcome = Box::pin(call(request)).await;
    let Some(failure) = failure else { return outcome };
    let message = format!("cannot supply the shell: {}", failure.message);
    match outcome {
        Err(status) if self::wanted(&status).is_some() => {
            let refusal = skep_wire::from_status(&status);
            Err(to_status(&skep_api::Error { message, hint: failure.hint, ..refusal }))
        }
        outcome => {
            out::note(&format!("warning: {message}"));
            outcome
        }
    }
}

fn wanted(status: &tonic::Status) -> Option<WantedShell> {
    skep_wire::records_of(status.metadata()).and_then(|all| all.get()).ok().flatten()
}
