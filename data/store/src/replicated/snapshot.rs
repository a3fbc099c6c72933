//! Brings a member up to date when the log no longer reaches back far enough.
//!
//! The receiver lists its stores' versions. The sender describes each of its stores, and sends those
//! whose version differs: the two files, which may change meanwhile, then the journals, which hold
//! every such change. So each store arrives as it was after some round, and no write waits.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use skep_replication::Stream;
use skep_wal::StoreFile;

use super::copy::{StoreCopy, create_file, journal_path};
use super::entry::Description;
use super::index::{Saved, create_directory, remove_directory};
use super::machine::{Machine, SharedCopy};
use super::{StoreId, on_disk};
use crate::store::remote::{read, write};

/// The size of a piece of a file: small enough not to delay other traffic on a slow link.
const CHUNK_BYTES: usize = 256 << 10;
/// The receiver syncs, and frees the copies that were replaced, after this much data.
const UNSYNCED_BYTES_MAX: u64 = 32 << 20;

#[derive(Serialize, Deserialize)]
enum Message {
    /// The receiver has this version of the store.
    Same {
        id: StoreId,
        description: Option<Description>,
    },
    /// The store's [`paths`] follow, each in chunks that end with an empty one, and then its state.
    Store(StoreId),
    End,
}

/// Keeps every change to a copy in its journals.
struct Pin(Machine, SharedCopy);

impl Drop for Pin {
    fn drop(&mut self) {
        let (copies, copy) = (self.0.0.clone(), self.1.clone());
        drop(on_disk(move || {
            let mut copy = copy.lock();
            copy.pins -= 1;
            // After a failure, the next write or sync does it.
            copy.settle(&copies.index)
        }));
    }
}

pub(super) async fn send(machine: &Machine, mut stream: &mut dyn Stream) -> io::Result<()> {
    let versions: BTreeMap<StoreId, u64> = read_json(stream).await?;
    for (id, copy) in machine.0.all() {
        let owner = machine.clone();
        let (pin, directory, state) = on_disk(move || {
            let mut locked = copy.lock();
            locked.pins += 1;
            Ok((Pin(owner, copy.clone()), locked.directory.clone(), locked.state.clone()))
        })
        .await?;
        if versions.get(&id) == Some(&state.version) {
            write_json(stream, &Message::Same { id, description: state.description }).await?;
            continue;
        }
        write_json(stream, &Message::Store(id)).await?;
        let [key_value, sql, journals @ ..] = paths(&directory);
        for path in [key_value, sql] {
            send_file(&mut stream, path, u64::MAX).await?;
        }
        let copy = pin.1.clone();
        let state = on_disk(move || Ok(copy.lock().state.clone())).await?;
        for (path, bytes) in journals.into_iter().zip(state.journal_bytes) {
            send_file(&mut stream, path, bytes).await?;
        }
        write_json(stream, &state).await?;
    }
    write_json(stream, &Message::End).await
}

pub(super) async fn install(machine: &Machine, stream: &mut dyn Stream) -> io::Result<()> {
    let versions = machine.run(|copies| {
        let version = |(id, copy): (StoreId, SharedCopy)| (id, copy.lock().state.version);
        Ok(BTreeMap::from_iter(copies.all().into_iter().map(version)))
    });
    let versions = versions.await?;
    write_json(stream, &versions).await?;
    let mut absent = BTreeSet::from_iter(versions.into_keys());
    let mut unsynced = 0;
    loop {
        match read_json(stream).await? {
            Message::Same { id, description } => {
                absent.remove(&id);
                let described = machine.run(move |copies| {
                    if let Some((copy, description)) = copies.get(id).zip(description) {
                        copies.describe(id, &mut copy.lock(), description);
                    }
                    Ok(())
                });
                described.await?;
            }
            Message::Store(id) => {
                absent.remove(&id);
                unsynced += install_store(machine, id, stream).await?;
                if unsynced > UNSYNCED_BYTES_MAX {
                    machine.run(|copies| copies.index.save()).await?;
                    unsynced = 0;
                }
            }
            Message::End => break,
        }
    }
    let finished = machine.run(move |copies| {
        absent.into_iter().try_for_each(|id| copies.remove(id))?;
        copies.all().iter().for_each(|(_, copy)| copy.lock().abort());
        copies.sync().map(drop)
    });
    finished.await
}

