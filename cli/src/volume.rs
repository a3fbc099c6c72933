//! `skep volume`: the volumes of one node, or of all.

mod moves;

use std::collections::BTreeSet;

use skep_api::{Bytes, OrderBy};
use skep_wire::pb;

pub(crate) use self::moves::{current_nodes, moved_to};
use crate::args::{self, ListArgs};
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::network::with_filters;
use crate::out::{self, Column, List, row};
use crate::{all_nodes, archive, filter, inspect, pretty, system};

/// Volumes are per node: the same name elsewhere is a different volume.
const COLUMNS: &[Column] =
    &[("Node", "NODE"), ("Driver", "DRIVER"), ("Name", "VOLUME NAME"), ("Status", "STATUS")];
const FURTHER: &[Column] =
    &[("Labels", "LABELS"), ("Mountpoint", "MOUNTPOINT"), ("Scope", "SCOPE"), ("Links", "LINKS")];
const FILTERS: &[&str] = &["dangling", "driver", "label", "name"];

pub(crate) async fn run(client: &Client, verb: args::Volume) -> CliResult<()> {
    let client = &match &verb {
        args::Volume::Abandon { .. } | args::Volume::Move(_) => client.clone(),
        args::Volume::Create { on, .. }
        | args::Volume::Export { on, .. }
        | args::Volume::Import { on, .. }
        | args::Volume::Inspect { on, .. }
        | args::Volume::Ls { on, .. }
        | args::Volume::Prune { on, .. }
        | args::Volume::Rm { on, .. } => client.on(on)?,
    };
    match verb {
        args::Volume::Abandon { node, name } => {
            let mut request = pb::AbandonVolumeRequest::default();
            (request.volume, request.node) = (name, node);
            out::line(&client.backups().abandon_volume(request).await?.into_inner().outcome)
        }
        args::Volume::Ls { all, list, .. } => ls(client, &list, all).await,
        args::Volume::Inspect { args, .. } => {
            inspect::run(client, &args, "/volumes/", &node_query(client, '?'), pretty::json).await
        }
        args::Volume::Create { labels, name, .. } => {
            let labels = crate::flags::labels(&labels);
            let name = name.unwrap_or_default();
            let made =
                client.node().create_volume(pb::CreateVolumeRequest { name, labels }).await?;
            out::line(&made.into_inner().name)
        }
        args::Volume::Export { output, earlier, name, .. } => {
            let request = pb::VolumeByName { name: name.clone(), ..Default::default() };
            if !client.node().get_volume(request).await?.into_inner().used_by.is_empty() {
                out::warn(crate::warnings::volume_in_use(&name));
            }
            let location = Some(pb::ArchiveLocation { volume: name, ..Default::default() });
            let request =
                pb::ExportArchiveRequest { location, name: None, takes_any_copy: earlier };
            archive::export(client, request, output).await
        }
        args::Volume::Import { name, file, .. } => {
            let volume = pb::ArchiveLocation { volume: name.clone(), ..Default::default() };
            archive::import(client, volume, file).await?;
            out::line(&name)
        }
        args::Volume::Move(args) => Box::pin(moves::run(client, args)).await,
        args::Volume::Prune { all, filters, force, .. } => {
            prune(client, all, &filters, force).await
        }
        args::Volume::Rm { force, names, .. } => {
            out::for_each_name(&names.names, async |name| {
                crate::losses::warn_of_dependents(client, pb::ResourceKind::Volume, &name).await;
                client
                    .node()
                    .remove_volume(pb::VolumeByName { name, force, with_task: false })
                    .await
            })
            .await
        }
    }
}

async fn prune(client: &Client, all: bool, filters: &[String], force: bool) -> CliResult<()> {
    let labels = filter::pairs(filters, &["label"])?;
    let labels = Vec::from_iter(labels.into_iter().map(|(_, value)| value.to_owned()));
    let which = if all { "all volumes" } else { "all anonymous volumes" };
    let warning = format!(
        "WARNING! This will remove{} {which} that no task, service or rollback needs.",
        system::place(client)
    );
    if !force && !system::confirmed(&warning)? {
        return Ok(());
    }
    let request = pb::PruneVolumesRequest { all, labels };
    let pruned = client.node().prune_volumes(request).await?.into_inner();
    pruned.warnings.iter().for_each(|line| out::note(line));
    system::print_names("Deleted Volumes:", &pruned.removed.into())?;
    out::line(&format!("Total reclaimed space: {}", Bytes(pruned.freed_bytes)))
}

/// The parameter with which Docker's API reads the volumes of another node.
fn node_query(client: &Client, separator: char) -> String {
    let query = |name| format!("{separator}SkepNode={}", inspect::encoded(name));
    client.remote_node().map(query).unwrap_or_default()
}

