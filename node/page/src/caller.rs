//! `GET /api/me[?app=NAME]`: the signed-in user, and the default host of its tenant's app.

use axum::Json;
use axum::extract::{Query, State};
use serde::Deserialize;
use serde_json::{Value, json};
use skep_api::Tenant;
use skep_wire::pb;

use crate::api::Api;
use crate::failure::{Failure, refused};

#[derive(Deserialize)]
pub(crate) struct Wanted {
    app: Option<String>,
}

pub(crate) async fn describe(
    State(api): State<Api>,
    Query(Wanted { app }): Query<Wanted>,
) -> Result<Json<Value>, Failure> {
    let caller =
        api.operations().get_caller(pb::GetCallerRequest {}).await.map_err(refused)?.into_inner();
    let pb::GetCallerResponse { name, tenant, tenant_domain } = caller;
    let app = app.filter(|_| !tenant.is_empty() && !tenant_domain.is_empty());
    let host = app.map(|app| Tenant::app_host(&tenant, &app, &tenant_domain));
    Ok(Json(json!({ "name": name, "tenant": tenant, "host": host })))
}
