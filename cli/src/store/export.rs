//! `skep store export`.
//!
//! The home node streams pages and keeps no copy. The client rebuilds the store's two files in a
//! temporary directory, turns them into one, and checks that as an import would.

use std::fs::{self, File, Permissions};
use std::io::{self, IsTerminal, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use skep_wal::{Segment, Snapshot, StoreFile, Writer};
use skep_wire::pb;
use tempfile::{TempDir, TempPath};
use tonic::Streaming;

use super::unusable;
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::{node_api, out, output_file, warnings};

/// What happens if the export could not be imported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Check {
    Fail,
    Warn,
}

/// Never replaces a file, which may be the only good backup.
pub(super) async fn run(
    client: &Client,
    name: String,
    output: Option<PathBuf>,
    check: Check,
) -> CliResult<()> {
    let scratch = match &output {
        Some(path) if path.symlink_metadata().is_ok() => {
            return Err(unusable(path, &rustix::io::Errno::EXIST.into()));
        }
        Some(path) => {
            let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
            scratch_in(parent.unwrap_or(Path::new("."))).map_err(|error| unusable(path, &error))?
        }
        None if io::stdout().is_terminal() => {
            return Err(CliError::new("an export is binary data")
                .hint("add `--output FILE`, or redirect standard output"));
        }
        None => temporary_directory()?,
    };
    let file = scratch.path().join(StoreFile::Sql.name());
    let checked = download(client, name, scratch.path()).await?;
    match (checked, check) {
        (Ok(()), _) => {}
        (Err(error), Check::Warn) => out::warn(warnings::condition(error)),
        (Err(error), Check::Fail) => {
            return Err(CliError::new(error.message).hint(
                "nothing was written; add `--no-check` to save the data for `sqlite3 FILE .recover`",
            ));
        }
    }
    let Some(path) = output else {
        io::copy(&mut File::open(file)?, &mut io::stdout().lock())?;
        return Ok(output_file::sync_stdout()?);
    };
    persist(file, &path).map_err(|error| unusable(&path, &error))
}

/// Turns a private copy of a store's files into one checked file in the same directory.
pub(crate) async fn pack(directory: &Path) -> CliResult<PathBuf> {
    let file = node_api::pack_store(directory.to_owned()).await?;
    node_api::check_store_export(file.clone()).await?;
    Ok(file)
}

/// Like [`pack`], for a file that the user gets in any case: damage causes only a warning.
pub(crate) async fn pack_unchecked(directory: &Path) -> CliResult<PathBuf> {
    let file = directory.join(StoreFile::Sql.name());
    let (packed, loss) = match node_api::pack_store(directory.to_owned()).await {
        Ok(file) => (node_api::check_store_export(file).await, ""),
        Err(error) => (Err(error), ", and may lack the key-value data"),
    };
    match packed {
        Err(error) if node_api::HAS_SQLITE && file.exists() => {
            out::warn(warnings::damaged_export(&error.message, loss))
        }
        packed => packed?,
    }
    Ok(file)
}

/// Copies the directory of a store that no node serves, with the commits in its logs.
pub(super) async fn copy_directory(directory: &Path) -> CliResult<TempDir> {
    let scratch = temporary_directory()?;
    let mut writer = Writer::new(scratch.path());
    let completed = temporary_directory()?;
    let from = node_api::complete_store(directory.to_owned(), completed.path().to_owned()).await?;
    let copy = move || Snapshot::open(&from)?.try_for_each(|segment| writer.apply(&segment?));
    let copied = tokio::task::spawn_blocking(copy).await.map_err(io::Error::other)?;
    copied.map_err(|error| {
        CliError::new(format!("cannot read the store in {}: {error}", directory.display()))
            .hint("name a directory like `worker/stores/ID` that no running node writes to")
    })?;
    Ok(scratch)
}

/// Leaves the export in `directory`, and returns whether it can be imported.
async fn download(
    client: &Client,
    name: String,
    directory: &Path,
) -> CliResult<skep_api::Result<()>> {
    let request = pb::StoreByName { name };
    let path = directory.join(StoreFile::Sql.name());
    if !node_api::HAS_SQLITE {
        download_file(client, request, directory).await?;
        out::warn(warnings::unchecked_export());
        return Ok(Ok(()));
    }
    let pages = client.stores().export_store_pages(request).await?;
    let mut writer = Writer::new(directory);
    let apply = |data: Vec<u8>| writer.apply(&Segment::from_bytes(data)?);
    receive(pages.into_inner(), directory, apply).await?;
    if !writer.is_consistent() {
        return Err(CliError::new("the export is incomplete"));
    }
    drop(writer);
    if let Err(error) = node_api::pack_store(directory.to_owned()).await {
        return Ok(Err(error));
    }
    Ok(node_api::check_store_export(path).await)
}

/// Has the home node build the file.
async fn download_file(
    client: &Client,
    request: pb::StoreByName,
    directory: &Path,
) -> CliResult<()> {
    let chunks = client.stores().export_store(request).await?.into_inner();
    let mut file = File::create_new(directory.join(StoreFile::Sql.name()))?;
    receive(chunks, directory, |data| file.write_all(&data)).await
}

async fn receive(
    mut chunks: Streaming<pb::StoreChunk>,
    directory: &Path,
    mut write: impl FnMut(Vec<u8>) -> io::Result<()>,
) -> CliResult<()> {
    while let Some(chunk) = chunks.message().await? {
        if !chunk.data.is_empty() {
            write(chunk.data).map_err(|error| CliError::io("write", directory, &error))?;
        }
        if chunk.end {
            return Ok(());
        }
    }
    Err(CliError::new("the export is incomplete"))
}

fn persist(file: PathBuf, to: &Path) -> io::Result<()> {
    // Some file systems have no modes.
    let _ = fs::set_permissions(&file, Permissions::from_mode(skep_durable::PRIVATE));
    File::open(&file)?.sync_all()?;
    TempPath::try_from_path(file)?.persist_noclobber(to).map_err(|failed| failed.error)?;
    skep_durable::sync_parent(to)
}

pub(crate) fn temporary_directory() -> CliResult<TempDir> {
    let parent = std::env::temp_dir();
    scratch_in(&parent).map_err(|error| {
        CliError::io("write", &parent, &error)
            .hint("set TMPDIR to a directory with room for the store")
    })
}

fn scratch_in(parent: &Path) -> io::Result<TempDir> {
    let private = Permissions::from_mode(0o700);
    tempfile::Builder::new().prefix(".skep-store-").permissions(private).tempdir_in(parent)
}

#[cfg(all(test, feature = "node"))]
mod tests {
    use super::*;

    #[tokio::test]
    async fn data_that_fails_its_check_still_makes_a_file() {
        let scratch = temporary_directory().unwrap();
        assert!(pack_unchecked(scratch.path()).await.is_err());
        fs::write(scratch.path().join(StoreFile::Sql.name()), "not a database").unwrap();
        assert!(pack(scratch.path()).await.is_err());
        let file = pack_unchecked(scratch.path()).await.unwrap();
        assert_eq!(fs::read_to_string(file).unwrap(), "not a database");
    }
}
