//! Finds, downloads and decrypts backups, through the leader or straight from the target.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt};
use skep_api::{Digest, Error, Id, Result, StoreIdentity, StoreRecord, Time};
use skep_backup::layout::{self, Blob, Snapshot, Subject};
use skep_backup::{Catalog, ObjectStream, SecretKey, StateHeader, Target};
use skep_wire::{from_status, pb};
use tokio::runtime::Handle;

use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::transfer::{Download, blocking};
use crate::user_file;

/// The logs that are downloaded at once. Most are small, so each costs one round trip.
const PREFETCHED_MAX: usize = 8;

/// The backups of one swarm, and the key to them.
pub(crate) struct Source {
    origin: Origin,
    key: SecretKey,
    /// The swarm's set, and then those that it was restored from.
    sets: Vec<(String, Catalog)>,
    /// The IDs of the swarm's tenants. The data of a removed one must not reach its successor.
    tenants: BTreeSet<String>,
}

#[derive(Clone)]
enum Origin {
    Swarm(Client),
    Target(Target),
}

/// An object that has not been opened.
pub(crate) struct Object {
    origin: Origin,
    key: SecretKey,
    tokio: Handle,
    name: String,
    download: Option<Download>,
}

/// The plaintext of a store's snapshot, and then of each of its logs. Every call blocks.
pub(crate) struct Objects {
    store: Id<StoreRecord>,
    objects: VecDeque<Object>,
    /// Whether the snapshot has been returned. No log waits on a connection while it is read.
    is_started: bool,
    /// Why the logs end early.
    gap: Option<Error>,
}

impl Source {
    /// The backups of the swarm that `client` is connected to.
    pub(crate) async fn of_swarm(client: &Client, key_file: &Path) -> CliResult<Self> {
        let key = read_key(key_file)?;
        let request = pb::GetBackupStatusRequest::default();
        let status = client.backups().get_backup_status(request).await?.into_inner();
        if status.set.is_empty() {
            return Err(CliError::new("this swarm has no continuous backups")
                .hint("enable them with `skep backup enable`"));
        }
        let tenants = status.tenants.into_iter().collect();
        let mut source = Self { origin: Origin::Swarm(client.clone()), key, sets: vec![], tenants };
        source.add_sets([vec![status.set], status.earlier_sets].concat()).await?;
        Ok(source)
    }

    /// One set of a target. [`Self::follow`] adds what its state says.
    pub(crate) async fn of_target(target: &Target, key: &SecretKey, set: &str) -> CliResult<Self> {
        target.check_set(set).await?;
        let (origin, key) = (Origin::Target(target.clone()), key.clone());
        let mut source = Self { origin, key, sets: Vec::new(), tenants: BTreeSet::new() };
        source.add_sets(vec![set.to_owned()]).await?;
        Ok(source)
    }

    /// Adopts the tenants and the earlier sets of a state.
    pub(crate) async fn follow(&mut self, header: &StateHeader) -> CliResult<()> {
        self.tenants.clone_from(&header.tenants);
        self.add_sets(header.earlier_sets.clone()).await
    }

    async fn add_sets(&mut self, sets: Vec<String>) -> CliResult<()> {
        for set in sets {
            let catalog = Catalog::parse(&set, &self.origin.list(layout::snapshots(&set)).await?);
            self.sets.push((set, catalog));
        }
        Ok(())
    }

    /// The swarm's own set.
    pub(crate) fn own(&self) -> (&str, &Catalog) {
        (&self.sets[0].0, &self.sets[0].1)
    }

    /// The newest snapshot of a subject that began by `at`, and its set.
    pub(crate) fn find(&self, subject: &Subject, at: Option<Time>) -> Option<(&str, &Snapshot)> {
        let mut all = self.snapshots().filter(|(_, snapshot)| snapshot.subject == *subject);
        all.find(|(_, snapshot)| at.is_none_or(|at| snapshot.time <= at))
    }

    /// The usable snapshots. Those of one subject come newest first.
    pub(crate) fn snapshots(&self) -> impl Iterator<Item = (&str, &Snapshot)> {
        let all = self.sets.iter().flat_map(|(set, catalog)| {
            catalog.all().flat_map(|series| series.iter().rev()).map(move |it| (set.as_str(), it))
        });
        all.filter(|(_, it)| it.owner.as_ref().is_none_or(|tenant| self.tenants.contains(tenant)))
    }

