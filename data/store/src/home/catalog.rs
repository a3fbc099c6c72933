//! Keeps a node's store directories, its [`Inventory`] and the table of its [`Home`] in step.
//!
//! Each change runs to its end on a store thread, one at a time, so a cancelled caller leaves no
//! difference between the disk and the inventory.

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use skep_api::{Id, Node, NodeStoreGrant, StoreRecord, StoreTable, Tombstone};
use skep_data_core::{IdentityFile, Inventory};
use skep_storage::StoreResult;
use skep_wire::pb;
use tokio::runtime::Handle;
use tokio::sync::watch;

use super::Home;
use super::directory::{Root, encode_successor, new_id, remove_directory};
use super::scratch::Scratch;
use crate::call::failed;
use crate::host::Volumes;
use crate::sqlite::checksums::{self, CREATED, KNOWN_BYTES_MAX};
use crate::sqlite::database::blocking;
use crate::store::archive;

pub(crate) struct Catalog {
    node: Id<Node>,
    root: Root,
    home: Arc<Home>,
    volumes: Arc<dyn Volumes>,
    inventory: Mutex<Inventory>,
    /// Held during a change of the disk.
    disk: Mutex<()>,
    /// Signals that a report is due.
    pub(crate) changed: watch::Sender<()>,
    /// The node's runtime, which a store thread enters to publish the table.
    runtime: Handle,
}

/// Marks a store as being sent to another node until it is dropped.
pub(crate) struct Sending {
    catalog: Arc<Catalog>,
    id: Id<StoreRecord>,
}

impl Catalog {
    /// Reads the directories, and deletes unfinished ones. Blocks.
    pub(crate) fn open(node: Id<Node>, home: &Arc<Home>, volumes: &Arc<dyn Volumes>) -> Arc<Self> {
        let root = Root(home.root.clone());
        if let Err(error) = remove_directory(&root.0.join("scratch")) {
            tracing::warn!(%error, "cannot delete the files of interrupted store jobs");
        }
        let mut inventory = Inventory::default();
        let ids = root.list().unwrap_or_else(|error| {
            tracing::error!(%error, "cannot list the stores of this node");
            Vec::new()
        });
        for id in ids {
            let (id, file) = root.take_over(id, node).unwrap_or_else(|error| {
                tracing::error!(store = %id, %error, "cannot take over a per-node store");
                (id, root.read(id))
            });
            checksums::create(&root.directory(id), 0);
            inventory.directories.insert(id, file);
        }
        Arc::new(Self {
            node,
            root,
            home: home.clone(),
            volumes: volumes.clone(),
            inventory: Mutex::new(inventory),
            disk: Mutex::default(),
            changed: watch::Sender::default(),
            runtime: Handle::current(),
        })
    }

    /// Follows the managers' table.
    pub(crate) fn assign(self: &Arc<Self>, table: Arc<StoreTable>) {
        let (needs_report, is_outdated) =
            self.edit(|inventory| (inventory.assign(table), !inventory.outdated().is_empty()));
        if is_outdated {
            drop(self.change(|catalog| {
                catalog.write_identities();
                Ok(())
            }));
        } else if needs_report {
            self.changed.send_replace(());
        }
    }

    /// Makes a directory that a job has built a store, which is served once managers list it.
    pub(crate) async fn keep(
        self: &Arc<Self>,
        scratch: Scratch,
        id: Id<StoreRecord>,
        tenant: String,
    ) -> StoreResult<()> {
        let keep = self.change(move |catalog| {
            let mut file = IdentityFile::default();
            file.identity.tenant = tenant;
            catalog.root.protect(id, &file)?;
            checksums::create(scratch.path(), KNOWN_BYTES_MAX);
            scratch.keep(&catalog.root.directory(id))?;
            let mut inventory = catalog.inventory.lock();
            inventory.directories.insert(id, file);
            inventory.fresh.insert(id);
            Ok(())
        });
        keep.await
    }

