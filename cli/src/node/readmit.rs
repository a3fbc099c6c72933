//! `skep node readmit`.

use skep_wire::pb;

use crate::client::Client;
use crate::error::{CliResult, Errors};
use crate::{access, out};

pub(super) async fn run(client: &Client, expires: &str, nodes: &[String]) -> CliResult<()> {
    let (within_ns, mut errors) = (access::lifetime(expires)?, Errors::default());
    for node in nodes {
        let request = pb::ReadmitNodeRequest { node: node.clone(), within_ns };
        match client.operations().readmit_node(request).await {
            Ok(_) if within_ns == 0 => out::line(&format!("Node {node} will not be readmitted."))?,
            Ok(_) => out::line(&format!(
                "Node {node} will be readmitted if it connects within {expires}."
            ))?,
            Err(status) => errors.push(status.into()),
        }
    }
    errors.into_result()
}
