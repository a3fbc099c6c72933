//! The volumes of a node: directories that outlive tasks.
//!
//! A volume is a directory with its data in `_data` and its metadata in `volume.json`. Creation and
//! removal are atomic: it is created under a reserved name and then renamed, and it is renamed again
//! before it is deleted. Only [`Volumes::remove`] and the removal of its tenant delete a named volume;
//! removing a service or stack does not. An anonymous volume belongs to one task, survives a restart of
//! the node, and is deleted with the task, unless it is [`kept`].
//!
//! All tasks that mount a volume share one usage counter.

mod checks;
mod fill;
mod inventory;
mod kept;
mod kept_marks;
mod layers;
mod moves;
mod owners;
mod presence;
mod removal;
mod restore;
mod subpath;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use cap_std::ambient_authority;
use cap_std::fs::Dir;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use skep_api::{
    Bytes, DirGrant, DirSource, Error, ErrorKind, Id, STACK_LABEL, Service, Task, VolumeReport,
};
use skep_durable::Replacement;
use skep_storage::{DiskReserve, Space};
use skep_wire::pb;
use tokio::sync::watch;

pub(crate) use self::inventory::Inventory;
use self::removal::remove_all;
use crate::clock;

/// The longest directory name that every known file system allows.
const NAME_BYTES_MAX: usize = 255;
const DATA: &str = "_data";
const METADATA: &str = "volume.json";
/// Prefixes of directories that are being created or deleted. Volume names never start with a dot.
const MAKING: &str = ".new-";
const DELETING: &str = ".removed-";

/// The volumes of a node. Clones share them.
#[derive(Debug, Clone)]
pub struct Volumes(Arc<Inner>);

/// A description of a volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeInfo {
    /// Its name.
    pub name: String,
    /// The directory with its data.
    pub mountpoint: PathBuf,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// When it was created, in seconds since 1970.
    pub created_secs: u64,
    /// The task that an anonymous volume belongs to.
    pub anonymous_of: Option<Id<Task>>,
    /// The service of the standalone task whose files it has.
    pub kept_for: Option<Id<Service>>,
    /// The tasks that use it now.
    pub used_by: Vec<Id<Task>>,
}

impl From<VolumeInfo> for pb::Volume {
    fn from(volume: VolumeInfo) -> Self {
        Self {
            name: volume.name,
            mountpoint: volume.mountpoint.display().to_string(),
            labels: volume.labels,
            created_secs: volume.created_secs,
            anonymous: volume.anonymous_of.is_some(),
            anonymous_of: volume.anonymous_of.map(|task| task.to_string()).unwrap_or_default(),
            kept_for: volume.kept_for.map(|service| service.to_string()).unwrap_or_default(),
            used_by: volume.used_by.iter().map(ToString::to_string).collect(),
            node: String::new(),
        }
    }
}

/// Why a volume operation failed.
#[derive(Debug, thiserror::Error)]
pub enum VolumeError {
    /// The string is not a valid volume name.
    #[error(
        "create {0}: \"{0}\" includes invalid characters for a local volume name, \
         only \"[a-zA-Z0-9][a-zA-Z0-9_.-]\" are allowed"
    )]
    Name(String),
    /// There is no such volume.
    #[error("get {0}: no such volume")]
    NotFound(String),
    /// Tasks use it.
    #[error("remove {name}: volume is in use - [{}]", list(users))]
    InUse {
        /// The volume.
        name: String,
        /// The tasks that use it.
        users: Vec<Id<Task>>,
    },
    /// It has the files of a task that can start again.
    #[error("remove {name}: volume is in use by a stopped task; {remover}")]
    Kept {
        /// The volume.
        name: String,
        /// How to delete it.
        remover: String,
    },
    /// The node has not received its assignments yet.
    #[error("remove {0}: the node does not know yet which tasks use it")]
    UseUnknown(String),
    /// The node has as many named volumes as managers record.
    #[error("create {0}: a node has at most {max} named volumes", max = VolumeReport::NODE_VOLUMES_MAX)]
    TooMany(String),
    /// The volumes' root directory cannot be opened.
    #[error("cannot open the volumes `{}`", .0.display())]
    Root(PathBuf, #[source] io::Error),
    /// A file system operation failed.
    #[error("cannot {act} volume {name}")]
    Io {
        /// The operation that failed.
        act: &'static str,
        /// The volume's name.
        name: String,
        /// The operating system's error.
        #[source]
        source: io::Error,
    },
}

