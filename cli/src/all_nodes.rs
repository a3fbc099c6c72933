//! Queries all nodes for their local data, through a manager.

use std::collections::BTreeMap;

use skep_wire::pb;

use crate::client::Client;
use crate::error::CliResult;
use crate::out;

/// All nodes' responses, and node names by ID. Warns about absent nodes.
pub(crate) async fn ask(
    client: &Client,
    request: pb::LogsRequest,
) -> CliResult<(Vec<pb::LogsMessage>, BTreeMap<String, String>)> {
    let nodes = client.control().list_nodes(pb::ListRequest::default()).await?.into_inner().nodes;
    let name = |node: pb::Node| Some((node.id, node.description?.hostname));
    let mut answers = client.logs().read(request).await?.into_inner();
    let mut messages = Vec::new();
    while let Some(message) = answers.message().await? {
        message.warnings.iter().for_each(|warning| out::note(warning));
        messages.push(message);
    }
    Ok((messages, nodes.into_iter().filter_map(name).collect()))
}
