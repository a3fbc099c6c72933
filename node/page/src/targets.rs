//! `/api/targets`: the versions of the global services on each node, and a node's pin.
//! `/api/upgrade`: the same for the release of Skep.

use axum::Json;
use axum::extract::{Query, State};
use serde::Deserialize;
use serde_json::{Value, json};
use skep_wire::pb;
use skep_wire::pb::perform_request::Call;

use crate::actions::{Outcome, Review, call};
use crate::api::Api;
use crate::failure::{Failure, refused};

#[derive(Deserialize)]
pub(crate) struct Wanted {
    node: Option<String>,
}

#[derive(Deserialize)]
pub(crate) struct Change {
    act: Act,
    node: String,
}

/// The commands of `skep node` with these names.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Act {
    Pin,
    Unpin,
    UpdateNow,
}

pub(crate) async fn list(
    State(api): State<Api>,
    Query(Wanted { node }): Query<Wanted>,
) -> Result<Json<Value>, Failure> {
    let mut request = pb::ListTargetsRequest::default();
    request.nodes.extend(node);
    let listed = api.operations().list_targets(request).await.map_err(refused)?;
    Ok(Json(listed.get_ref().targets.iter().map(shown).collect()))
}

pub(crate) async fn change(
    State(api): State<Api>,
    Query(review): Query<Review>,
    Json(Change { act, node }): Json<Change>,
) -> Result<Json<Outcome>, Failure> {
    let request = pb::PinNodeRequest { node, ..Default::default() };
    let request = match act {
        Act::Pin => Call::PinNode(request),
        Act::Unpin => Call::UnpinNode(request),
        Act::UpdateNow => Call::UpdateNow(request),
    };
    review.run(api, &|api| Box::pin(call(api, request.clone()))).await
}

pub(crate) async fn upgrade(State(api): State<Api>) -> Result<Json<Value>, Failure> {
    let status = api.operations().get_upgrade(pb::GetUpgradeRequest {}).await.map_err(refused)?;
    let pb::UpgradeStatus { version, state, reason, nodes, verdict, .. } = status.into_inner();
    let row =
        |it: pb::NodeUpgradeStatus| (it.node_id, json!({ "state": it.state, "detail": it.detail }));
    let nodes = serde_json::Map::from_iter(nodes.into_iter().map(row));
    let is = skep_api::UpgradeVerdict::from(verdict).grade().name();
    Ok(Json(
        json!({ "version": version, "is": is, "state": state, "reason": reason, "nodes": nodes }),
    ))
}

fn shown(row: &pb::NodeTarget) -> Value {
    let version = |it: &pb::TargetVersion| json!({ "version": it.version, "revision": it.revision, "image": it.image });
    json!({
        "node": row.node_id,
        "service": row.service,
        "target": row.target.as_ref().map(version),
        "running": row.running.as_ref().map(version),
        "state": row.state,
        "hold": row.hold,
    })
}
