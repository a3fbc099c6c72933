//! Lists routes with their certificates and errors.

use std::collections::BTreeSet;

use futures_util::{StreamExt, stream};
use skep_api::{NodeState, Time};
use skep_manager_core::{RouteStatus, View, certificates, route_statuses};
use skep_wire::{pb, to_status};
use tonic::Request;

use super::Control;
use crate::response::{Messages, RpcResult, answer};

/// The routes in one message: below gRPC's 4 MiB even if each has every error.
const BATCH_MAX: usize = 250;

impl Control {
    pub(crate) async fn list_routes(
        &self,
        request: Request<pb::ListRoutesRequest>,
    ) -> RpcResult<Messages<pb::ListRoutesResponse>> {
        self.0.group.read().await.map_err(|error| to_status(&error.into()))?;
        let caller = self
            .for_caller(request.extensions(), "ListRoutes")
            .map_err(|error| to_status(&error))?;
        let (visible, view) = (caller.view(), self.0.group.reader().view());
        let ready = view.nodes().filter(|node| node.status.state == NodeState::Ready);
        // A node has two such ports, but may report more.
        let closed = ready.flat_map(|node| node.description.closed_route_ports.iter().take(2));
        let closed = BTreeSet::from_iter(closed.map(|&port| u32::from(port)));
        let mut rows: Vec<_> = route_statuses(&view, &visible)
            .into_iter()
            .map(|status| row(&view, status, &closed))
            .collect();
        rows.extend(swarm_rows(&view).filter(|_| caller.0.stack.is_none()));
        let batches =
            stream::iter(rows).chunks(BATCH_MAX).map(|routes| pb::ListRoutesResponse { routes });
        answer(Ok(batches.map(Ok).boxed()))
    }
}

impl Control {
    pub(crate) async fn list_retained_routes(
        &self,
        request: Request<pb::ListRoutesRequest>,
    ) -> RpcResult<Messages<pb::RetainedRoute>> {
        let caller = self.current_for_caller(request.extensions(), "ListRetainedRoutes").await?;
        let (visible, view) = (caller.view(), self.0.group.reader().view());
        let retained = route_statuses(&view, &visible).into_iter().filter(|it| it.is_retained);
        let rows = Vec::from_iter(retained.map(|status| pb::RetainedRoute {
            service_id: status.service.id.to_string(),
            spec_json: serde_json::json!(status.route).to_string(),
        }));
        answer(Ok(stream::iter(rows).map(Ok).boxed()))
    }
}

/// The rows that show the certificates of hosts without a route.
fn swarm_rows(view: &View) -> impl Iterator<Item = pb::RouteStatus> {
    let settings = view.swarm_settings();
    let web_ui = Some(settings.web_ui.host.clone()).filter(|host| !host.is_empty());
    let is_ordered = |host: &String| {
        settings.acme.dns.provider.is_some() && view.routes_at(host).next().is_none()
    };
    let wildcard = certificates::tenant_wildcard(view).filter(is_ordered);
    [(web_ui, "(web UI)"), (wildcard, "(tenants)")].into_iter().filter_map(|(host, user)| {
        let host = host?;
        let certificate = certificates::status(view, &host);
        let error = Some(&certificate.error).filter(|error| !error.is_empty());
        Some(pb::RouteStatus {
            host,
            service_name: user.to_owned(),
            tasks: 1,
            errors: Vec::from_iter(error.map(|error| format!("certificate: {error}"))),
            certificate: certificate.source,
            certificate_issuer: certificate.issuer,
            certificate_expires_ns: certificate.expires_at.map(Time::as_nanos),
            certificate_renews_ns: certificate.renews_at.map(Time::as_nanos),
            ..Default::default()
        })
    })
}

fn row(view: &View, status: RouteStatus<'_>, closed_ports: &BTreeSet<u32>) -> pb::RouteStatus {
    let RouteStatus { route, service, tasks, mut errors, .. } = status;
    let certificate = certificates::status(view, &route.host);
    if !certificate.error.is_empty() {
        errors.push(format!("certificate: {}", certificate.error));
    }
    pb::RouteStatus {
        host: route.host.clone(),
        path: route.path.clone(),
        service_id: service.id.to_string(),
        service_name: service.spec.name.clone(),
        stack: service
            .spec
            .labels
            .get(skep_api::STACK_LABEL)
            .unwrap_or(&service.meta.stack)
            .clone(),
        port: route.port.map(u32::from),
        weight: route.weight,
        tasks: tasks as u64,
        asleep: service.is_asleep(),
        certificate: certificate.source,
        certificate_issuer: certificate.issuer,
        certificate_expires_ns: certificate.expires_at.map(Time::as_nanos),
        certificate_renews_ns: certificate.renews_at.map(Time::as_nanos),
        errors,
        closed_ports: closed_ports.iter().copied().collect(),
    }
}
