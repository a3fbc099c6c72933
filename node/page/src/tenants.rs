//! `/api/tenants`. Managers decide which tenants the caller may see and change.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::State;
use serde::Deserialize;
use serde_json::{Value, json};
use skep_api::Quota;
use skep_wire::pb;
use skep_wire::pb::perform_request::Call;

use crate::actions::{Outcome, call};
use crate::api::Api;
use crate::auth::Token;
use crate::failure::{Failure, refused};

/// Responds at once, with the use that managers know.
pub(crate) async fn list(State(api): State<Api>) -> Result<Json<Value>, Failure> {
    let response = api.hosting().list_tenants(pb::ListTenantsRequest::default()).await;
    Ok(show(response.map_err(refused)?.get_ref()))
}

/// Adds what the nodes measure.
pub(crate) async fn usage(State(api): State<Api>) -> Result<Json<Value>, Failure> {
    let response = api.hosting().get_tenant_usage(pb::ListTenantsRequest::default()).await;
    Ok(show(response.map_err(refused)?.get_ref()))
}

#[derive(Deserialize)]
pub(crate) struct NewTenant {
    name: String,
    #[serde(default)]
    settings: BTreeMap<String, String>,
}

/// Only this response has the tenant's token.
pub(crate) async fn create(
    State(api): State<Api>,
    Json(NewTenant { name, settings }): Json<NewTenant>,
) -> Result<Json<Value>, Failure> {
    let token = Token::generate()?;
    let tenants = vec![pb::TenantChange { name, settings, proof: token.proof(), suspended: None }];
    let request = pb::PutTenantsRequest { tenants, create: true, update: false, dry_run: false };
    let warnings = api.hosting().put_tenants(request).await.map_err(refused)?.into_inner().warnings;
    Ok(Json(json!({ "token": token.text, "warnings": warnings })))
}

#[derive(Debug, Deserialize)]
pub(crate) struct Expiry {
    name: String,
    expires: String,
    #[serde(default)]
    resume: bool,
}

/// Each tenant is a write of its own, so a failure after the first change is a warning beside it.
pub(crate) async fn set_expiries(api: &Api, tenants: &[Expiry]) -> skep_api::Result<Outcome> {
    let mut all = Outcome::default();
    for Expiry { name, expires, resume } in tenants {
        let change = pb::TenantChange {
            name: name.clone(),
            settings: [("expires".to_owned(), expires.clone())].into(),
            suspended: resume.then_some(false),
            ..Default::default()
        };
        match call(api.clone(), Call::UpdateTenant(change)).await {
            Ok(Outcome { changes, losses, warnings, .. }) => {
                all.changes.extend(changes);
                all.losses.extend(losses);
                all.warnings.extend(warnings);
            }
            Err(error) if api.is_dry_run || all.changes.is_empty() => return Err(error),
            Err(error) => {
                all.warnings.push(crate::warnings::not_changed(name, error.message).into())
            }
        }
    }
    Ok(all)
}

/// The names of the templates for new tenants.
pub(crate) async fn templates(State(api): State<Api>) -> Result<Json<Vec<String>>, Failure> {
    let listed = api.hosting().list_tenant_templates(pb::ListTenantTemplatesRequest {}).await;
    let templates = listed.map_err(refused)?.into_inner().templates;
    Ok(Json(templates.into_iter().map(|template| template.name).collect()))
}

fn show(response: &pb::ListTenantsResponse) -> Json<Value> {
    let tenants: Vec<_> = response.tenants.iter().map(tenant).collect();
    Json(json!({ "tenants": tenants, "warnings": response.warnings }))
}

fn tenant(tenant: &pb::Tenant) -> Value {
    let traffic = tenant.usage.as_ref().map(|usage| {
        json!({ "requests": usage.requests, "received": usage.received_bytes, "sent": usage.sent_bytes })
    });
    json!({
        "name": tenant.name,
        "state": tenant.state,
        "stacks": tenant.stacks,
        "domains": tenant.domains,
        "expires": tenant.expires_at_ns.map(|nanos| nanos / 1_000_000),
        "policy": tenant.policy,
        "quotas": tenant.quotas.iter().filter_map(quota).collect::<Vec<_>>(),
        "traffic": traffic,
    })
}

fn quota(row: &pb::QuotaUse) -> Option<Value> {
    let quota = Quota::named(&row.name)?;
    let step = if matches!(quota, Quota::Cpus) { 1_000_000 } else { 1 };
    let rounded = row.used.map(|used| used - used % step);
    let text = match rounded {
        Some(_) => format!("{} of {}", quota.format(rounded), quota.format(row.limit)),
        None => format!("limit {}", quota.format(row.limit)),
    };
    let (name, help) = (quota.name(), quota.help());
    // The browser rounds sizes.
    let is_size = quota.parse("64GiB").is_ok();
    Some(json!({
        "name": name, "help": help, "used": row.used, "limit": row.limit, "text": text, "isSize": is_size,
    }))
}
