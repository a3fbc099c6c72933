//! Shows what a command gives up, before the command changes anything.

use skep_wire::pb;
use tonic::{Request, Response};

use crate::client::Client;
use crate::out;

/// Sends a deploy, update or rollback after `ask` has set its `losses_first`. If the leader responds
/// with losses, prints those and sends the request as it was. `lists` selects the losses and the
/// warnings of a response; the returned one has only the warnings that were not printed.
pub(crate) async fn show_first<M: Clone, R>(
    client: &Client,
    request: Request<M>,
    call: impl AsyncFn(Request<M>) -> tonic::Result<Response<R>>,
    ask: fn(&mut M),
    lists: fn(&mut R) -> [&mut Vec<String>; 2],
) -> tonic::Result<R> {
    let call = async |request: Request<M>| crate::shell::supplied(client, request, &call).await;
    let mut first = Request::new(request.get_ref().clone());
    first.metadata_mut().clone_from(request.metadata());
    ask(first.get_mut());
    let mut response = Box::pin(call(first)).await?.into_inner();
    let [losses, _] = lists(&mut response).map(|list| list.clone());
    if !losses.is_empty() {
        losses.iter().for_each(|line| out::note(line));
        response = Box::pin(call(request)).await?.into_inner();
        let [_, warnings] = lists(&mut response);
        warnings.retain(|line| !losses.contains(line));
    }
    Ok(response)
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
