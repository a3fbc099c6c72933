//! `/api/problems`: the list of `skep problems`.

use axum::Json;
use axum::extract::State;
use serde_json::{Value, json};
use skep_wire::pb;

use crate::api::Api;
use crate::failure::{Failure, refused};

pub(crate) async fn list(State(api): State<Api>) -> Result<Json<Value>, Failure> {
    let listed = api.operations().list_problems(pb::ListProblemsRequest::default()).await;
    Ok(Json(listed.map_err(refused)?.get_ref().problems.iter().map(shown).collect()))
}

fn shown(problem: &pb::Problem) -> Value {
    json!({
        "id": problem.id,
        "kind": problem.kind,
        "object": problem.object,
        "cause": problem.cause,
        "command": problem.command,
        "since": problem.since_ns / 1_000_000,
    })
}
