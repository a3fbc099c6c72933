//! `/api/tokens` and `/api/audit`, as `skep access` and `skep events --audit`.

use axum::Json;
use axum::extract::State;
use serde::Deserialize;
use serde_json::{Value, json};
use skep_api::{Error, Role, parse_long_duration};
use skep_wire::pb;

use crate::api::Api;
use crate::auth::Token;
use crate::failure::{Failure, refused};
use crate::resources::created;
use crate::rows::nanos_to_millis;

#[derive(Deserialize)]
pub(crate) struct Creation {
    name: String,
    role: String,
    /// Empty for the whole swarm.
    #[serde(default)]
    stack: String,
    /// A lifetime such as `30d`; empty for none.
    #[serde(default)]
    expires: String,
}

pub(crate) async fn list(State(api): State<Api>) -> Result<Json<Vec<Value>>, Failure> {
    let listed = api.control().list_accesses(pb::ListAccessesRequest {}).await.map_err(refused)?;
    let show = |access: pb::Access| {
        let role = Role::from(access.role());
        json!({
            "id": access.id,
            "name": access.name,
            "role": role.name(),
            "stack": access.stack,
            "templates": (role == Role::Provisioner).then_some(&access.templates),
            "expires": access.expires_at.map(nanos_to_millis),
            "created": created(access.meta),
        })
    };
    Ok(Json(listed.into_inner().accesses.into_iter().map(show).collect()))
}

/// Only this response has the token.
pub(crate) async fn create(
    State(api): State<Api>,
    Json(Creation { name, role, stack, expires }): Json<Creation>,
) -> Result<Json<Value>, Failure> {
    let lifetime = (!expires.is_empty()).then(|| parse_long_duration(&expires)).transpose();
    let lifetime = lifetime.map_err(|_| {
        Error::invalid(format!("the lifetime `{expires}` is not a duration"))
            .hint("use days or hours, such as 30d or 12h")
    })?;
    let token = Token::generate()?;
    let request = pb::CreateAccessRequest {
        name,
        role: pb::Role::from(role.parse::<Role>()?).into(),
        proof: token.proof(),
        stack: Some(stack).filter(|it| !it.is_empty()),
        templates: Vec::new(),
        lifetime_ns: lifetime.map(skep_wire::nanos),
    };
    let access = api.control().create_access(request).await.map_err(refused)?.into_inner();
    Ok(Json(json!({ "name": access.name, "token": token.text })))
}

/// Every entry that managers keep, newest first.
pub(crate) async fn audit(State(api): State<Api>) -> Result<Json<Vec<Value>>, Failure> {
    let listed = api.control().list_deeds(pb::ListDeedsRequest {}).await.map_err(refused)?;
    let show = |pb::Deed { id, meta, name, from, call, changes }: pb::Deed| {
        let at = created(meta);
        json!({ "id": id, "at": at, "name": name, "from": from, "call": call, "changes": changes })
    };
    Ok(Json(listed.into_inner().deeds.into_iter().rev().map(show).collect()))
}
