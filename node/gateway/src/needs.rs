//! Adds a resource's dependents to Docker's JSON.

use serde::Serialize;
use serde_json::{Value, json};
use skep_wire::pb;

use crate::api::Api;
use crate::json::Json;

/// Without dependents, it is exactly Docker's object.
#[derive(Serialize)]
pub(crate) struct Inspected<T> {
    #[serde(flatten)]
    object: T,
    #[serde(rename = "SkepNeededBy", skip_serializing_if = "Vec::is_empty")]
    dependents: Vec<Value>,
}

pub(crate) async fn inspected<T>(
    api: &Api,
    (kind, name): (pb::ResourceKind, &str),
    object: T,
) -> Json<Inspected<T>> {
    let dependents = skep_wire::dependents(api.node(), kind, name).await;
    let shown = dependents.iter().map(|it| {
        json!({ "Kind": it.kind, "Name": it.name, "Reason": it.reason, "BlocksRemoval": it.blocks_removal })
    });
    Json(Inspected { object, dependents: shown.collect() })
}

/// For the filter `dangling`, whose results scripts pass to `rm`.
pub(crate) async fn has_none(api: &Api, kind: pb::ResourceKind, name: &str) -> bool {
    skep_wire::dependents(api.node(), kind, name).await.is_empty()
}
