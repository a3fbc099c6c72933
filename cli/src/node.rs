//! `skep node`.

mod dates;
mod list;
mod readmit;
mod targets;
#[cfg(test)]
mod tests;
mod upgrade;

use std::time::Duration;

use skep_api::{Availability, Node, NodeRole, NodeSpec};
use skep_wire::pb;

use crate::args::{self, Inspect, NodeUpdate, TaskListArgs};
use crate::client::Client;
use crate::error::{CliError, CliResult, Errors};
use crate::flags::label_warning;
use crate::{enrolment, filter, flags, inspect, out, pretty, queries, tasks};

/// How long a demoted manager may take to leave the Raft group: several elections and retries.
const DEMOTION_WAIT_MAX: Duration = Duration::from_secs(60);
const DEMOTION_POLL: Duration = Duration::from_millis(50);

pub(crate) async fn run(client: &Client, verb: args::Node) -> CliResult<()> {
    match verb {
        args::Node::Ls { list, wide } => list::run(client, &list, wide).await,
        args::Node::Inspect(inspect) => show(client, inspect).await,
        args::Node::Ps { list, nodes } => ps(client, &list, nodes).await,
        args::Node::Logs { follow, since, tail, node } => {
            let request =
                pb::LogsRequest { follow, ..crate::logs::range(since.as_deref(), &tail)? };
            crate::logs::of_daemon(client, &node, request).await
        }
        args::Node::Update(args) => update(client, &args).await,
        args::Node::Targets { format, nodes } => {
            targets::list(client, format.as_deref(), &nodes).await
        }
        args::Node::Pin { node, stack, to } => targets::pin(client, &node, stack, to).await,
        args::Node::UpdateNow { node, stack } => targets::update_now(client, &node, stack).await,
        args::Node::Unpin { node, stack } => targets::unpin(client, &node, stack).await,
        args::Node::Promote(names) => change_roles(client, &names.names, NodeRole::Manager).await,
        args::Node::Demote(names) => change_roles(client, &names.names, NodeRole::Worker).await,
        args::Node::Pending(list) => enrolment::pending(client, &list).await,
        args::Node::Approve(names) => enrolment::approve(client, &names.names).await,
        args::Node::Reject(names) => enrolment::reject(client, &names.names).await,
        args::Node::Readmit { expires, names } => {
            readmit::run(client, &expires, &names.names).await
        }
        args::Node::Rm { force, names } => rm(client, force, &names.names).await,
    }
}

async fn show(client: &Client, mut args: Inspect) -> CliResult<()> {
    for name in &mut args.names {
        if name == "self" {
            *name = queries::own_node_id(client).await?;
        }
    }
    inspect::run(client, &args, "/nodes/", "", pretty::node).await
}

/// Lists the tasks of the nodes that exist, then reports the missing nodes.
async fn ps(client: &Client, args: &TaskListArgs, mut nodes: Vec<String>) -> CliResult<()> {
    if nodes.is_empty() {
        nodes.push("self".to_owned());
    }
    let mut request = filter::tasks(&args.list.filters)?;
    let mut errors = Errors::default();
    for name in nodes {
        match queries::node(client, &name).await {
            Ok(node) => request.nodes.push(node.id.to_string()),
            Err(error) => errors.push(error),
        }
    }
    if !request.nodes.is_empty() {
        let rows = client.control().list_tasks(request).await?.into_inner().tasks;
        tasks::print(client, rows, args).await?;
    }
    errors.into_result()
}

async fn update(client: &Client, args: &NodeUpdate) -> CliResult<()> {
    let node = queries::node(client, &args.node).await?;
    let mut spec = node.spec.clone();
    change(&mut spec, args)?;
    write(client, &node, &spec).await?;
    for (key, value) in flags::labels(&args.labels_add) {
        if let Some(warning) = label_warning(&key, &value) {
            out::note(&warning);
        }
    }
    out::line(&args.node)
}

