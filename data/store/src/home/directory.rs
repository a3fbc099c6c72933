//! What a node's disk says about its stores. Every function blocks.
//!
//! | path below `stores/` | content |
//! |---|---|
//! | `ID/store.json` | which store the directory holds, and whether it is fenced |
//! | `tenants/ID.json` | the same for a tenant's store. It takes precedence, because the tenant's process can write in `ID/`. |
//! | `../stores.key` | the node's ID in 16 bytes, then secrets of 32 bytes by which managers recognise the disk after a rejoin |
//! | `scratch/` | directories that are being built or deleted |

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags};
use skep_api::{Id, IdGen, Node, StoreIdentity, StoreRecord};
use skep_data_core::IdentityFile;
use skep_durable::PRIVATE;
use skep_wire::pb;

use crate::sqlite::is_incomplete;

const IDENTITY_FILE: &str = "store.json";
const DISK_KEY_FILE: &str = "stores.key";
/// The length of an identity file: a valid one has a few hundred bytes.
const IDENTITY_BYTES_MAX: u64 = 16 << 10;
/// The earlier IDs that a per-node store remembers: one for each rejoin.
const EARLIER_IDS_MAX: usize = 8;
/// The secrets that the disk remembers, for the same reason.
const DISK_KEYS_MAX: usize = 8;

/// The directory of all stores.
#[derive(Debug, Clone)]
pub(crate) struct Root(pub(crate) PathBuf);

/// The store directories below a worker's `root`. Works while no worker runs.
pub fn stores_on_disk(root: &Path) -> io::Result<Vec<pb::StoreFiles>> {
    let root = Root(root.join("stores"));
    Ok(root.list()?.into_iter().map(|id| root.describe(id, &root.read(id))).collect())
}

impl Root {
    pub(crate) fn directory(&self, id: Id<StoreRecord>) -> PathBuf {
        self.0.join(id.to_string())
    }

    pub(crate) fn list(&self) -> io::Result<Vec<Id<StoreRecord>>> {
        let entries = match fs::read_dir(&self.0) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let mut ids = Vec::new();
        for entry in entries {
            let id = entry?.file_name().to_str().and_then(|name| name.parse().ok());
            ids.extend(id.filter(|id| self.directory(*id).is_dir()));
        }
        Ok(ids)
    }

