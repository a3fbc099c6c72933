//! Shows what a command gives up, before the command changes anything.

use skep_api::LossesFirst;
use skep_wire::{pb, to_status};
use tonic::{Request, Response};

use crate::client::Client;
use crate::out;

/// Sends a deploy, update or rollback. If the leader responds with its losses instead, prints those
/// and sends it again. Returns the response with its other warnings.
pub(crate) async fn show_first<M: Clone, R>(
    client: &Client,
    request: Request<M>,
    call: impl AsyncFn(Request<M>) -> tonic::Result<Response<R>>,
    warnings: fn(&Response<R>) -> Vec<String>,
) -> tonic::Result<(R, Vec<String>)> {
    let call = async |request: Request<M>| crate::shell::supplied(client, request, &call).await;
    let mut first = Request::new(request.get_ref().clone());
    first.metadata_mut().clone_from(request.metadata());
    let asked = skep_wire::add_record(first.metadata_mut(), &LossesFirst::default());
    asked.map_err(|error| to_status(&error))?;
    let (mut response, mut shown) = (Box::pin(call(first)).await?, Vec::new());
    let mark = skep_wire::records_of(response.metadata()).and_then(|it| it.get::<LossesFirst>());
    if mark.map_err(|error| to_status(&error))?.is_some() {
        shown = warnings(&response);
        shown.iter().for_each(|line| out::note(line));
        response = Box::pin(call(request)).await?;
    }
    let mut rest = warnings(&response);
    rest.retain(|line| !shown.contains(line));
    Ok((response.into_inner(), rest))
}

/// Warns of the dependents that the removal of a resource is about to pass over.
pub(crate) async fn warn_of_dependents(client: &Client, kind: pb::ResourceKind, name: &str) {
    let mut dependents = skep_wire::dependents(client.node(), kind, name).await;
    dependents.retain(|it| it.kind != pb::Dependent::UNKNOWN);
    // The refusal names those.
    if !dependents.is_empty() && !dependents.iter().any(|it| it.blocks_removal) {
        let all = Vec::from_iter(dependents.iter().map(ToString::to_string)).join(", ");
        out::note(&format!("warning: {name} is needed by {all}"));
    }
}