#[derive(Debug)]
struct Inner {
    root: PathBuf,
    reserve: DiskReserve,
    /// Held while a volume is created or removed, which blocks on the disk.
    state: Mutex<State>,
    /// Locked after `state` when both are needed, and never held for long.
    users: Mutex<BTreeMap<String, BTreeSet<Id<Task>>>>,
    /// Signals a change of the named volumes or their owners.
    changed: watch::Sender<()>,
    /// The volumes whose tasks must pause, once for each restore that waits for that.
    paused: watch::Sender<Vec<String>>,
}

#[derive(Debug, Default)]
struct State {
    volumes: BTreeMap<String, Metadata>,
    /// The named volumes that were removed on purpose, until the managers know.
    removed: BTreeSet<String>,
    /// The size limit and usage counter of each volume that tasks have open.
    spaces: BTreeMap<String, (Option<Bytes>, Weak<Space>)>,
    /// Whether managers have listed this node's tasks. Until then, any volume may be in use.
    tasks_known: bool,
    tenants: owners::Tenants,
    binds: super::binds::Binds,
    /// Holds the descriptor that the layers of all tasks without a tenant share.
    root_space: Option<Arc<Space>>,
    kept_layers: layers::KeptLayers,
    /// Whether this is the node of `skep up`.
    keeps_files_of_stacks: bool,
}

/// A volume's directory and its usage counter.
pub(crate) type Open = (Dir, Arc<Space>);

/// The content of `volume.json`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Metadata {
    #[serde(default)]
    labels: BTreeMap<String, String>,
    #[serde(default)]
    created_secs: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    anonymous_of: Option<String>,
    /// Set if an anonymous volume outlives that task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    kept: Option<kept::KeptMount>,
    /// Whether it is deleted with its standalone task, as under `--rm`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_temporary: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    stack: Option<String>,
    /// The id of the owning tenant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tenant: Option<String>,
    /// Whether an image may still fill it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    awaits_fill: bool,
    #[serde(default, skip_serializing_if = "moves::History::is_empty")]
    history: moves::History,
}

impl Metadata {
    fn new(labels: BTreeMap<String, String>, anonymous_of: Option<Id<Task>>) -> Self {
        let created_secs = clock::now().as_nanos() / 1_000_000_000;
        let anonymous_of = anonymous_of.map(|task| task.to_string());
        Self { labels, created_secs, anonymous_of, awaits_fill: true, ..Self::default() }
    }
}

impl Volumes {
    /// Opens the volumes under `root`, creating it if needed. Tasks must leave `reserve` of the disk free.
    pub fn open(root: &Path, reserve: DiskReserve) -> Result<Self, VolumeError> {
        let state = read_all(root).map_err(|source| VolumeError::Root(root.to_owned(), source))?;
        let (root, users) = (root.to_owned(), Mutex::default());
        let (state, (changed, paused)) = (Mutex::new(state), Default::default());
        Ok(Self(Arc::new(Inner { root, reserve, state, users, changed, paused })))
    }

    /// All volumes by name.
    pub fn list(&self) -> Vec<VolumeInfo> {
        let state = self.0.state.lock();
        state.volumes.iter().map(|(name, metadata)| self.info(name, metadata)).collect()
    }

    /// One volume.
    pub fn inspect(&self, name: &str) -> Result<VolumeInfo, VolumeError> {
        let state = self.0.state.lock();
        let metadata = state.volumes.get(name);
        let metadata = metadata.ok_or_else(|| VolumeError::NotFound(name.to_owned()))?;
        Ok(self.info(name, metadata))
    }

    /// Creates a volume. An existing one is left unchanged.
    pub fn create(
        &self,
        name: &str,
        labels: BTreeMap<String, String>,
    ) -> Result<VolumeInfo, VolumeError> {
        check_name(name)?;
        self.is_present(name);
        self.make_unless_there(&mut self.0.state.lock(), name, labels, None)?;
        self.inspect(name)
    }