async fn write(client: &Client, node: &Node, spec: &NodeSpec) -> CliResult<()> {
    let request = pb::UpdateNodeRequest {
        id: node.id.to_string(),
        version: node.meta.version,
        spec: Some(spec.into()),
    };
    let is_demotion = (node.spec.role, spec.role) == (NodeRole::Manager, NodeRole::Worker);
    let is_own = is_demotion && queries::own_node_id(client).await? == request.id;
    out::warnings(&client.control().update_node(request).await?.get_ref().warnings);
    if is_demotion { Box::pin(left_raft(client, node, is_own)).await } else { Ok(()) }
}

/// Waits until a demoted manager has left the Raft group, after which it can be removed. `is_own`
/// says that it is the connected node, which then stops answering as a manager.
async fn left_raft(client: &Client, node: &Node, is_own: bool) -> CliResult<()> {
    let left = async {
        loop {
            match client.control().get_node(pb::ByName { name: node.id.to_string() }).await {
                Ok(found) => {
                    if Node::try_from(found.into_inner())?.seat.is_none() {
                        return Ok(());
                    }
                }
                Err(status) if status.code() == tonic::Code::NotFound => return Ok(()),
                Err(_) if is_own => return Ok(()),
                // The demoted manager may have been the leader.
                Err(_) => {}
            }
            tokio::time::sleep(DEMOTION_POLL).await;
        }
    };
    tokio::time::timeout(DEMOTION_WAIT_MAX, left).await.unwrap_or_else(|_| {
        Err(CliError::new(format!("node {} is demoted, but is still in the Raft group", node.id))
            .hint("the leader keeps trying; `skep node ls` must show most managers as reachable"))
    })
}

fn change(spec: &mut NodeSpec, args: &NodeUpdate) -> CliResult<()> {
    if let Some(word) = &args.availability {
        spec.availability = parse_availability(word)?;
    }
    if let Some(word) = &args.role {
        spec.role = parse_role(word)?;
    }
    // Add before removing, as Docker does: a key in both is removed.
    spec.labels.extend(flags::labels(&args.labels_add));
    for key in &args.labels_rm {
        if spec.labels.remove(key).is_none() {
            return Err(CliError::new(format!("key {key} doesn't exist in node's labels")));
        }
    }
    Ok(())
}

/// `promote` and `demote`. Stops at the first error, as in Docker's client.
async fn change_roles(client: &Client, names: &[String], role: NodeRole) -> CliResult<()> {
    for name in names {
        let node = queries::node(client, name).await?;
        if node.spec.role != role {
            write(client, &node, &NodeSpec { role, ..node.spec.clone() }).await?;
        }
        out::line(&role_message(name, &node, role))?;
    }
    Ok(())
}

/// The result message of a role change.
fn role_message(name: &str, node: &Node, role: NodeRole) -> String {
    let id = node.id;
    match (node.spec.role == role, role) {
        (true, NodeRole::Manager) => format!("Node {id} is already a manager."),
        (true, NodeRole::Worker) => format!("Node {id} is already a worker."),
        (false, NodeRole::Manager) => format!("Node {name} promoted to a manager in the swarm."),
        (false, NodeRole::Worker) => format!("Manager {name} demoted in the swarm."),
    }
}

async fn rm(client: &Client, force: bool, names: &[String]) -> CliResult<()> {
    let mut errors = Errors::default();
    for name in names {
        let id = if name == "self" { queries::own_node_id(client).await? } else { name.clone() };
        match client.control().remove_node(pb::RemoveNodeRequest { id, force }).await {
            Ok(removed) => {
                out::warnings(&removed.get_ref().warnings);
                out::line(name)?;
            }
            Err(status) => errors.push(status.into()),
        }
    }
    errors.into_result()
}

fn parse_role(word: &str) -> CliResult<NodeRole> {
    match word {
        "worker" => Ok(NodeRole::Worker),
        "manager" => Ok(NodeRole::Manager),
        _ => Err(CliError::new(format!("Error response from daemon: invalid Role: {word:?}"))
            .hint("the role is worker or manager")),
    }
}

fn parse_availability(word: &str) -> CliResult<Availability> {
    match word {
        "active" => Ok(Availability::Active),
        "pause" => Ok(Availability::Pause),
        "drain" => Ok(Availability::Drain),
        _ => Err(CliError::new(format!(
            "Error response from daemon: invalid Availability: {word:?}"
        ))
        .hint("the availability is active, pause or drain")),
    }
}