    /// The generation of a store that began by `at`, with all of its logs.
    pub(crate) async fn store_objects(&self, name: &str, at: Option<Time>) -> CliResult<Objects> {
        let subject = Subject::Store(self.origin.stored_name(name).await?);
        let (set, snapshot) = self.find(&subject, at).ok_or_else(|| {
            let oldest = self.snapshots().filter(|(_, it)| it.subject == subject).last();
            not_found(&format!("store {name}"), oldest.map(|(_, it)| it.time))
        })?;
        let logs = self.origin.list(layout::logs(set, &snapshot.generation())).await?;
        let (logs, gap) = layout::log_chain(logs);
        let names = std::iter::once(snapshot.name(set)).chain(logs);
        Ok(Objects {
            store: snapshot.store.unwrap_or(Id::from_u128(0)),
            objects: names.map(|name| self.object(name)).collect(),
            is_started: false,
            gap,
        })
    }

    /// A hint that names the backups which former nodes made of a per-node store. Backups know a
    /// node only by its ID, so its host name does not find them.
    pub(crate) async fn former_nodes_hint(&self, name: &str) -> Option<String> {
        let (shared, Some(_)) = StoreIdentity::split_name(name) else { return None };
        let Origin::Swarm(client) = &self.origin else { return None };
        let nodes = client.control().list_nodes(pb::ListRequest::default()).await.ok()?;
        let current = BTreeSet::from_iter(nodes.into_inner().nodes.into_iter().map(|it| it.id));
        let mut former = BTreeMap::new();
        for (_, snapshot) in self.snapshots() {
            if let Subject::Store(stored) = &snapshot.subject
                && let (label, Some(node)) = StoreIdentity::split_name(stored)
                && label == shared
                && !current.contains(node)
            {
                former.insert(stored, format!("{stored} (since {})", snapshot.time));
            }
        }
        let list = Vec::from_iter(former.into_values()).join(", ");
        (!list.is_empty()).then(|| format!("name a removed or replaced node by its ID: {list}"))
    }

    /// The name of the object with a volume's archive. `node` is a host name or an ID.
    pub(crate) fn volume(
        &self,
        name: &str,
        node: Option<&str>,
        at: Option<Time>,
    ) -> CliResult<String> {
        let copies = Vec::from_iter(self.snapshots().filter(|(_, it)| {
            let Subject::Volume(volume, id) = &it.subject else { return false };
            volume == name && node.is_none_or(|node| node == it.host || node == id.to_string())
        }));
        let hosts = BTreeSet::from_iter(copies.iter().map(|(_, it)| it.host.as_str()));
        if hosts.len() > 1 && node.is_none() {
            let hosts = Vec::from_iter(hosts).join(", ");
            return Err(CliError::new(format!("volume {name} has backups from {hosts}"))
                .hint("choose one with `--node`"));
        }
        let timely = copies.iter().filter(|(_, it)| at.is_none_or(|at| it.time <= at));
        let rank = |set: &str| self.sets.iter().rev().position(|(known, _)| known == set);
        let newest = timely.max_by_key(|(set, it)| (rank(set), it.ordinal));
        let oldest = copies.iter().map(|(_, it)| it.time).min();
        let (set, snapshot) = newest.ok_or_else(|| not_found(&format!("volume {name}"), oldest))?;
        Ok(snapshot.name(set))
    }

    /// The names of the objects with the blobs of a set.
    pub(crate) async fn blobs(&self, set: &str) -> CliResult<BTreeMap<Digest, String>> {
        let names = self.origin.list(layout::blobs(set)).await?.into_iter();
        Ok(names.filter_map(|name| Some((Blob::parse(set, &name)?.digest, name))).collect())
    }

    /// The header of the state in the object `name`.
    pub(crate) async fn header(&self, name: String) -> CliResult<StateHeader> {
        let object = self.object(name);
        blocking(move || Ok(object.open_state()?.0)).await
    }

    pub(crate) fn object(&self, name: String) -> Object {
        let (origin, key) = (self.origin.clone(), self.key.clone());
        Object { origin, key, tokio: Handle::current(), name, download: None }
    }
}

pub(crate) fn not_found(what: &str, oldest: Option<Time>) -> CliError {
    match oldest {
        Some(oldest) => CliError::new(format!("{what} has no backup from that time"))
            .hint(format!("its oldest backup is from {oldest}")),
        None => CliError::new(format!("{what} has no backup"))
            .hint("`skep backup status` lists what is backed up"),
    }
}

impl Origin {
    async fn list(&self, prefix: String) -> Result<Vec<String>> {
        match self {
            Self::Target(target) => target.list(&prefix).await,
            Self::Swarm(client) => {
                let request = pb::BackupObjectName { name: prefix };
                let pages = client.backups().list_backup_objects(request).await;
                let pages = pages.map_err(|status| from_status(&status))?.into_inner();
                let names = pages.map_ok(|page| page.names).try_concat().await;
                names.map_err(|status| from_status(&status))
            }
        }
    }

