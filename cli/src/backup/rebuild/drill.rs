//! `skep backup drill`: a rebuild on a temporary node.
//!
//! | the drill does not | because |
//! |---|---|
//! | reach a peer, a registry or a certificate authority, or take a port | its node has no network |
//! | write to a target | it names none to its node, which disables backups |
//! | run a task, a schedule or a trigger | it never releases the rebuild's hold |

use std::path::Path;

use skep_api::{StoreIdentity, Time};
use skep_wire::pb;
use tokio::time::Instant;

use super::isolated_node::IsolatedNode;
use super::{Chosen, advance, apply_abandon, place, report, restore_data, swarm, warnings};
use crate::args::{AddressFlags, BackupDrill, BackupTarget};
use crate::backup::store_files;
use crate::backup_source::{open_target, read_key, time};
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::interrupt::interruption;
use crate::transfer::blocking;
use crate::{node_api, out};

pub(in crate::backup) async fn run(connected: &Client, args: &BackupDrill) -> CliResult<()> {
    if !node_api::HAS_SQLITE {
        return Err(CliError::new("a drill runs a node, which the client-only build cannot do")
            .hint("use the full build of Skep, on Linux"));
    }
    let interruption = interruption()?;
    tokio::select! {
        outcome = Box::pin(drill(connected, args)) => outcome,
        _ = interruption => Err(CliError::new("the drill was interrupted")),
    }
}

/// The target and the set to rebuild from: by default, those of the connected swarm.
async fn locate(connected: &Client, args: &BackupDrill) -> CliResult<(String, Option<String>)> {
    if let Some(target) = &args.target {
        return Ok((target.clone(), args.set.clone()));
    }
    let hint = "name the target: `skep backup drill TARGET --key-file FILE`";
    connected.check().await.map_err(|error| error.hint(hint))?;
    let request = pb::GetBackupStatusRequest::default();
    let status = connected.backups().get_backup_status(request).await;
    let status = status.map_err(|status| CliError::from(status).hint(hint))?.into_inner();
    let is_bucket = status.target.starts_with("s3://");
    // The status lacks the bucket's server, and the default may be another provider's.
    if is_bucket && args.endpoint.is_none() && args.region.is_none() {
        return Err(CliError::new(format!("the drill needs the server of {}", status.target))
            .hint("add `--endpoint URL`, or for Amazon `--region REGION`"));
    }
    if !is_bucket && !Path::new(&status.target).is_dir() {
        let message = "the swarm is not backed up to a bucket or a directory on this machine";
        return Err(CliError::new(message).hint(hint));
    }
    Ok((status.target, args.set.clone().or(Some(status.set))))
}

async fn drill(connected: &Client, args: &BackupDrill) -> CliResult<()> {
    let began = Instant::now();
    let key = read_key(&args.key_file)?;
    let (target, set) = locate(connected, args).await?;
    let target =
        BackupTarget { target, endpoint: args.endpoint.clone(), region: args.region.clone() };
    let target = open_target(&target, args.credentials_file.as_deref())?;
    let chosen = swarm::choose(&target, &key, set.as_deref(), time(args.to.as_deref())?).await?;
    let node = IsolatedNode::start().await?;
    let client = &node.client;
    let mut failures = Box::pin(swarm::load_images(client, &chosen, &args.abandon)).await?.len();
    let addresses = AddressFlags {
        advertise_addr: Some("127.0.0.1".to_owned()),
        listen_addr: Some("0.0.0.0:2377".to_owned()),
        availability: "active".to_owned(),
        ..AddressFlags::default()
    };
    Box::pin(swarm::restore_state(client, &chosen, &addresses, None)).await?;
    let (abandon, unrecorded) = apply_abandon(client, &chosen, &args.abandon).await?;
    let status = advance(client, pb::AdvanceRebuildRequest { abandon, ..Default::default() }).await;
    // The leader's hints name commands for its swarm, which ends with the drill.
    let status = status.map_err(|error| match args.abandon.is_empty() {
        true => error,
        false => error.hint("a drill without `--abandon` prints the names"),
    })?;
    warnings::print_omitted(&chosen);
    let mut items = place(client, &chosen, &status).await?.pending;
    let mut unplaced = Vec::from_iter(items.extract_if(.., |item| item.node.is_empty()));
    for store in unrecorded {
        match StoreIdentity::split_name(&store.name).1.is_some() {
            true => unplaced.push(store),
            false => items.push(store),
        }
    }
    failures += Box::pin(restore_data(client, &chosen, items)).await?;
    for item in unplaced {
        let unpacked = Box::pin(unpack(&node, &chosen, &item)).await;
        failures += usize::from(!report("Unpacked", &item, unpacked)?);
    }
    if failures > 0 {
        return Err(CliError::new(format!(
            "the drill failed: {failures} of the images, stores and volumes could not be restored"
        ))
        .hint(
            "if TMPDIR has room, replace damaged backups with `skep backup now` in the swarm; or \
             rehearse with `--to TIME` or `--abandon NAME`",
        ));
    }
    if !args.abandon.is_empty() {
        out::warn(crate::warnings::outside_drill(args.abandon.join(", ")));
    }
    let seconds = began.elapsed().as_secs();
    out::line(&format!("The drill passed in {seconds}s. It started no task and changed no backup."))
}

/// Checks data that belongs on another node than the drill's.
async fn unpack(
    node: &IsolatedNode,
    chosen: &Chosen,
    item: &pb::PendingRestore,
) -> CliResult<Time> {
    if !item.is_volume {
        return Ok(store_files::rebuild(&chosen.source, &item.name, chosen.at).await?.1);
    }
    let (set, snapshot) = chosen.volume(item)?;
    let (archive, scratch) = (chosen.source.archive((set, snapshot)), node.scratch()?);
    let unpacked = blocking(move || {
        node_api::extract_volume(&mut archive.open()?, scratch.path())
            .map_err(std::io::Error::other)
    });
    chosen.source.or_older(&snapshot.name(set), unpacked.await).await?;
    Ok(chosen.source.volume_time((set, snapshot), chosen.at))
}
