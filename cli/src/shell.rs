//! Gives a swarm the shell that its tasks run scripts and `exec` in.

use skep_api::ErrorDetail;
use skep_api::shell::IMAGE;
use skep_wire::{pb, to_status};

use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::{out, warnings};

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
pub(crate) async fn supplied<T>(
    client: &Client,
    call: impl AsyncFn(bool) -> tonic::Result<T>,
) -> tonic::Result<T> {
    let wanted = match Box::pin(call(true)).await {
        Ok(response) => return Ok(response),
        Err(status) => wanted(&status).ok_or(status)?,
    };
    let mut failure = None;
    if wanted == IMAGE {
        out::note(&format!("Loading {IMAGE}, the shell of tasks, into the swarm"));
        failure = Box::pin(supply(client)).await.err();
    }
    let outcome = Box::pin(call(false)).await;
    let Some(failure) = failure else { return outcome };
    let message = format!("cannot supply the shell: {}", failure.message);
    match outcome {
        Err(status) if self::wanted(&status).is_some() => {
            let refusal = skep_wire::from_status(&status);
            Err(to_status(&skep_api::Error {
                message,
                hint: failure.hint,
                detail: None,
                ..refusal
            }))
        }
        outcome => {
            out::warn(warnings::condition(message));
            outcome
        }
    }
}

fn wanted(status: &tonic::Status) -> Option<String> {
    match *skep_wire::from_status(status).detail? {
        ErrorDetail::WantedShell(image) => Some(image),
        _ => None,
    }
}
