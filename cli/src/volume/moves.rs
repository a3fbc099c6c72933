//! `skep volume move`, and what other commands show of moves. The leader does the work, so the
//! client may end at any time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skep_api::{Id, Node};
use skep_wire::pb;
use tokio::time::Instant;

use crate::args::VolumeMove;
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::out;
use crate::queries::empty_if_denied;

const POLL: Duration = Duration::from_millis(200);
/// How long the managers may fail to respond: enough for an election or a restart.
const OUTAGE_MAX: Duration = Duration::from_secs(60);

pub(super) async fn run(client: &Client, args: VolumeMove) -> CliResult<()> {
    let (name, node) = (args.name, args.node.unwrap_or_default());
    let mut request = pb::MoveVolumeRequest::default();
    (request.volume, request.to) = (name.clone(), node.clone());
    (request.from, request.replace) = (args.from, args.replace);
    if args.cancel {
        client.backups().cancel_volume_move(request).await?;
        return out::line(&format!("Cancelled the move of volume {name}."));
    }
    let before = if args.detach { BTreeSet::new() } else { copies(client).await };
    let begun = client.backups().move_volume(request).await?.into_inner();
    let is_in_place = begun.to.as_ref() == Some(&begun.from);
    if args.detach {
        return out::line(&name);
    }
    let (list, names) = (wait(client, &name, &begun).await?, begun.volumes.join(", "));
    let old = list.old_copies.iter().find(|it| it.volume == name && it.node == begun.from);
    if is_in_place && old.is_none() {
        return out::line(&format!("Volume {names} is on {node}."));
    }
    if old.map(|it| &it.successor) != begun.to.as_ref() {
        return Err(CliError::new(format!("the move of volume {name} to {node} was given up"))
            .hint("`skep volume ls --all` shows where it is"));
    }
    let source = hostname(&list, &begun.from);
    out::line(&format!("Moved volume {names} to {node}. The old copy stays on {source}."))?;
    for (holder, kept) in copies(client).await.difference(&before) {
        let is_earlier = |name: &String| kept.starts_with(&format!("{name}.old-"));
        if begun.to.as_ref() == Some(holder) && begun.volumes.iter().any(is_earlier) {
            out::line(&format!("Earlier files of {node} stay there as volume {kept}."))?;
        }
    }
    Ok(())
}

/// The node's ID and the name of each volume on the available nodes.
async fn copies(client: &Client) -> BTreeSet<(String, String)> {
    let request = pb::LogsRequest { volumes: true, ..Default::default() };
    let (responses, _) = crate::all_nodes::ask(client, request).await.unwrap_or_default();
    responses.into_iter().flat_map(|it| it.volumes).map(|it| (it.node, it.name)).collect()
}

/// Returns the first list without the move.
async fn wait(
    client: &Client,
    name: &String,
    begun: &pb::VolumeMoveStatus,
) -> CliResult<pb::VolumeMoveList> {
    let (mut shown, mut heard) = (String::new(), Instant::now());
    loop {
        match client.backups().list_volume_moves(pb::ListVolumeMovesRequest::default()).await {
            Ok(list) => {
                let list = list.into_inner();
                let mut moves = list.moves.iter();
                let own = moves.find(|it| it.from == begun.from && it.volumes.contains(name));
                let Some(own) = own else { return Ok(list) };
                if own.has_failed || own.to != begun.to {
                    return Err(CliError::new(format!("volume {name} {}", own.state))
                        .hint("its data is unchanged; remove the cause and repeat the command"));
                }
                if shown != own.state {
                    shown.clone_from(&own.state);
                    out::note(&format!("Volume {} {shown}", own.volumes.join(", ")));
                }
                heard = Instant::now();
            }
            Err(status) if heard.elapsed() > OUTAGE_MAX => {
                let hint = "the move continues; repeat the command to follow it";
                return Err(CliError::from(status).hint(hint));
            }
            Err(_) => {}
        }
        tokio::time::sleep(POLL).await;
    }
}

/// For each node that a volume has moved away from, the node that has it now.
pub(crate) async fn moved_to(
    client: &Client,
    name: &str,
) -> CliResult<BTreeMap<Id<Node>, Id<Node>>> {
    let copies = list(client).await?.old_copies.into_iter().filter(|it| it.volume == name);
    Ok(copies.filter_map(|it| it.node.parse().ok().zip(it.successor.parse().ok())).collect())
}

/// For each node that has or had an earlier copy of a volume, the node with the current one.
pub(crate) async fn current_nodes(
    client: &Client,
    name: &str,
) -> CliResult<BTreeMap<Id<Node>, Id<Node>>> {
    let copies = earlier(client).await?.into_iter().filter(|it| it.volume == name);
    let nodes = copies.filter_map(|it| it.node.parse().ok().zip(it.current.parse().ok()));
    Ok(moved_to(client, name).await?.into_iter().chain(nodes).collect())
}

/// The status of each copy that has one, by its node's ID and its name.
pub(super) async fn statuses(client: &Client) -> CliResult<BTreeMap<(String, String), String>> {
    let (list, earlier, mut all) = (list(client).await?, earlier(client).await?, BTreeMap::new());
    all.extend(earlier.into_iter().map(|it| ((it.node, it.volume), it.status)));
    for one in list.moves {
        let keys = one.volumes.into_iter().map(|name| (one.from.clone(), name));
        all.extend(keys.map(|key| (key, one.state.clone())));
    }
    Ok(all)
}

/// Empty for a credential of one stack.
async fn list(client: &Client) -> CliResult<pb::VolumeMoveList> {
    empty_if_denied(client.backups().list_volume_moves(pb::ListVolumeMovesRequest::default()).await)
}

async fn earlier(client: &Client) -> CliResult<Vec<pb::EarlierCopy>> {
    let request = pb::ListEarlierCopiesRequest::default();
    Ok(empty_if_denied(client.backups().list_earlier_copies(request).await)?.copies)
}

fn hostname<'a>(list: &'a pb::VolumeMoveList, node: &'a str) -> &'a str {
    list.hostnames.get(node).map_or(node, String::as_str)
}