    async fn read(self, name: String) -> Result<ObjectStream> {
        match self {
            Self::Target(target) => target.read(&name).await,
            Self::Swarm(client) => {
                let chunks =
                    client.backups().read_backup_object(pb::BackupObjectName { name }).await;
                let chunks = chunks.map_err(|status| from_status(&status))?.into_inner();
                let chunks = chunks.map_err(|status| from_status(&status));
                Ok(chunks.map_ok(|chunk| Bytes::from(chunk.data)).boxed())
            }
        }
    }

    /// A store's name as backups have it: a per-node store's ends with the node's ID.
    async fn stored_name(&self, name: &str) -> CliResult<String> {
        match (self, StoreIdentity::split_name(name)) {
            (Self::Swarm(client), (shared, Some(node))) if node.parse::<Id<()>>().is_err() => {
                let node = client.control().get_node(pb::ByName { name: node.to_owned() }).await?;
                Ok(format!("{shared}@{}", node.into_inner().id))
            }
            _ => Ok(name.to_owned()),
        }
    }
}

impl Object {
    /// The plaintext. It blocks, and so does the reader.
    pub(crate) fn open(mut self) -> io::Result<Box<dyn Read + Send>> {
        let download = self.download.take().unwrap_or_else(|| self.start());
        let opened = self.key.decrypt(Box::new(download)).map_err(|error| {
            let message = format!("cannot read {}: {}", self.name, error.message);
            io::Error::other(Error { message, ..error })
        })?;
        Ok(Box::new(Named { plaintext: opened, name: self.name }))
    }

    /// The header of a state, and the file that follows it.
    pub(crate) fn open_state(self) -> io::Result<(StateHeader, impl BufRead)> {
        let mut plaintext = BufReader::new(self.open()?);
        Ok((StateHeader::read(&mut plaintext).map_err(io::Error::other)?, plaintext))
    }

    fn start(&self) -> Download {
        Download::start(&self.tokio, self.origin.clone().read(self.name.clone()))
    }
}

/// Names the object in errors, and makes sure that no truncation looks like its end.
struct Named {
    plaintext: Box<dyn Read + Send>,
    name: String,
}

impl Read for Named {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.plaintext.read(buffer);
        read.map_err(|error| io::Error::other(format!("cannot read {}: {error}", self.name)))
    }
}

impl Objects {
    /// The ID that the store had when these objects were uploaded.
    pub(crate) fn store(&self) -> Id<StoreRecord> {
        self.store
    }
}

impl Iterator for Objects {
    type Item = io::Result<Box<dyn Read + Send>>;

    fn next(&mut self) -> Option<Self::Item> {
        if std::mem::replace(&mut self.is_started, true) {
            let ahead = self.objects.iter_mut().take(PREFETCHED_MAX);
            for object in ahead.filter(|object| object.download.is_none()) {
                object.download = Some(object.start());
            }
        }
        match self.objects.pop_front() {
            Some(object) => Some(object.open()),
            None => self.gap.take().map(|gap| Err(io::Error::other(gap))),
        }
    }
}

pub(crate) fn read_text(path: &Path) -> CliResult<String> {
    let bytes = File::open(path).and_then(user_file::read_bounded);
    user_file::decode(&path.display(), &bytes.map_err(|error| CliError::io("open", path, &error))?)
}

pub(crate) fn read_key(path: &Path) -> CliResult<SecretKey> {
    if !path.exists() && is_key(&path.to_string_lossy()) {
        return Err(CliError::new("--key-file takes the name of a file, not the key itself")
            .hint("use the file that `skep backup keygen` wrote"));
    }
    SecretKey::parse(&read_text(path)?).map_err(|error| in_file("key", path, error))
}

/// Whether a value looks like a key, perhaps a mistyped one, and not like a file's name.
pub(crate) fn is_key(value: &str) -> bool {
    let is_random = |word: &str| word.len() > 40 && word.bytes().all(|b| b.is_ascii_alphanumeric());
    value.contains("AGE-SECRET-KEY-")
        || (!value.contains(['/', '.'])
            && (value.starts_with("age1") || value.split([' ', '\n', '-']).any(is_random)))
}

pub(crate) fn in_file(kind: &str, path: &Path, error: skep_api::Error) -> CliError {
    let message = format!("{kind} file {}: {}", path.display(), error.message);
    CliError { message, ..CliError::from(error) }
}
