//! `/api/revisions`: the history of a stack, and a rollback to one of its revisions.

use axum::Json;
use axum::extract::{Query, State};
use serde::Deserialize;
use serde_json::{Value, json};
use skep_wire::pb;

use crate::actions::Done;
use crate::api::Api;
use crate::failure::{Failure, refused};

#[derive(Deserialize)]
pub(crate) struct Wanted {
    stack: String,
}

#[derive(Deserialize)]
pub(crate) struct Rollback {
    stack: String,
    revision: String,
    #[serde(default)]
    dry_run: bool,
}

pub(crate) async fn list(
    State(api): State<Api>,
    Query(Wanted { stack }): Query<Wanted>,
) -> Result<Json<Value>, Failure> {
    let listed = api.stacks().list_revisions(pb::ByName { name: stack }).await;
    Ok(Json(listed.map_err(refused)?.get_ref().revisions.iter().map(shown).collect()))
}

pub(crate) async fn restore(
    State(api): State<Api>,
    Json(Rollback { stack, revision, dry_run }): Json<Rollback>,
) -> Result<Json<Done>, Failure> {
    let mut request = pb::RestoreRevisionRequest::default();
    (request.stack, request.revision, request.dry_run) = (stack, revision, dry_run);
    let done = api.stacks().restore_revision(request).await.map_err(refused)?;
    Ok(Json(Done { warnings: done.into_inner().warnings }))
}

fn shown(revision: &pb::StackRevision) -> Value {
    let differences = revision.differences.iter().map(|it| {
        json!({ "service": it.service, "setting": it.setting, "before": it.before, "after": it.after })
    });
    json!({
        "id": revision.id,
        "at": revision.at_ns / 1_000_000,
        "author": revision.author,
        "commit": revision.commit,
        "message": revision.message,
        "changed": revision.changed,
        "differences": Vec::from_iter(differences),
        "omitted": revision.differences_omitted,
        "refusal": revision.refusal,
    })
}