    /// A missing or damaged file is written again once managers list the store.
    pub(crate) fn read(&self, id: Id<StoreRecord>) -> IdentityFile {
        let read = match read_identity(&self.protected(id)) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                read_identity(&self.directory(id).join(IDENTITY_FILE))
            }
            protected => protected,
        };
        read.unwrap_or_else(|error| {
            if error.kind() != ErrorKind::NotFound {
                tracing::warn!(store = %id, %error, "cannot read a store's identity");
            }
            IdentityFile::default()
        })
    }

    pub(crate) fn write(&self, id: Id<StoreRecord>, file: &IdentityFile) -> io::Result<()> {
        self.write_in(&self.directory(id), id, file)
    }

    /// Like [`Self::write`], for a change of the fence alone, which must work on a full disk.
    ///
    /// The file is then overwritten within its block. A crash can leave it unreadable, which means no
    /// fence. That is safe: a new fence counts only once this has returned, and an old one is lifted
    /// only after its move was cancelled.
    pub(super) fn write_fence(&self, id: Id<StoreRecord>, file: &IdentityFile) -> io::Result<()> {
        let is_full = |error: &io::Error| {
            matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
        };
        let error = match self.write(id, file) {
            Err(error) if is_full(&error) => error,
            written => return written,
        };
        let mut path = self.protected(id);
        if file.identity.tenant.is_empty() && !path.exists() {
            path = self.directory(id).join(IDENTITY_FILE);
        }
        overwrite(&path, &serde_json::to_vec(file)?).map_err(|_| error)
    }

    /// Like [`Self::write`], for a store that is still being built in `directory`.
    pub(super) fn write_in(
        &self,
        directory: &Path,
        id: Id<StoreRecord>,
        file: &IdentityFile,
    ) -> io::Result<()> {
        self.protect(id, file)?;
        let path = directory.join(IDENTITY_FILE);
        let written = skep_durable::replace(&path, &serde_json::to_vec(file)?, PRIVATE);
        match file.identity.tenant.is_empty() {
            true => written.and_then(|()| remove_file(&self.protected(id))),
            // The tenant's process can obstruct this copy, which nothing here relies on.
            false => Ok(()),
        }
    }

    /// Writes the identity of a tenant's store where its process cannot change it.
    pub(super) fn protect(&self, id: Id<StoreRecord>, file: &IdentityFile) -> io::Result<()> {
        if file.identity.tenant.is_empty() {
            return Ok(());
        }
        let path = self.protected(id);
        skep_durable::create_directories(&path.with_file_name(""))?;
        skep_durable::replace(&path, &serde_json::to_vec(file)?, PRIVATE)
    }

    /// Gives a per-node store of another node ID to `node`, and returns its ID and identity.
    ///
    /// The store gets a new ID too, because every copy of a disk image has the old one.
    pub(super) fn take_over(
        &self,
        id: Id<StoreRecord>,
        node: Id<Node>,
    ) -> io::Result<(Id<StoreRecord>, IdentityFile)> {
        let mut file = self.read(id);
        let name = match StoreIdentity::split_name(&file.identity.name) {
            (shared, Some(earlier)) if earlier != node.to_string() => format!("{shared}@{node}"),
            _ => return Ok((id, file)),
        };
        // Recorded first, so that a crash after the rename does not lose it.
        file.earlier_ids.insert(0, id);
        file.earlier_ids.truncate(EARLIER_IDS_MAX);
        self.write(id, &file)?;
        let new = new_id()?;
        self.protect(new, &file)?;
        skep_durable::rename(&self.directory(id), &self.directory(new))?;
        file.identity.name = name;
        self.write(new, &file)?;
        remove_file(&self.protected(id))?;
        Ok((new, file))
    }

    /// Deletes a store. By way of `scratch`, it is complete or absent after a crash.
    pub(crate) fn remove(&self, id: Id<StoreRecord>, scratch: Option<&Path>) -> io::Result<()> {
        let directory = self.directory(id);
        let renamed = scratch.map(|scratch| scratch.join("removed"));
        let renamed = renamed.filter(|renamed| fs::rename(&directory, renamed).is_ok());
        if renamed.is_some() {
            skep_durable::sync_parent(&directory)?;
        }
        remove_directory(renamed.as_ref().unwrap_or(&directory))?;
        remove_file(&self.protected(id))
    }

    pub(crate) fn describe(&self, id: Id<StoreRecord>, file: &IdentityFile) -> pb::StoreFiles {
        let directory = self.directory(id);
        let entries = fs::read_dir(&directory).into_iter().flatten().flatten();
        let files = entries.filter_map(|entry| entry.metadata().ok()).filter(|it| it.is_file());
        pb::StoreFiles {
            id: id.to_string(),
            name: file.identity.name.clone(),
            swarm: file.identity.swarm.clone(),
            tenant: file.identity.tenant.clone(),
            disk_bytes: files.map(|file| file.len()).fold(0, u64::saturating_add),
            incomplete: is_incomplete(&directory),
            fence: file.fence.map(encode_successor),
            earlier_ids: file.earlier_ids.iter().map(ToString::to_string).collect(),
            ..Default::default()
        }
    }

    /// The disk's secrets, newest first. With `node`, the first one belongs to that node ID alone,
    /// so that the copies of one disk image differ.
    pub(super) fn disk_keys(&self, node: Option<Id<Node>>) -> io::Result<Vec<u8>> {
        let path = self.0.with_file_name(DISK_KEY_FILE);
        let stored = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            stored => stored?,
        };
        let (owner, keys) = stored.split_at_checked(size_of::<u128>()).unwrap_or_default();
        let node = node.map(|node| node.as_u128().to_be_bytes());
        let Some(node) = node.filter(|node| node[..] != *owner) else { return Ok(keys.to_vec()) };
        let new = random()?;
        let mut renewed = [&new[..], keys].concat();
        renewed.truncate(new.len() * DISK_KEYS_MAX);
        // On a full disk, reporting the stores matters more than a new secret.
        let written = skep_durable::replace(&path, &[&node[..], &renewed].concat(), PRIVATE);
        Ok(if written.is_ok() { renewed } else { keys.to_vec() })
    }

    fn protected(&self, id: Id<StoreRecord>) -> PathBuf {
        self.0.join("tenants").join(format!("{id}.json"))
    }
}

pub(crate) fn encode_successor(to: StoreRecord) -> pb::StoreSuccessor {
    pb::StoreSuccessor { id: to.id.to_string(), node: to.home.to_string() }
}

pub(super) fn new_id() -> io::Result<Id<StoreRecord>> {
    Ok(IdGen::new(random()?).next())
}

pub(crate) fn remove_directory(directory: &Path) -> io::Result<()> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn remove_file(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| skep_durable::sync_parent(path)),
    }
}

fn overwrite(path: &Path, content: &[u8]) -> io::Result<()> {
    let flags = OFlags::WRONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let mut file = File::from(rustix::fs::open(path, flags, Mode::empty())?);
    file.write_all(content)?;
    file.set_len(content.len() as u64)?;
    file.sync_all()
}

fn read_identity(path: &Path) -> io::Result<IdentityFile> {
    let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(path, flags, Mode::empty())?);
    let mut json = Vec::new();
    file.take(IDENTITY_BYTES_MAX).read_to_end(&mut json)?;
    Ok(serde_json::from_slice(&json)?)
}

fn random() -> io::Result<[u8; 32]> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).map_err(|error| io::Error::other(error.to_string()))?;
    Ok(bytes)
}