    /// Gives a volume the labels of a mount. The stack that a volume belongs to states all of its
    /// labels; any other mount only adds some.
    pub(crate) fn label(
        &self,
        name: &str,
        labels: BTreeMap<String, String>,
    ) -> Result<(), VolumeError> {
        let mut state = self.0.state.lock();
        let Some(stored) = state.volumes.get_mut(name) else { return Ok(()) };
        let mut next = stored.clone();
        if labels.get(STACK_LABEL).is_some_and(|stack| next.labels.get(STACK_LABEL) == Some(stack))
        {
            next.labels.clear();
        }
        next.labels.extend(labels);
        if next.labels != stored.labels {
            write_metadata(&self.0.root.join(name), &next).map_err(io_error("label", name))?;
            self.note_change(&next);
            *stored = next;
        }
        Ok(())
    }

    /// Opens a named volume with the limit `size`, creating it if needed.
    pub(crate) fn open_named(&self, name: &str, size: Option<Bytes>) -> Result<Open, VolumeError> {
        check_name(name)?;
        self.open_or_make(name, size, None)
    }

    /// Opens the anonymous volume that a task mounts at `target`.
    pub(crate) fn open_anonymous(
        &self,
        task: Id<Task>,
        target: &str,
        size: Option<Bytes>,
    ) -> Result<Open, VolumeError> {
        self.open_or_make(&anonymous_name(task, target), size, Some(task))
    }

    /// The disk space that stays free for the node.
    pub(crate) fn reserve(&self) -> DiskReserve {
        self.0.reserve
    }

    /// Marks the volumes in `dirs` as used by the task, even before they are opened.
    pub(crate) fn hold(&self, task: Id<Task>, dirs: &[DirGrant]) {
        let mut users = self.0.users.lock();
        for dir in dirs {
            let name = match &dir.source {
                DirSource::Volume(name) => name.clone(),
                DirSource::Anonymous => anonymous_name(task, &dir.path),
                DirSource::Memory(_) | DirSource::Host(_) => continue,
            };
            users.entry(name).or_default().insert(task);
        }
    }

    /// Releases all volumes of a task that has ended.
    pub(crate) fn release(&self, task: Id<Task>) {
        self.0.users.lock().retain(|_, users| {
            users.remove(&task);
            !users.is_empty()
        });
    }

    /// Removes the anonymous volumes of all tasks except `tasks`, the complete list from managers.
    pub(crate) fn retain(&self, tasks: &BTreeSet<Id<Task>>) {
        let listed: BTreeSet<String> = tasks.iter().map(Id::to_string).collect();
        self.0.state.lock().tasks_known = true;
        self.remove_anonymous(|owner| !listed.contains(owner));
    }

    /// Removes the anonymous volumes of a task that is gone.
    pub(crate) fn remove_of(&self, task: Id<Task>) {
        let task = task.to_string();
        self.remove_anonymous(|owner| owner == task);
    }

    fn remove_anonymous(&self, is_doomed: impl Fn(&str) -> bool) {
        self.remove_where(|it| {
            it.kept.is_none() && it.anonymous_of.as_deref().is_some_and(&is_doomed)
        });
    }

