//! Gives a swarm the shell that its tasks run scripts and `exec` in.

use skep_api::shell::{IMAGE, WantedShell};
use skep_wire::to_status;

use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::{image, out};

/// Builds the shell unless it is installed or cached, and loads it. Returns its digest.
pub(crate) async fn supply(client: &Client) -> CliResult<String> {
    let built = tokio::task::spawn_blocking(|| skep_build::shell(out::note)).await;
    let built = built.map_err(|error| CliError::new(format!("the build stopped: {error}")))?;
    let path = built.map_err(skep_api::Error::from)?;
    let file = tokio::fs::File::open(&path).await;
    let file = file.map_err(|error| CliError::io("open", &path, &error))?;
    image::upload(client, IMAGE, Box::new(file)).await
}

/// Makes a call. If the leader wants this version's shell for it, supplies that and calls again.
pub(crate) async fn supplied<T>(
    client: &Client,
    call: impl AsyncFn() -> tonic::Result<T>,
) -> tonic::Result<T> {
    let status = match Box::pin(call()).await {
        Ok(response) => return Ok(response),
        Err(status) => status,
    };
    let wanted = skep_wire::records_of(status.metadata()).and_then(|all| all.get::<WantedShell>());
    if !wanted.is_ok_and(|wanted| wanted == Some(WantedShell::default())) {
        return Err(status);
    }
    out::note(&format!("Loading {IMAGE}, the shell of tasks, into the swarm"));
    if let Err(failure) = Box::pin(supply(client)).await {
        let message = format!("cannot supply the shell: {}", failure.message);
        let refusal = skep_wire::from_status(&status);
        return Err(to_status(&skep_api::Error { message, hint: failure.hint, ..refusal }));
    }
    Box::pin(call()).await
}
