//! `skep store restore`.
//!
//! The client holds the key, so it decrypts the backup and rebuilds the store in a temporary
//! directory. The result is checked and imported like any export.

use std::io;
use std::path::Path;

use skep_api::Time;
use skep_wal::RebuildError;
use skep_wire::pb;
use tempfile::TempDir;

use super::export::temporary_directory;
use super::import_directory;
use crate::args::RestoreStore;
use crate::backup_source::{Objects, Source};
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::{logs, out};

pub(super) async fn run(client: &Client, args: RestoreStore) -> CliResult<()> {
    let RestoreStore { to, key_file, force, node, new_name, name } = args;
    let at = to.map(|text| logs::moment(&text, "--to")).transpose()?.map(Time::from_nanos);
    let target = new_name.unwrap_or_else(|| name.clone());
    let source = Source::of_swarm(client, &key_file).await?;
    if !force {
        refuse_existing(client, &target).await?;
    }
    let (scratch, time) = rebuild(&source, &name, at).await?;
    let node = node.unwrap_or_default();
    let header = pb::ImportStoreRequest { name: target, node, force, chunk: None };
    let store = import_directory(client, header, scratch.path()).await?;
    out::note(&format!("restored the data as of {time}"));
    out::line(&store.name)
}

/// Writes a store's files into a temporary directory, as they were at `at` or else at the last
/// commit. Returns it with the time of that state.
pub(crate) async fn rebuild(
    source: &Source,
    name: &str,
    at: Option<Time>,
) -> CliResult<(TempDir, Time)> {
    let mut scratch = temporary_directory()?;
    let objects = match source.store_objects(name, at).await {
        Ok(objects) => objects,
        Err(error) => {
            let hints = error.hint.iter().cloned().chain(source.former_nodes_hint(name).await);
            let hint = hints.reduce(|first, second| format!("{first}; {second}"));
            return Err(CliError { hint, ..error });
        }
    };
    let mut rebuilt = try_rebuild(objects, at, scratch.path()).await;
    // The store changed while that snapshot was uploaded. The generation before it covers this time.
    if let Err(RebuildError::TooEarly { started, .. }) = rebuilt
        && let Ok(objects) = source.store_objects(name, Some(just_before(started))).await
    {
        scratch = temporary_directory()?;
        rebuilt = try_rebuild(objects, at, scratch.path()).await;
    }
    Ok((scratch, rebuilt.map_err(explain)?))
}

async fn try_rebuild(
    objects: Objects,
    at: Option<Time>,
    directory: &Path,
) -> Result<Time, RebuildError> {
    let directory = directory.to_owned();
    let rebuild = move || skep_wal::rebuild(objects.store(), objects, at, &directory);
    let rebuilt = tokio::task::spawn_blocking(rebuild).await;
    rebuilt.map_err(|error| RebuildError::Write(io::Error::other(error)))?
}

/// Saves a long download. The import checks again.
async fn refuse_existing(client: &Client, name: &str) -> CliResult<()> {
    let stores = client.stores().list_stores(pb::ListStoresRequest {}).await?.into_inner().stores;
    match stores.iter().any(|store| store.name == name) {
        true => Err(CliError::new(format!("store {name} already exists"))
            .hint("add `--force` to replace its data, or `--as NEW_NAME` to keep both")),
        false => Ok(()),
    }
}

fn just_before(time: Time) -> Time {
    Time::from_nanos(time.as_nanos().saturating_sub(1))
}

fn explain(error: RebuildError) -> CliError {
    let hint = match &error {
        RebuildError::TooEarly { earliest, .. } => {
            format!("restore with `--to {earliest}` or later")
        }
        RebuildError::Read { reached: Some(time), .. } => {
            format!("the backup is intact up to there: `skep store restore --to {time}`")
        }
        RebuildError::Write(_) => "set TMPDIR to a directory with room for the store".to_owned(),
        _ => "`skep store restore --to` with an earlier time may use an older snapshot".to_owned(),
    };
    CliError::new(error.to_string()).hint(hint)
}