    /// The volumes are gone when this returns; their files are deleted in the background.
    fn remove_where(&self, is_doomed: impl Fn(&Metadata) -> bool) {
        let mut state = self.0.state.lock();
        let matching = state.volumes.iter().filter(|(_, metadata)| is_doomed(metadata));
        for name in matching.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            let doomed = self.take_away(&mut state, &name);
            tokio::spawn(skep_api::boxed(async move {
                let deleted = match doomed {
                    Ok(doomed) => delete(&name, doomed).await,
                    Err(error) => Err(error),
                };
                if let Err(error) = deleted {
                    // The remains are deleted when the daemon restarts.
                    let error = Error::from(error);
                    tracing::warn!(volume = name, %error, "cannot delete a volume");
                }
            }));
        }
    }

    fn open_or_make(
        &self,
        name: &str,
        size: Option<Bytes>,
        anonymous_of: Option<Id<Task>>,
    ) -> Result<Open, VolumeError> {
        // Held during creation, so that a volume that is being removed is not partly recreated.
        let mut state = self.0.state.lock();
        self.make_unless_there(&mut state, name, BTreeMap::new(), anonymous_of)?;
        let data = self.0.root.join(name).join(DATA);
        let dir = Dir::open_ambient_dir(data, ambient_authority());
        let dir = dir.map_err(io_error("open", name))?;
        let space = self.space(&mut state, name, &dir, size).map_err(io_error("open", name))?;
        Ok((dir, space))
    }

    /// A volume's usage counter. A new limit applies to tasks that start from now on.
    fn space(
        &self,
        state: &mut State,
        name: &str,
        dir: &Dir,
        size: Option<Bytes>,
    ) -> io::Result<Arc<Space>> {
        state.spaces.retain(|_, (_, space)| space.strong_count() > 0);
        if let Some((limit, space)) = state.spaces.get(name)
            && *limit == size
            && let Some(space) = space.upgrade()
        {
            return Ok(space);
        }
        let space = Space::new(dir, size, self.0.reserve)?;
        if let Some(quota) = state.quota_of(name) {
            space.share(quota);
        }
        state.spaces.insert(name.to_owned(), (size, Arc::downgrade(&space)));
        Ok(space)
    }

    fn make_unless_there(
        &self,
        state: &mut State,
        name: &str,
        labels: BTreeMap<String, String>,
        anonymous_of: Option<Id<Task>>,
    ) -> Result<(), VolumeError> {
        if state.volumes.contains_key(name) {
            return Ok(());
        }
        self.add(state, name, Metadata::new(labels, anonymous_of))
    }

    /// Creates a volume that does not exist.
    fn add(&self, state: &mut State, name: &str, metadata: Metadata) -> Result<(), VolumeError> {
        if metadata.anonymous_of.is_none() {
            state.check_room_for(name)?;
        }
        make(&self.0.root, name, &metadata).map_err(io_error("create", name))?;
        self.note_change(&metadata);
        state.volumes.insert(name.to_owned(), metadata);
        Ok(())
    }

    /// Call it while `state` is locked, so that the next report sees the change.
    fn note_change(&self, volume: &Metadata) {
        if volume.anonymous_of.is_none() {
            self.0.changed.send_replace(());
        }
    }

    /// Renames a volume so that it disappears at once. Its files can be deleted later.
    fn unlink(&self, state: &mut State, name: &str) -> Result<PathBuf, VolumeError> {
        let doomed = self.0.root.join(format!("{DELETING}{name}"));
        // Left over if an earlier deletion failed half-way.
        let cleared = remove_all(&doomed);
        let renamed = cleared.and_then(|()| fs::rename(self.0.root.join(name), &doomed));
        renamed.map_err(io_error("remove", name))?;
        state.spaces.remove(name);
        let removed = state.volumes.remove(name).inspect(|volume| self.note_change(volume));
        if let Some(tenant) = removed.and_then(|volume| volume.tenant)
            && let Some(quota) = state.tenants.quota(&tenant)
        {
            quota.cover(state.directories_of(&self.0.root, &tenant));
        }
        self.0.users.lock().remove(name);
        Ok(doomed)
    }

    fn info(&self, name: &str, metadata: &Metadata) -> VolumeInfo {
        VolumeInfo {
            name: name.to_owned(),
            mountpoint: self.0.root.join(name).join(DATA),
            labels: metadata.labels.clone(),
            created_secs: metadata.created_secs,
            anonymous_of: metadata.anonymous_of.as_deref().and_then(|task| task.parse().ok()),
            kept_for: metadata.kept.as_ref().and_then(|it| it.keeper.service()),
            used_by: self.users_of(name),
        }
    }

    /// The tasks that use a volume, or wait for it.
    pub fn users_of(&self, name: &str) -> Vec<Id<Task>> {
        self.0.users.lock().get(name).into_iter().flatten().copied().collect()
    }
}

impl From<VolumeError> for Error {
    fn from(error: VolumeError) -> Self {
        let message = error.to_string();
        match error {
            VolumeError::Name(_) => Self::invalid(message),
            VolumeError::NotFound(_) => Self::not_found(message),
            VolumeError::TooMany(_) => Self::new(ErrorKind::FailedPrecondition, message)
                .hint("remove unused ones with `skep volume prune --all`"),
            VolumeError::InUse { .. } => Self::new(ErrorKind::FailedPrecondition, message)
                .hint("remove the service or scale it to 0 first"),
            VolumeError::Kept { .. } => Self::new(ErrorKind::FailedPrecondition, message),
            VolumeError::UseUnknown(_) => {
                Self::new(ErrorKind::Unavailable, message).hint("try again in a moment")
            }
            VolumeError::Root(_, source) | VolumeError::Io { source, .. } => {
                Self::internal(format!("{message}: {source}"))
            }
        }
    }
}

