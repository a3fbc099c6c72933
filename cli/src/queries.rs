//! Reads the swarm's objects from the daemon, and decodes them.

use skep_api::{Node, Service, Task};
use skep_wire::pb;

use crate::client::Client;
use crate::error::CliResult;

pub(crate) async fn own_node_id(client: &Client) -> CliResult<String> {
    let info = client.node_control().info(pb::InfoRequest {}).await?.into_inner();
    Ok(info.node_id.unwrap_or_default())
}

/// Finds a node by name, ID or `self`.
pub(crate) async fn node(client: &Client, name: &str) -> CliResult<Node> {
    let name = if name == "self" { own_node_id(client).await? } else { name.to_owned() };
    let node = client.control().get_node(pb::ByName { name }).await?.into_inner();
    Ok(Node::try_from(node)?)
}

pub(crate) async fn nodes(client: &Client) -> CliResult<Vec<Node>> {
    let nodes = client.control().list_nodes(pb::ListRequest::default()).await?.into_inner().nodes;
    nodes.into_iter().map(|node| Ok(Node::try_from(node)?)).collect()
}

pub(crate) async fn service(client: &Client, name: String) -> CliResult<Service> {
    Ok(Service::try_from(client.control().get_service(pb::ByName { name }).await?.into_inner())?)
}

/// The services that have all of these labels, each `KEY` or `KEY=VALUE`.
pub(crate) async fn services(client: &Client, labels: Vec<String>) -> CliResult<Vec<Service>> {
    let request = pb::ListRequest { labels, ..Default::default() };
    let rows = client.control().list_services(request).await?.into_inner().services;
    rows.into_iter().map(|row| Ok(Service::try_from(row.service.unwrap_or_default())?)).collect()
}

pub(crate) async fn tasks(client: &Client, request: pb::ListTasksRequest) -> CliResult<Vec<Task>> {
    let rows = client.control().list_tasks(request).await?.into_inner().tasks;
    rows.into_iter().map(|row| Ok(Task::try_from(row.task.unwrap_or_default())?)).collect()
}

pub(crate) async fn tasks_of(client: &Client, service: &str) -> CliResult<Vec<Task>> {
    let request = pb::ListTasksRequest { services: vec![service.to_owned()], ..Default::default() };
    tasks(client, request).await
}

pub(crate) async fn routes(client: &Client) -> CliResult<Vec<pb::RouteStatus>> {
    let mut batches = client.stacks().list_routes(pb::ListRoutesRequest {}).await?.into_inner();
    let mut routes = Vec::new();
    while let Some(batch) = batches.message().await? {
        routes.extend(batch.routes);
    }
    Ok(routes)
}

/// The response, or an empty one if the credential may not make the call.
pub(crate) fn empty_if_denied<T: Default>(
    response: tonic::Result<tonic::Response<T>>,
) -> CliResult<T> {
    match response {
        Err(status) if status.code() == tonic::Code::PermissionDenied => Ok(T::default()),
        response => Ok(response?.into_inner()),
    }
}
