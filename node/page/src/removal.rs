//! Removes an object, as the `rm` command of its kind does without `--force`.

use axum::Json;
use axum::extract::{Query, State};
use serde::Deserialize;
use serde_json::{Value, json};
use skep_api::{ErrorCode, Result};
use skep_wire::{from_status, pb};
use tonic::Status;

use crate::api::Api;

#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Kind {
    Config,
    Image,
    Invitation,
    Network,
    Node,
    Secret,
    Service,
    Stack,
    Store,
    Tenant,
    Token,
    /// On this node.
    Volume,
}

#[derive(Deserialize)]
pub(crate) struct Named {
    kind: Kind,
    name: String,
}

/// `GET /api/needs`: the dependents that a removal would affect. An entry with `unknown` says why the
/// list may be incomplete.
pub(crate) async fn needs(
    State(api): State<Api>,
    Query(Named { kind, name }): Query<Named>,
) -> Json<Value> {
    let kind = match kind {
        Kind::Config => pb::ResourceKind::Config,
        Kind::Image => pb::ResourceKind::Image,
        Kind::Network => pb::ResourceKind::Network,
        Kind::Node => pb::ResourceKind::Node,
        Kind::Secret => pb::ResourceKind::Secret,
        Kind::Service => pb::ResourceKind::Service,
        Kind::Stack => pb::ResourceKind::Stack,
        Kind::Tenant => pb::ResourceKind::Tenant,
        Kind::Token => pb::ResourceKind::Access,
        Kind::Store => pb::ResourceKind::Store,
        Kind::Volume => pb::ResourceKind::Volume,
        Kind::Invitation => return Json(json!([])),
    };
    let all = skep_wire::dependents(api.node(), kind, &name).await;
    let show = |it: &pb::Dependent| match it.kind == pb::Dependent::UNKNOWN {
        true => json!({ "unknown": it.reason }),
        false => json!({ "text": it.to_string(), "blocks": it.blocks_removal }),
    };
    Json(all.iter().map(show).collect())
}

/// Returns the warnings.
pub(crate) async fn remove(api: &Api, kind: Kind, name: String) -> Result<Vec<String>> {
    call(api, kind, name).await.map_err(|status| {
        let error = from_status(&status);
        match error.code {
            // Its own hint offers a flag of the command line.
            Some(ErrorCode::StoreInUse) => error.hint("remove the services that use it first"),
            Some(ErrorCode::SeveralNames) => error.hint("remove the names one by one"),
            _ => error,
        }
    })
}

async fn call(api: &Api, kind: Kind, name: String) -> std::result::Result<Vec<String>, Status> {
    let force = false;
    match kind {
        Kind::Config => drop(api.control().remove_config(pb::ByName { name }).await?),
        Kind::Image => drop(api.node().remove_image(pb::ImageByName { name, force }).await?),
        Kind::Invitation => drop(api.hosting().remove_invitation(pb::ByName { name }).await?),
        Kind::Network => drop(
            api.control()
                .remove_network(pb::RemoveNetworkRequest { name, is_prune: false })
                .await?,
        ),
        Kind::Node => {
            let request = pb::RemoveNodeRequest { id: name, force };
            return Ok(api.control().remove_node(request).await?.into_inner().warnings);
        }
        Kind::Secret => drop(api.control().remove_secret(pb::ByName { name }).await?),
        Kind::Service => drop(api.control().remove_service(pb::ByName { name }).await?),
        Kind::Stack => {
            api.control().remove_stack(pb::RemoveStackRequest { stack: name }).await?;
        }
        Kind::Store => {
            let removed = api.stores().remove_store(pb::RemoveStoreRequest { name, force }).await?;
            return Ok(removed.into_inner().warnings);
        }
        Kind::Tenant => drop(api.hosting().remove_tenant(pb::ByName { name }).await?),
        Kind::Token => drop(api.control().remove_access(pb::ByName { name }).await?),
        Kind::Volume => drop(api.node().remove_volume(pb::VolumeByName { name, force }).await?),
    }
    Ok(Vec::new())
}