    /// Creates the per-node store of `grant`, unless a directory has its data.
    pub(crate) async fn create_per_node(
        self: &Arc<Self>,
        grant: NodeStoreGrant,
    ) -> StoreResult<()> {
        let id = new_id().map_err(failed)?;
        let scratch = self.home.scratch(id).await?;
        let create = self.change(move |catalog| {
            catalog.rescan()?;
            let exists = catalog.inventory.lock().has_data_of(&grant);
            if exists.map_err(|error| io::Error::other(error.message))? {
                return Ok(());
            }
            archive::create(scratch.path()).map_err(|error| io::Error::other(error.to_string()))?;
            checksums::create(scratch.path(), KNOWN_BYTES_MAX);
            checksums::open(scratch.path())?
                .iter()
                .flatten()
                .try_for_each(|it| it.set_note(CREATED))?;
            let file = IdentityFile { identity: grant.identity, ..IdentityFile::default() };
            catalog.root.write_in(scratch.path(), id, &file)?;
            scratch.keep(&catalog.root.directory(id))?;
            catalog.edit(|inventory| inventory.directories.insert(id, file));
            catalog.changed.send_replace(());
            Ok(())
        });
        create.await
    }

    pub(crate) async fn delete(self: &Arc<Self>, id: Id<StoreRecord>) -> StoreResult<()> {
        // Without room for it, the files are deleted in place.
        let scratch = self.home.scratch(new_id().map_err(failed)?).await.ok();
        let closed = self.home.close(id).await;
        let delete = self.change(move |catalog| {
            catalog.edit(|inventory| inventory.forget(id));
            let removed = catalog.root.remove(id, scratch.as_ref().map(Scratch::path));
            drop(closed);
            catalog.changed.send_replace(());
            removed
        });
        delete.await
    }

    /// Deletes the stores of a removed tenant, including those that managers never heard of.
    pub(crate) fn purge(self: &Arc<Self>, tombstone: &Tombstone) {
        let inventory = self.inventory.lock();
        for (id, file) in &inventory.directories {
            let owner = inventory.assigned.identities.get(id).unwrap_or(&file.identity);
            let is_owned = !owner.tenant.is_empty() && owner.tenant == tombstone.tenant;
            if is_owned || tombstone.stores.contains(id) {
                let catalog = self.clone();
                let id = *id;
                self.runtime.spawn(skep_api::boxed(async move {
                    if let Err(error) = catalog.delete(id).await {
                        tracing::warn!(store = %id, %error, "a store was not deleted");
                    }
                }));
            }
        }
    }

    /// Admits one move of a store at a time.
    pub(crate) fn begin_sending(self: &Arc<Self>, id: Id<StoreRecord>) -> StoreResult<Sending> {
        self.inventory.lock().begin_sending(id).map_err(|error| failed(error.message))?;
        Ok(Sending { catalog: self.clone(), id })
    }

    /// Serves a store again whose move to `successor` can no longer complete.
    pub(crate) async fn resume(self: &Arc<Self>, successor: Id<StoreRecord>) -> StoreResult<()> {
        let resume = self.change(move |catalog| {
            let found = catalog.inventory.lock().resumed(successor);
            let Some((id, file)) = found else { return Ok(()) };
            // A fence that stays on the disk is lifted again after the next restart.
            let written = catalog.root.write_fence(id, &file);
            catalog.edit(|inventory| inventory.directories.insert(id, file));
            written
        });
        resume.await
    }

    /// The directories as they are now. A report follows if they were changed from outside.
    pub(crate) async fn list(self: &Arc<Self>) -> StoreResult<Vec<pb::StoreFiles>> {
        self.change(Self::describe).await
    }

    /// What managers need to know, unless the node has never had a store and they do not ask.
    pub(crate) async fn report(self: &Arc<Self>) -> StoreResult<Option<pb::StoreReport>> {
        let is_idle = {
            let inventory = self.inventory.lock();
            inventory.directories.is_empty() && !inventory.assigned.wants_report
        };
        if is_idle && !self.root.0.exists() {
            return Ok(None);
        }
        let report = self.change(|catalog| {
            let mut stores = catalog.describe()?;
            let disk_key = catalog.root.disk_keys((!stores.is_empty()).then_some(catalog.node))?;
            let inventory = catalog.inventory.lock();
            for files in &mut stores {
                let fence = files.id.parse().ok().and_then(|id| inventory.reported_fence(id));
                files.fence = fence.map(encode_successor);
            }
            Ok(Some(pb::StoreReport { disk_key, stores }))
        });
        report.await
    }