async fn ls(client: &Client, args: &ListArgs, all: bool) -> CliResult<()> {
    let volumes = match (all, plain_request(&args.filters)?) {
        (true, Some(request)) => of_all_nodes(client, &request).await?,
        (true, None) => {
            return Err(CliError::new("--all filters only by `label` and by a part of the `name`")
                .hint("for other filters and for patterns, run `skep volume ls --node NODE` for each node"));
        }
        (false, request) => {
            let own = match request {
                Some(request) => client.node().list_volumes(request).await?.into_inner().volumes,
                None => filtered_by_gateway(client, &args.filters).await?,
            };
            let earlier =
                client.node().list_local_copies(pb::ListEarlierCopiesRequest::default()).await;
            let earlier = earlier?.into_inner().copies;
            let status = |name: &str| {
                earlier.iter().find(|it| it.volume == name).map(|it| it.status.clone())
            };
            own.into_iter()
                .map(|it| (status(&it.name).unwrap_or_default(), it))
                .map(|it| (it.1, it.0))
                .collect()
        }
    };
    let shows_status = volumes.iter().any(|(_, status)| !status.is_empty())
        || args.format.as_ref().is_some_and(|format| format.contains(".Status"));
    let rows = volumes
        .into_iter()
        .map(|(volume, status)| {
            let labels: Vec<String> =
                volume.labels.iter().map(|(k, v)| format!("{k}={v}")).collect();
            let mut row = row([
                ("Driver", "local".into()),
                ("Name", volume.name.into()),
                ("Labels", labels.join(",").into()),
                ("Mountpoint", volume.mountpoint.into()),
                ("Scope", "local".into()),
                ("Links", volume.used_by.len().to_string().into()),
            ]);
            if all {
                row.insert("Node".to_owned(), volume.node.into());
            }
            if all || shows_status {
                row.insert("Status".to_owned(), status.into());
            }
            row
        })
        .collect();
    let columns = &COLUMNS[usize::from(!all)..COLUMNS.len() - usize::from(!shows_status)];
    let list = List { columns, further: FURTHER, quiet_key: "Name", rows };
    list.print(args.format.as_deref(), args.quiet)
}

/// The request for `filters`, unless only Docker's API applies one of them. A device has no such API.
fn plain_request(filters: &[String]) -> CliResult<Option<pb::ListVolumesRequest>> {
    let mut request = pb::ListVolumesRequest::default();
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_-.".contains(c);
    for (key, value) in filter::pairs(filters, FILTERS)? {
        match key {
            "name" if value.chars().all(is_plain) => request.name_parts.push(value.to_owned()),
            "label" => request.labels.push(value.to_owned()),
            _ => return Ok(None),
        }
    }
    Ok(Some(request))
}

async fn filtered_by_gateway(client: &Client, filters: &[String]) -> CliResult<Vec<pb::Volume>> {
    let path = with_filters("/volumes", filters, FILTERS)? + &node_query(client, '&');
    let listed = client.json(&path).await?;
    let listed = listed["Volumes"].as_array().into_iter().flatten();
    let names = BTreeSet::from_iter(listed.filter_map(|it| it["Name"].as_str()));
    let request = pb::ListVolumesRequest::default();
    let mut own = client.node().list_volumes(request).await?.into_inner().volumes;
    own.retain(|volume| names.contains(volume.name.as_str()));
    Ok(own)
}

/// The volumes of all available nodes, with node names and statuses. Warns about absent nodes.
async fn of_all_nodes(
    client: &Client,
    wanted: &pb::ListVolumesRequest,
) -> CliResult<Vec<(pb::Volume, String)>> {
    let request = pb::LogsRequest { volumes: true, ..Default::default() };
    let (answers, names) = all_nodes::ask(client, request).await?;
    let (mut statuses, mut volumes) = (moves::statuses(client).await?, Vec::new());
    let listed = answers.into_iter().flat_map(|answer| answer.volumes);
    for mut volume in listed.filter(|volume| fits(volume, wanted)) {
        let status = statuses.remove(&(volume.node.clone(), volume.name.clone()));
        if let Some(name) = names.get(&volume.node) {
            volume.node.clone_from(name);
        }
        volumes.push((volume, status.unwrap_or_default()));
    }
    volumes.order_by(|(a, _), (b, _)| (&a.node, &a.name).cmp(&(&b.node, &b.name)));
    Ok(volumes)
}

/// The filter that a node applies when listing its own volumes.
fn fits(volume: &pb::Volume, wanted: &pb::ListVolumesRequest) -> bool {
    let parts = &wanted.name_parts;
    let named = parts.is_empty() || parts.iter().any(|part| volume.name.contains(part));
    let labelled = skep_api::has_labels(&volume.labels, &wanted.labels);
    named && labelled
}
