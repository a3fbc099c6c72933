//! `skep swarm backup`, and `skep swarm init --restore`.

use std::fs::{File, OpenOptions};
use std::io::{Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use skep_api::Note;
use skep_wire::pb;
use tonic::Streaming;

use super::keys;
use crate::args::{Backup, SwarmInit};
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::{out, warnings};

/// The upload chunk size: a quarter of the message limit.
const PIECE_BYTES: usize = 1 << 20;

/// The note of a restore that cannot read the swarm's newest state.
pub(crate) fn revocations_unknown(keeps_credentials: bool) -> Note {
    if keeps_credentials { warnings::kept_credentials() } else { warnings::revoked_credentials() }
}

/// Writes a backup. An existing file is never replaced: it may be the one that is needed.
pub(super) async fn write(client: &Client, args: &Backup) -> CliResult<()> {
    let key = args.key_file.as_deref().map(read_key_file).transpose()?;
    let request = pb::BackupRequest { key: key.unwrap_or_default() };
    let mut pieces = client.control().backup(request).await?.into_inner();
    let first = pieces.message().await?.unwrap_or_default();
    let path = &args.file;
    let mut options = OpenOptions::new();
    let opened = options.write(true).create_new(true).mode(0o600).open(path);
    let file = opened.map_err(|error| match error.kind() {
        std::io::ErrorKind::AlreadyExists => {
            CliError::new(format!("{} already exists", path.display()))
                .hint("choose another file name; backups are never overwritten")
        }
        _ => unusable(path, &error),
    })?;
    let written = fill(file, path, &mut pieces).await;
    if written.is_err() {
        // An incomplete backup is useless. The first error is the one to report.
        let _ = std::fs::remove_file(path);
    }
    let bytes = written?;
    report(args, &first, bytes)
}

async fn fill(
    mut file: File,
    path: &Path,
    pieces: &mut Streaming<pb::BackupChunk>,
) -> CliResult<u64> {
    let mut bytes = 0;
    while let Some(piece) = pieces.message().await? {
        file.write_all(&piece.data).map_err(|error| unusable(path, &error))?;
        bytes += piece.data.len() as u64;
    }
    let synced = file.sync_all().and_then(|()| skep_durable::sync_parent(path));
    synced.map_err(|error| unusable(path, &error))?;
    Ok(bytes)
}

fn report(args: &Backup, first: &pb::BackupChunk, bytes: u64) -> CliResult<()> {
    if !args.quiet {
        let size = skep_api::Bytes(bytes);
        out::line(&format!("The swarm's state was written to {} ({size}).", args.file.display()))?;
    }
    if args.quiet && !first.key.is_empty() {
        out::line(&first.key)?;
    } else if !first.key.is_empty() {
        out::line(&format!(
            "\nTo restore this backup, run `skep swarm init --restore FILE` and provide \
             the\nfollowing key:\n\n    {}\n\nStore this key in a password manager. The \
             backup cannot be decrypted without it.",
            first.key
        ))?;
    }
    if !first.images.is_empty() {
        out::warn(warnings::omitted_images(first.images.join(", ")));
    }
    Ok(())
}

/// Restores a swarm from a backup.
pub(super) async fn restore(client: &Client, path: &Path, args: &SwarmInit) -> CliResult<()> {
    let availability = super::availability(&args.place.availability)?;
    let mut file = File::open(path).map_err(|error| unusable(path, &error))?;
    let key = match &args.key_file {
        Some(file) => read_key_file(file)?,
        None => keys::read_key("Enter the backup's key: ")?,
    };
    let first = pb::RestoreSwarmRequest {
        key,
        advertise_addr: args.place.advertise_addr.clone().unwrap_or_default(),
        listen_addr: args.place.listen_addr.clone().unwrap_or_default(),
        availability: availability.into(),
        keep_credentials: args.keep_credentials,
        data: piece(&mut file).map_err(|error| unusable(path, &error))?,
    };
    // A read error ends the upload, and the daemon detects the truncation.
    let more = std::iter::from_fn(move || {
        let data = piece(&mut file).ok().filter(|data| !data.is_empty())?;
        Some(pb::RestoreSwarmRequest { data, ..Default::default() })
    });
    let pieces = futures_util::stream::iter(std::iter::once(first).chain(more));
    let done = client.node().restore_swarm(pieces).await?.into_inner();
    out::line(&format!(
        "Swarm restored: current node ({}) is now its only manager.\n\nExisting nodes \
             reconnect automatically. Remove lost managers with\n`skep node rm --force`, and \
             add new ones with `skep swarm join-token manager`.",
        done.node_id
    ))?;
    out::warn(revocations_unknown(args.keep_credentials));
    print_backup_target(client).await
}

/// Says where a restored swarm writes its continuous backups.
pub(crate) async fn print_backup_target(client: &Client) -> CliResult<()> {
    let request = pb::GetBackupStatusRequest { check_managers: true };
    let status = client.backups().get_backup_status(request).await;
    match status.map(tonic::Response::into_inner) {
        Ok(pb::BackupStatus { enabled: true, target, error, .. }) if !error.is_empty() => {
            out::warn(warnings::failing_backups(target, error));
        }
        Ok(pb::BackupStatus { enabled: true, target, set, .. }) => {
            out::line(&format!("Backups continue to {target}, in the new set {set}."))?;
        }
        Ok(status) if status.target.is_empty() => {}
        Ok(status) => out::warn(warnings::paused_backups(&status.target)),
        Err(_) => out::warn(warnings::unknown_backups()),
    }
    Ok(())
}

fn piece(file: &mut File) -> std::io::Result<Vec<u8>> {
    let mut data = Vec::new();
    file.take(PIECE_BYTES as u64).read_to_end(&mut data)?;
    Ok(data)
}

fn read_key_file(path: &Path) -> CliResult<String> {
    let (limit, mut bytes) = (keys::KEY_BYTES_MAX, Vec::new());
    let read = File::open(path).and_then(|file| file.take(limit + 1).read_to_end(&mut bytes));
    if read.map_err(|error| unusable(path, &error))? as u64 > limit {
        let message = format!("key file `{}` exceeds the limit of {limit} bytes", path.display());
        return Err(CliError::new(message).hint("name the file with the key, not the backup"));
    }
    let text = skep_api::decode_text(&bytes)
        .map_err(|error| CliError::new(format!("key file `{}`: {error}", path.display())))?;
    if keys::first_line(&text).is_empty() {
        return Err(CliError::new(format!(
            "key file `{}` has no key in its first line",
            path.display()
        )));
    }
    Ok(keys::first_line(&text))
}

fn unusable(path: &Path, error: &std::io::Error) -> CliError {
    CliError::new(format!("open {}: {}", path.display(), crate::flags::os_text(error)))
}