/// Receives a store beside its old copy, and then replaces that. Returns its size.
async fn install_store(
    machine: &Machine,
    id: StoreId,
    mut stream: &mut dyn Stream,
) -> io::Result<u64> {
    let prepared = machine.run(move |copies| {
        let generation = copies.get(id).map_or(0, |old| old.lock().state.generation + 1);
        let directory = copies.index.copy_directory(id, generation);
        remove_directory(&directory)?;
        create_directory(&directory)?;
        Ok((generation, directory))
    });
    let (generation, directory) = prepared.await?;
    let mut bytes = 0;
    for path in paths(&directory) {
        bytes += receive_file(&mut stream, path).await?;
    }
    let state = Saved { generation, ..read_json(stream).await? };
    let replaced = machine.run(move |copies| {
        let mut copy = StoreCopy::received(id, directory, state)?;
        let old = copies.get(id);
        // Locked, so that the old copy cannot enter its state in the index after the new one has.
        let mut old = old.as_ref().map(|old| old.lock());
        copy.sync(&copies.index)?;
        if let Some(old) = &mut old {
            old.is_gone = true;
            copies.index.discard(old.directory.clone());
        }
        drop(old);
        copies.insert(id, copy);
        Ok(())
    });
    replaced.await.map(|()| bytes)
}

/// The two databases, then their journals.
fn paths(directory: &Path) -> [PathBuf; 4] {
    let [key_value, sql] = StoreFile::ALL;
    let database = |file: StoreFile| directory.join(file.name());
    let journal = |file| journal_path(directory, file);
    [database(key_value), database(sql), journal(key_value), journal(sql)]
}

/// Sends up to `bytes_max` of a file.
async fn send_file(stream: &mut &mut dyn Stream, path: PathBuf, bytes_max: u64) -> io::Result<()> {
    if bytes_max > 0 {
        let opened = on_disk(move || {
            let file = File::open(path)?;
            Ok((file.metadata()?.len().min(bytes_max), Arc::new(file)))
        });
        let (bytes, file) = opened.await?;
        let mut offset = 0;
        while offset < bytes {
            let file = file.clone();
            let chunk = on_disk(move || {
                let mut chunk = vec![0; (bytes - offset).min(CHUNK_BYTES as u64) as usize];
                let read = file.read_at(&mut chunk, offset)?;
                chunk.truncate(read);
                Ok(chunk)
            });
            let chunk = chunk.await?;
            if chunk.is_empty() {
                // The database has shrunk.
                break;
            }
            offset += chunk.len() as u64;
            write(stream, chunk).await?;
        }
    }
    write(stream, Vec::<u8>::new()).await
}

async fn receive_file(stream: &mut &mut dyn Stream, path: PathBuf) -> io::Result<u64> {
    let file = Arc::new(on_disk(move || create_file(&path)).await?);
    let mut offset = 0;
    loop {
        let chunk: Vec<u8> = read(stream).await?;
        if chunk.is_empty() {
            return Ok(offset);
        }
        let end = offset + chunk.len() as u64;
        let file = file.clone();
        on_disk(move || {
            file.write_all_at(&chunk, offset)?;
            // One sync at the end could outlast the sender's patience, and stall the managers' log.
            let is_due = offset / UNSYNCED_BYTES_MAX != end / UNSYNCED_BYTES_MAX;
            if is_due { file.sync_data() } else { Ok(()) }
        })
        .await?;
        offset = end;
    }
}

async fn write_json(
    mut stream: &mut dyn Stream,
    value: &(impl Serialize + Sync),
) -> io::Result<()> {
    let json = serde_json::to_vec(value)?;
    write(&mut stream, json).await
}

async fn read_json<T: DeserializeOwned>(mut stream: &mut dyn Stream) -> io::Result<T> {
    let json: Vec<u8> = read(&mut stream).await?;
    Ok(serde_json::from_slice(&json)?)
}