/// Whether `name` is a valid volume name, by Docker's rule and the limit on directory names.
fn is_name(name: &str) -> bool {
    let mut bytes = name.bytes();
    name.len() <= NAME_BYTES_MAX - DELETING.len()
        && bytes.next().is_some_and(|first| first.is_ascii_alphanumeric())
        && bytes.all(|b| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'.' | b'-'))
}

fn check_name(name: &str) -> Result<(), VolumeError> {
    if is_name(name) { Ok(()) } else { Err(VolumeError::Name(name.chars().take(100).collect())) }
}

/// 64 hex digits, like Docker's names. Derived from the task and the mount target, so that the task
/// finds its volume after the node restarts.
fn anonymous_name(task: Id<Task>, target: &str) -> String {
    let hash = Sha256::new().chain_update(task.to_string()).chain_update(target).finalize();
    skep_api::Digest(hash.into()).hex()
}

fn read_all(root: &Path) -> io::Result<State> {
    let mut state = State::default();
    if !skep_durable::create_directories_unless_read_only(root)? {
        return Ok(state);
    }
    for entry in fs::read_dir(root)? {
        let entry = entry?;
        let Ok(name) = entry.file_name().into_string() else { continue };
        if let Some(volume) = name.strip_prefix(presence::REMOVAL_MARK) {
            state.removed.insert(volume.to_owned());
        } else if name.starts_with(MAKING) || name.starts_with(DELETING) {
            if let Err(error) = remove_all(&entry.path()) {
                tracing::warn!(%error, name, "cannot remove the remains of a volume");
            }
        } else if is_name(&name) && presence::has_data(&entry.path()) {
            if let Err(error) = fill::finish(&entry.path()) {
                tracing::warn!(%error, name, "cannot finish filling a volume");
            }
            state.volumes.insert(name, read_metadata(&entry.path()));
        }
    }
    state.kept_layers = layers::find_kept(root)?;
    Ok(state)
}

/// Reads a volume's metadata. A volume with lost metadata stays valid, to preserve its data.
fn read_metadata(volume: &Path) -> Metadata {
    let parsed = fs::read(volume.join(METADATA))
        .and_then(|bytes| serde_json::from_slice(&bytes).map_err(io::Error::other));
    parsed.unwrap_or_else(|error| {
        tracing::warn!(path = %volume.display(), %error, "the volume's metadata can't be read");
        Metadata::default()
    })
}

fn write_metadata(volume: &Path, metadata: &Metadata) -> io::Result<()> {
    let temporary = volume.join(format!("{MAKING}{METADATA}"));
    let mut file = Replacement::create(&volume.join(METADATA), temporary, skep_durable::SHARED)?;
    serde_json::to_writer(&mut file, metadata).map_err(io::Error::other)?;
    file.commit()
}

fn make(root: &Path, name: &str, metadata: &Metadata) -> io::Result<()> {
    let making = root.join(format!("{MAKING}{name}"));
    remove_all(&making)?;
    fs::create_dir_all(making.join(DATA))?;
    write_metadata(&making, metadata)?;
    presence::clear_name(root, name)?;
    // A guest's synced writes are durable only if the volume's own name is.
    skep_durable::rename(&making, &root.join(name))
}

async fn delete(name: &str, doomed: PathBuf) -> Result<(), VolumeError> {
    // Without the sync, a power loss could bring the volume back with part of its files.
    let delete = move || skep_durable::sync_parent(&doomed).and_then(|()| remove_all(&doomed));
    let deleted = tokio::task::spawn_blocking(delete).await;
    deleted.unwrap_or_else(|panic| Err(io::Error::other(panic))).map_err(io_error("remove", name))
}

fn io_error(act: &'static str, name: &str) -> impl FnOnce(io::Error) -> VolumeError {
    move |source| VolumeError::Io { act, name: name.to_owned(), source }
}

fn list(tasks: &[Id<Task>]) -> String {
    tasks.iter().map(Id::to_string).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests;
