//! Reads a member's directory without running it, for an import or a recovery.
//!
//! A copy's database files alone can lack acknowledged writes, which are in its journals or only in
//! the member's log.

use std::path::{Path, PathBuf};
use std::time::SystemTime;
use std::{fs, io};

use skep_api::Error;
use skep_replication::{last_append, replay_log};
use skep_wal::StoreFile;

use super::copy::journal_path;
use super::entry::Entry;
use super::index::Index;
use super::machine::Machine;
use super::set_aside::{NO_LOG, copy_files};
use super::{StoreId, on_disk};

/// Returns a directory whose database files have all writes of the store in `directory`. A member's
/// copy of a replicated store is completed and checked in `scratch`; any other is returned as it is.
pub async fn complete_store(directory: PathBuf, scratch: PathBuf) -> Result<PathBuf, Error> {
    Box::pin(complete(directory.clone(), scratch)).await.map_err(|error| {
        Error::invalid(format!("cannot read the store in {}: {error}", directory.display())).hint(
            "name a copy within the whole directory of a member that is not running, such as \
             `worker/replicas/set-aside/1/stores/ID/0`, or use another node's copy",
        )
    })
}

async fn complete(directory: PathBuf, scratch: PathBuf) -> io::Result<PathBuf> {
    let from = directory.clone();
    let Some((machine, id)) = on_disk(move || replay(&from, &scratch)).await? else {
        return Ok(directory);
    };
    let completed = machine.with_copy(id, |copy, copies| {
        if copy.state.description.is_none() || copy.state.is_torn() {
            return Err(io::Error::other("its node had not finished copying it"));
        }
        copy.abort();
        copy.redo(&copies.index)?;
        Ok(copy.directory.clone())
    });
    let completed = completed.await?;
    let is_intact = machine.verify(id).await?;
    is_intact.then_some(completed).ok_or_else(|| io::Error::other("it has damaged pages"))
}

/// Builds a member with only this store in `scratch`. `None` if the store is not replicated. Blocks.
fn replay(directory: &Path, scratch: &Path) -> io::Result<Option<(Machine, StoreId)>> {
    let directory = directory.canonicalize()?;
    let Some((member, id)) = locate(&directory) else {
        return match StoreFile::ALL.iter().any(|file| journal_path(&directory, *file).exists()) {
            true => Err(io::Error::other("its latest writes need its member's index and log")),
            false => Ok(None),
        };
    };
    let source = Index::read(member)?.ok_or(io::ErrorKind::NotFound)?;
    let index = Index::create(&scratch.join("member"), source.owner())?;
    if let Some(saved) = source.stores().remove(&id) {
        let to = index.copy_directory(id, saved.generation);
        copy_files(&source.copy_directory(id, saved.generation), &to)?;
        index.set(id, Some(saved));
    }
    let machine = Machine::open(index)?;
    if member.join(NO_LOG).exists() {
        return Ok(Some((machine, id)));
    }
    replay_log(&member.join("log"), &mut |entry| match Entry::decode(entry.data.clone()) {
        Some(other) if other.store != id => Ok(()),
        _ => machine.0.apply(&entry),
    })?;
    Ok(Some((machine, id)))
}

/// Splits `MEMBER/stores/ID/GENERATION`.
fn locate(copy: &Path) -> Option<(&Path, StoreId)> {
    let store = copy.parent()?;
    let member = store.parent().filter(|stores| stores.ends_with("stores"))?.parent()?;
    Some((member, store.file_name()?.to_str()?.parse().ok()?))
}

/// When the `member` last got an entry. A replay rewrites the stores' files, so their times count
/// only once the log is empty. Blocks.
pub(super) fn last_change(member: &Path) -> Option<SystemTime> {
    last_append(&member.join("log")).or_else(|| {
        let index = Index::read(member).ok()??;
        let copies =
            index.stores().into_iter().map(|(id, it)| index.copy_directory(id, it.generation));
        let files = copies.filter_map(|copy| fs::read_dir(copy).ok()).flatten().flatten();
        files.filter_map(|file| file.metadata().ok()?.modified().ok()).max()
    })
}
