//! Shows what a command gives up, before the command changes anything.

use skep_wire::pb;
use tonic::Response;

use crate::client::Client;
use crate::{out, warnings};

/// Sends a deploy, update or rollback, whose `losses_first` and `offers_shell` are selected by `flags`.
/// If the leader responds with losses, prints those and sends the request again. `lists` selects the
/// losses and the warnings of a response; the returned one has only the warnings that were not printed.
pub(crate) async fn show_first<M: Clone, R>(
    client: &Client,
    request: M,
    call: impl AsyncFn(M) -> tonic::Result<Response<R>>,
    flags: fn(&mut M) -> [&mut bool; 2],
    lists: fn(&mut R) -> [&mut Vec<String>; 2],
) -> tonic::Result<R> {
    let send = async |asks: bool| {
        let offering = async |offers: bool| {
            let mut request = request.clone();
            let [losses_first, offers_shell] = flags(&mut request);
            (*losses_first, *offers_shell) = (asks, offers);
            call(request).await
        };
        crate::shell::supplied(client, offering).await
    };
    let mut response = Box::pin(send(true)).await?.into_inner();
    let [losses, _] = lists(&mut response).map(|list| list.clone());
    if !losses.is_empty() {
        losses.iter().for_each(|line| out::note(line));
        response = Box::pin(send(false)).await?.into_inner();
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
        out::warn(warnings::dependents(name, all));
    }
}
