//! `skep node targets`, `pin`, `unpin` and `update-now`.

use std::collections::BTreeMap;

use skep_api::OrderBy;
use skep_wire::pb;

use crate::client::Client;
use crate::error::CliResult;
use crate::out::{self, Column, List, row};
use crate::tasks::natural;
use crate::{queries, warnings};

const COLUMNS: &[Column] = &[
    ("Node", "NODE"),
    ("Service", "SERVICE"),
    ("Target", "TARGET"),
    ("Image", "IMAGE"),
    ("Running", "RUNNING"),
    ("State", "STATE"),
    ("Held", "HELD"),
];

pub(super) async fn list(client: &Client, format: Option<&str>, nodes: &[String]) -> CliResult<()> {
    let mut request = pb::ListTargetsRequest::default();
    for name in nodes {
        request.nodes.push(queries::node(client, name).await?.id.to_string());
    }
    let mut targets = client.operations().list_targets(request).await?.into_inner().targets;
    targets.sort_by_cached_key(|it| (natural(&it.hostname), natural(&it.service)));
    let rows = targets.into_iter().map(|it| {
        let target = it.target.unwrap_or_default();
        row([
            ("Node", it.hostname.into()),
            ("Service", it.service.into()),
            ("Target", name(&target).into()),
            ("Image", target.image.split('@').next().unwrap_or_default().into()),
            ("Running", it.running.as_ref().map(name).unwrap_or_default().into()),
            ("State", it.state.into()),
            ("Held", it.hold.into()),
        ])
    });
    List { columns: COLUMNS, further: &[], quiet_key: "Node", rows: rows.collect() }
        .print(format, false)
}

/// The stack's revision, or else the version in `skep service history`.
fn name(version: &pb::TargetVersion) -> String {
    match version.revision.as_str() {
        "" => format!("version {}", version.version),
        revision => revision.to_owned(),
    }
}

pub(super) async fn pin(
    client: &Client,
    node: &str,
    stack: Option<String>,
    to: Option<String>,
) -> CliResult<()> {
    let request =
        pb::PinNodeRequest { revision: to.clone(), ..request(client, node, stack).await? };
    let pinned = client.operations().pin_node(request).await?.into_inner();
    pinned.warnings.iter().for_each(|text| out::warn(warnings::condition(text)));
    out::line(&format!("Pinned on {node}: {}", pinned.services.join(", ")))?;
    if to.is_some() {
        out::note(&format!("`skep node targets {node}` shows when the node runs that revision"));
    }
    Ok(())
}

pub(super) async fn unpin(client: &Client, node: &str, stack: Option<String>) -> CliResult<()> {
    let request = request(client, node, stack).await?;
    match client.operations().unpin_node(request).await?.into_inner().services.as_slice() {
        [] => out::line(&format!("Nothing to unpin on {node}")),
        services => out::line(&format!("Unpinned on {node}: {}", services.join(", "))),
    }
}

pub(super) async fn update_now(
    client: &Client,
    node: &str,
    stack: Option<String>,
) -> CliResult<()> {
    let request = request(client, node, stack).await?;
    match client.operations().update_now(request).await?.into_inner().services.as_slice() {
        [] => out::line(&format!("No update waits for a window or lock on {node}")),
        services => out::line(&format!("No longer waiting on {node}: {}", services.join(", "))),
    }
}

async fn request(
    client: &Client,
    node: &str,
    stack: Option<String>,
) -> CliResult<pb::PinNodeRequest> {
    let mut request = pb::PinNodeRequest::default();
    (request.node, request.stack) = (queries::node(client, node).await?.id.to_string(), stack);
    Ok(request)
}

/// The cells of `node ls` by node ID, such as `1/2 (failing, pinned)`. Unless they `are_requested`,
/// there are none while no node needs attention.
pub(super) async fn summaries(
    client: &Client,
    are_requested: bool,
) -> CliResult<BTreeMap<String, String>> {
    let mut targets =
        match client.operations().list_targets(pb::ListTargetsRequest::default()).await {
            // A credential for one stack.
            Err(status) if !are_requested && status.code() == tonic::Code::PermissionDenied => {
                Vec::new()
            }
            response => response?.into_inner().targets,
        };
    if !are_requested && !targets.iter().any(|it| it.needs_attention) {
        targets.clear();
    }
    targets.order_by(|a, b| a.node_id.cmp(&b.node_id));
    let nodes = targets.chunk_by(|a, b| a.node_id == b.node_id);
    Ok(nodes.map(|targets| (targets[0].node_id.clone(), summary(targets))).collect())
}

fn summary(targets: &[pb::NodeTarget]) -> String {
    let states = targets.iter().map(|it| it.state.as_str());
    let mut notes =
        Vec::from_iter(states.filter(|state| !matches!(*state, "running" | "finished")));
    let counts = format!("{}/{}", targets.len() - notes.len(), targets.len());
    notes.extend(targets.iter().map(|it| it.hold.as_str()).filter(|hold| !hold.is_empty()));
    notes.sort_unstable();
    notes.dedup();
    if notes.is_empty() { counts } else { format!("{counts} ({})", notes.join(", ")) }
}
