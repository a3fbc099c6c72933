//! `skep swarm join` and `skep swarm leave`.

use skep_wire::pb;

use crate::args::{AddressFlags, SwarmJoin};
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::{out, warnings};

pub async fn join(client: &Client, args: SwarmJoin) -> CliResult<()> {
    let request = join_request(args)?;
    let joined = client.node().join_swarm(request).await?.into_inner();
    out::line(match joined.role() {
        pb::NodeRole::Manager => "This node joined a swarm as a manager.",
        pb::NodeRole::Worker => "This node joined a swarm as a worker.",
    })
}

pub fn join_request(args: SwarmJoin) -> CliResult<pb::JoinSwarmRequest> {
    let availability = availability(&args.place.availability)?;
    without_effect(&args.place);
    Ok(pb::JoinSwarmRequest {
        remote_addr: args.remote,
        token: args.token.unwrap_or_default(),
        advertise_addr: args.place.advertise_addr.unwrap_or_default(),
        listen_addr: args.place.listen_addr.unwrap_or_default(),
        availability: availability.into(),
    })
}

/// Warns about Docker flags that are accepted without effect.
pub fn without_effect(place: &AddressFlags) {
    if place.data_path_addr.is_some() {
        out::warn(warnings::unused_data_path_addr());
    }
}

/// In the words of Docker's client, which ignores case here.
pub fn availability(word: &str) -> CliResult<pb::Availability> {
    match word.to_lowercase().as_str() {
        "active" => Ok(pb::Availability::Active),
        "pause" => Ok(pb::Availability::Pause),
        "drain" => Ok(pb::Availability::Drain),
        _ => Err(CliError::new(format!(
            "invalid availability {word:?}, only active, pause and drain are supported"
        ))),
    }
}

pub async fn leave(client: &Client, force: bool, nodes: &[String]) -> CliResult<()> {
    if let Some(name) = nodes.first() {
        return Err(leave_takes_no_node(name));
    }
    let left = client.node().leave_swarm(pb::LeaveSwarmRequest { force }).await?;
    out::warnings(&left.get_ref().warnings);
    out::line("Node left the swarm.")?;
    out::note("Erased from this node: the Raft log, keys, certificates and secrets.");
    out::note("Kept: stores, volumes and images.");
    out::note("The swarm lists the node as down until you run `skep node rm` on a manager.");
    Ok(())
}

pub fn leave_takes_no_node(name: &str) -> CliError {
    CliError::new(format!(
        "\"skep swarm leave\" applies to the connected node and accepts no arguments, \
             got {name:?}"
    ))
    .hint(format!(
        "run `skep swarm leave` on {name}; if it is permanently lost, run `skep node rm \
             --force {name}` on a manager"
    ))
}