    /// Whether a directory has a name that managers do not list for this node.
    pub(crate) fn has_unlisted(&self) -> bool {
        self.inventory.lock().has_unlisted()
    }

    /// Starts `work` on a store thread.
    fn change<T: Send + 'static, F: FnOnce(&Self) -> io::Result<T> + Send + 'static>(
        self: &Arc<Self>,
        work: F,
    ) -> impl Future<Output = StoreResult<T>> + use<T, F> {
        let catalog = self.clone();
        blocking(move || {
            let _runtime = catalog.runtime.enter();
            let _disk = catalog.disk.lock();
            work(&catalog).map_err(failed)
        })
    }

    /// Changes the inventory, and publishes the table that follows from it.
    fn edit<T>(&self, edit: impl FnOnce(&mut Inventory) -> T) -> T {
        let mut inventory = self.inventory.lock();
        let outcome = edit(&mut inventory);
        let table = inventory.effective(self.node);
        self.home.set_quotas(&table, &*self.volumes);
        self.home.set_table(table);
        outcome
    }

    fn write_identities(&self) {
        let outdated = self.inventory.lock().outdated();
        let mut written = Vec::new();
        let ids = Vec::from_iter(outdated.iter().map(|(id, _)| *id));
        for (id, file) in outdated {
            match self.root.write(id, &file) {
                Ok(()) => written.push((id, file)),
                Err(error) => {
                    tracing::warn!(store = %id, %error, "cannot write a store's identity")
                }
            }
        }
        self.edit(|inventory| {
            inventory.directories.extend(written);
            // A store whose identity could not be written is still served.
            inventory.fresh.retain(|id| !ids.contains(id));
        });
        self.changed.send_replace(());
    }

    /// Takes in the directories that an administrator has put there. Returns all that exist.
    fn rescan(&self) -> io::Result<Vec<Id<StoreRecord>>> {
        let ids = self.root.list()?;
        let mut new = ids.clone();
        let inventory = self.inventory.lock();
        new.retain(|id| !inventory.directories.contains_key(id));
        drop(inventory);
        if !new.is_empty() {
            let files = Vec::from_iter(new.into_iter().map(|id| (id, self.root.read(id))));
            self.edit(|inventory| inventory.directories.extend(files));
            self.changed.send_replace(());
        }
        Ok(ids)
    }

    fn describe(&self) -> io::Result<Vec<pb::StoreFiles>> {
        let ids = self.rescan()?;
        let inventory = self.inventory.lock();
        let known =
            |id| Some((id, inventory.directories.get(&id)?.clone(), inventory.fresh.contains(&id)));
        let found = Vec::from_iter(ids.into_iter().filter_map(known));
        drop(inventory);
        let describe =
            |(id, file, fresh)| pb::StoreFiles { fresh, ..self.root.describe(id, &file) };
        Ok(found.into_iter().map(describe).collect())
    }
}

impl Sending {
    /// Stops serving the store, across restarts too, until managers have settled the move.
    pub(crate) async fn fence(&self, successor: StoreRecord) -> StoreResult<()> {
        let id = self.id;
        let fence = self.catalog.change(move |catalog| {
            let file = catalog.inventory.lock().fenced(id, successor);
            catalog.root.write_fence(id, &file).map_err(|error| {
                io::Error::other(format!(
                    "the store's home node cannot record the move: {error}; free some space there, \
                     or use `skep store export` and `skep store import --force --node NODE` on a manager"
                ))
            })?;
            catalog.edit(|inventory| inventory.directories.insert(id, file));
            // In case the job has ended meanwhile.
            catalog.changed.send_replace(());
            Ok(())
        });
        fence.await
    }
}

impl Drop for Sending {
    fn drop(&mut self) {
        self.catalog.inventory.lock().end_sending(self.id);
        self.catalog.changed.send_replace(());
    }
}
