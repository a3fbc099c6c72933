//! `/api/revisions`: the history of a stack.

use axum::Json;
use axum::extract::{Query, State};
use serde::Deserialize;
use serde_json::{Value, json};
use skep_wire::pb;

use crate::api::Api;
use crate::failure::{Failure, refused};

#[derive(Deserialize)]
pub(crate) struct Wanted {
    stack: String,
}

pub(crate) async fn list(
    State(api): State<Api>,
    Query(Wanted { stack }): Query<Wanted>,
) -> Result<Json<Value>, Failure> {
    let listed = api.stacks().list_revisions(pb::ByName { name: stack }).await;
    Ok(Json(listed.map_err(refused)?.get_ref().revisions.iter().map(shown).collect()))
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
        "failed": revision.has_failed,
    })
}
