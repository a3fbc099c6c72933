//! `GET /api/routes`: the routes that the caller may see, with their certificates and failures.

use axum::extract::State;
use axum::{Extension, Json};
use serde_json::{Value, json};
use skep_api::{Node, RoutePorts};
use skep_wire::pb;

use crate::api::Api;
use crate::failure::{Failure, refused};
use crate::guard::HostedPort;

pub(crate) async fn list(
    State(api): State<Api>,
    hosted: Option<Extension<HostedPort>>,
) -> Result<Json<Vec<Value>>, Failure> {
    let hosted = hosted.map(|Extension(HostedPort(https))| RoutePorts { http: 0, https });
    let own = own_ports(&api).await.unwrap_or_default();
    let batches = api.stacks().list_routes(pb::ListRoutesRequest::default()).await;
    let (mut batches, mut rows) = (batches.map_err(refused)?.into_inner(), Vec::new());
    while let Some(batch) = batches.message().await.map_err(refused)? {
        rows.extend(batch.routes.iter().map(|route| {
            // A browser that shows the web UI over HTTPS trusts the swarm's certificates.
            let ports = hosted.filter(|_| !route.certificate.is_empty()).unwrap_or(own);
            json!({
                "name": format!("{}{}", route.host, route.path),
                "url": url(route, ports),
                "service": route.service_id,
                "serviceName": route.service_name,
                "weight": route.weight,
                "tasks": route.tasks,
                "asleep": route.asleep,
                "certificate": route.certificate,
                "expires": route.certificate_expires_ns.map(|nanos| nanos / 1_000_000),
                "errors": route.errors,
            })
        }));
    }
    Ok(Json(rows))
}

/// The ports on which this node serves routes.
async fn own_ports(api: &Api) -> Option<RoutePorts> {
    let name = api.node_control().info(pb::InfoRequest {}).await.ok()?.into_inner().node_id?;
    let node = api.control().get_node(pb::ByName { name }).await.ok()?.into_inner();
    Some(Node::try_from(node).ok()?.description.route_ports)
}

/// Uses HTTPS where browsers trust the certificate, or where there is no HTTP.
fn url(route: &pb::RouteStatus, ports: RoutePorts) -> Option<String> {
    let is_trusted = matches!(route.certificate.as_str(), "acme" | "secret");
    let (scheme, port, default) = match ports {
        _ if route.host.starts_with('*') => return None,
        RoutePorts { http: 0, https: 0 } => return None,
        RoutePorts { http, https: https @ 1.. } if is_trusted || http == 0 => ("https", https, 443),
        RoutePorts { http, .. } => ("http", http, 80),
    };
    let port = if port == default { String::new() } else { format!(":{port}") };
    Some(format!("{scheme}://{}{port}{}", route.host, route.path))
}
