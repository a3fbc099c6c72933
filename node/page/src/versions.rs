//! `/api/sources/versions` and `/api/sources/share`: the editor's history, and links for a remix.

use axum::Json;
use axum::extract::{Query, State};
use serde::Deserialize;
use serde_json::{Value, json};
use skep_wire::pb;
use skep_wire::pb::perform_request::Call;

use crate::actions::{Done, Outcome, Review, call};
use crate::api::Api;
use crate::failure::{Failure, refused};
use crate::rows::nanos_to_millis;
use crate::sources::Wanted;

#[derive(Deserialize)]
pub(crate) struct Sharing {
    service: String,
    shared: bool,
}

pub(crate) async fn list(
    State(api): State<Api>,
    Query(wanted): Query<Wanted>,
) -> Result<Json<Value>, Failure> {
    let listed = api.hosting().list_versions(pb::ByName { name: wanted.service }).await;
    let listed = listed.map_err(refused)?.into_inner();
    let versions = Vec::from_iter(listed.versions.iter().map(|version| {
        json!({
            "image": version.image,
            "at": nanos_to_millis(version.at_ns),
            "author": version.author,
            "message": version.message,
            "failed": version.has_failed,
        })
    }));
    Ok(Json(json!({ "versions": versions, "retention": listed.retention })))
}

pub(crate) async fn restore(
    State(api): State<Api>,
    Query(review): Query<Review>,
    Json(wanted): Json<Wanted>,
) -> Result<Json<Outcome>, Failure> {
    let restoration = Call::RestoreVersion(pb::ProjectVersionName::from(wanted));
    review.run(api, &|api| Box::pin(call(api, restoration.clone()))).await
}

/// The owner of a service that is shared with the caller.
pub(crate) async fn shared(
    State(api): State<Api>,
    Query(wanted): Query<Wanted>,
) -> Result<Json<Value>, Failure> {
    let found = api.hosting().get_shared_project(pb::ByName { name: wanted.service }).await;
    Ok(Json(json!({ "owner": found.map_err(refused)?.get_ref().owner })))
}

pub(crate) async fn share(
    State(api): State<Api>,
    Json(Sharing { service, shared }): Json<Sharing>,
) -> Result<Json<Done>, Failure> {
    let mut request = pb::ShareProjectRequest::default();
    (request.service, request.is_shared) = (service, shared);
    api.hosting().share_project(request).await.map_err(refused)?;
    Ok(Json(Done { warnings: Vec::new() }))
}
