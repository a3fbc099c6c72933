//! Finds, downloads and decrypts backups, through the leader or straight from the target.

mod archive;
mod fallback;
pub(crate) mod key_paths;
mod lineage;
mod manifest;
mod moves;
mod order;
mod time;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt};
use skep_api::{Digest, Error, ErrorKind, Id, Result, StoreIdentity, StoreRecord, Time};
use skep_backup::layout::{self, Blob, Snapshot, Subject};
use skep_backup::{
    Catalog, Credentials, Location, Manifest, ObjectStream, SecretKey, StateHeader, Target,
};
use skep_wire::{from_status, pb};
use tokio::runtime::Handle;

pub(crate) use self::fallback::{OLDER_TRIED_MAX, with_usable};
pub(crate) use self::moves::displaced;
pub(crate) use self::time::{span_seconds, time, with_age};
use crate::args::BackupTarget;
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::transfer::{Download, blocking};
use crate::user_file::read_text;
use crate::{ago, node_api, out, warnings};

/// The logs that are downloaded at once. Most are small, so each costs one round trip.
const PREFETCHED_MAX: usize = 8;

/// The backups of one swarm, and the key to them.
pub(crate) struct Source {
    origin: Origin,
    key: SecretKey,
    /// The swarm's set, and then those that it was restored from.
    sets: Vec<(String, Catalog)>,
    manifests: BTreeMap<String, Manifest>,
    /// The IDs of the swarm's tenants. The data of a removed one must not reach its successor.
    pub(crate) tenants: BTreeSet<String>,
    pub(crate) interruption: Interruption,
    /// In a rebuild, the data that waits, so that an error's command can name its new node.
    pub(crate) pending: Vec<pb::PendingRestore>,
}

/// Whether a read has failed for a reason that says nothing about the backup, such as a cut
/// download. It is recorded at the source, because decryption and importers report only texts.
#[derive(Clone, Default)]
pub(crate) struct Interruption(Arc<AtomicBool>);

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
    interruption: Interruption,
}

/// The plaintext of a store's snapshot, and then of each of its logs. Every call blocks.
pub(crate) struct Objects {
    /// The ID that the store had when these objects were uploaded.
    pub(crate) store: Id<StoreRecord>,
    /// When the generation began.
    pub(crate) began: Time,
    objects: VecDeque<Object>,
    /// Whether the snapshot has been returned. No log waits on a connection while it is read.
    is_started: bool,
    /// Why the logs end early.
    gap: Option<Error>,
}

impl Source {
    fn new(origin: Origin, key: SecretKey) -> Self {
        let (sets, manifests, tenants, interruption, pending) = Default::default();
        Self { origin, key, sets, manifests, tenants, interruption, pending }
    }

    /// The backups of the swarm that `client` is connected to, in the sets that the key opens.
    pub(crate) async fn of_swarm(client: &Client, key_file: &Path) -> CliResult<Self> {
        let mut source = Self::with_key(client, read_key(key_file)?).await?;
        source.drop_foreign_sets().await?;
        Ok(source)
    }

    /// The swarm's backups, for listing only.
    pub(crate) async fn without_key(client: &Client) -> CliResult<Self> {
        Self::with_key(client, SecretKey::generate()).await
    }

    /// All sets of the swarm, whether or not the key opens them.
    pub(crate) async fn with_key(client: &Client, key: SecretKey) -> CliResult<Self> {
        let request = pb::GetBackupStatusRequest::default();
        let status = client.backups().get_backup_status(request).await?.into_inner();
        if status.set.is_empty() {
            return Err(CliError::new("this swarm has no continuous backups")
                .hint("enable them with `skep backup enable`"));
        }
        let mut source = Self::new(Origin::Swarm(client.clone()), key);
        source.tenants = status.tenants.into_iter().collect();
        source.add_sets([vec![status.set], status.earlier_sets].concat()).await?;
        Ok(source)
    }

    /// One set of a target. [`Self::follow`] adds what its state says.
    pub(crate) async fn of_target(target: &Target, key: &SecretKey, set: &str) -> CliResult<Self> {
        target.check_set(set).await?;
        let mut source = Self::new(Origin::Target(target.clone()), key.clone());
        source.add_sets(vec![set.to_owned()]).await?;
        Ok(source)
    }

    /// Adopts the tenants and the earlier sets of a state.
    pub(crate) async fn follow(&mut self, header: &StateHeader) -> CliResult<()> {
        self.tenants.clone_from(&header.tenants);
        self.add_sets(header.earlier_sets.clone()).await?;
        self.drop_foreign_sets().await
    }

    /// If the key opens no set, all stay, and reading reports the wrong key.
    async fn drop_foreign_sets(&mut self) -> CliResult<()> {
        if self.sets.len() == 1 {
            return Ok(());
        }
        let mut foreign = Vec::new();
        for (set, catalog) in &self.sets {
            // One damaged header also looks like another key.
            let samples = catalog.all().flatten().take(2);
            let samples = Vec::from_iter(samples.map(|it| self.object(it.name(set))));
            if !samples.is_empty()
                && blocking(move || Ok(samples.iter().all(Object::is_foreign))).await?
            {
                foreign.push(set.clone());
            }
        }
        if foreign.len() < self.sets.len() {
            if foreign.contains(&self.sets[0].0) {
                out::warn(warnings::former_key());
            } else if !foreign.is_empty() {
                out::warn(warnings::other_key());
            }
            self.sets.retain(|(set, _)| !foreign.contains(set));
        }
        Ok(())
    }

    /// The public half of the key.
    pub(crate) fn recipient(&self) -> String {
        self.key.public().to_string()
    }

    /// The swarm's own set.
    pub(crate) fn own(&self) -> (&str, &Catalog) {
        (&self.sets[0].0, &self.sets[0].1)
    }

    /// The newest snapshot of a subject that began by `at`, and its set.
    pub(crate) fn find(&self, subject: &Subject, at: Option<Time>) -> Option<(&str, &Snapshot)> {
        self.until(at).find(|(_, snapshot)| snapshot.subject == *subject)
    }

    /// Like [`Self::snapshots`], for those that began by `at` and that a restore to it may use.
    pub(crate) fn until(&self, at: Option<Time>) -> impl Iterator<Item = (&str, &Snapshot)> {
        let order = at.and_then(|at| {
            order::last_position(self.snapshots().map(|it| (it.1.time, self.position(it))), at)
        });
        self.snapshots().filter(move |it| {
            self.undo_for(*it, at).unwrap_or_else(|| {
                at.is_none_or(|at| it.1.time <= at && Some(self.position(*it)) <= order)
            })
        })
    }

    /// The place of a snapshot in the order of uploads, which depends on no clock.
    pub(crate) fn position(&self, (set, snapshot): (&str, &Snapshot)) -> (Option<usize>, u64) {
        (self.sets.iter().rev().position(|(known, _)| known == set), snapshot.ordinal)
    }

    /// Refuses a time that is later than both the clock and the newest backup.
    pub(crate) fn check_time(&self, at: Option<Time>) -> CliResult<()> {
        let latest = self.snapshots().map(|(_, it)| it.time).fold(ago::now(), Time::max);
        match at.filter(|at| *at > latest) {
            Some(at) => Err(CliError::new(format!(
                "--to {at} is in the future: it is later than the clock and the newest backup"
            ))
            .hint("check the time zone, or leave out `--to` to restore the newest backup")),
            None => Ok(()),
        }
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
        let (set, snapshot) = self.generation(&subject, at).await?.ok_or_else(|| {
            let oldest = self.snapshots().filter(|(_, it)| it.subject == subject).last();
            not_found(&format!("store {name}"), oldest.map(|(_, it)| it.time))
        })?;
        self.check_choice((set, snapshot), StoreIdentity::split_name(name).1, at)?;
        let (logs, gap) = self.log_chain(set, snapshot).await?;
        let names = std::iter::once(snapshot.name(set)).chain(logs);
        Ok(Objects {
            store: snapshot.store.unwrap_or(Id::from_u128(0)),
            objects: names.map(|name| self.object(name)).collect(),
            began: snapshot.time,
            is_started: false,
            gap,
        })
    }

    /// Like [`Self::find`]. A later generation that a slow clock has dated is used if one of its
    /// logs shows that it existed at that time.
    async fn generation(
        &self,
        store: &Subject,
        at: Option<Time>,
    ) -> CliResult<Option<(&str, &Snapshot)>> {
        let found = self.find(store, at);
        let (Some(at), Some(earlier)) = (at, found) else { return Ok(found) };
        let series = self.snapshots().filter(|(_, it)| it.subject == *store && it.time <= at);
        for (set, snapshot) in series.take_while(|it| *it != earlier) {
            let end = self.log_times(earlier.0, earlier.1).await?.0.pop().unwrap_or(earlier.1.time);
            if self.log_times(set, snapshot).await?.0.iter().any(|it| (end..=at).contains(it)) {
                return Ok(Some((set, snapshot)));
            }
        }
        Ok(found)
    }

    /// The times of a generation's logs, and why they end early.
    pub(crate) async fn log_times(
        &self,
        set: &str,
        snapshot: &Snapshot,
    ) -> CliResult<(Vec<Time>, Option<Error>)> {
        let (logs, gap) = self.log_chain(set, snapshot).await?;
        Ok((logs.iter().filter_map(|name| Some(layout::parse_log(name)?.1)).collect(), gap))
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

    /// The snapshot of a volume, and its set. `node` is a host name or an ID.
    pub(crate) fn find_volume(
        &self,
        name: &str,
        node: Option<&str>,
        at: Option<Time>,
    ) -> CliResult<(&str, &Snapshot)> {
        let copies = Vec::from_iter(self.snapshots().filter(|(set, it)| {
            let Subject::Volume(volume, id) = &it.subject else { return false };
            volume == name
                && self.undo_for((set, it), at) != Some(false)
                && node.is_none_or(|node| node == it.host || node == id.to_string())
        }));
        let hosts = BTreeSet::from_iter(copies.iter().map(|(_, it)| it.host.as_str()));
        if hosts.len() > 1 && node.is_none() {
            let hosts = Vec::from_iter(hosts).join(", ");
            return Err(CliError::new(format!("volume {name} has backups from {hosts}"))
                .hint("name one as NAME@HOST, or with `--node` in `skep backup export-volume`"));
        }
        let timely = self.until(at).filter(|it| copies.contains(it));
        let newest = timely.max_by_key(|it| self.position(*it));
        let oldest = copies.iter().map(|(_, it)| it.time).min();
        let found = newest.ok_or_else(|| not_found(&format!("volume {name}"), oldest))?;
        self.check_choice(found, node, at).map(|()| found)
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

    /// Reads the whole state in the object `name`.
    pub(crate) async fn stacks(
        &self,
        name: String,
    ) -> CliResult<(StateHeader, Vec<pb::BackedUpStack>)> {
        let object = self.object(name);
        let (header, state) = blocking(move || {
            let ((header, mut file), mut state) = (object.open_state()?, Vec::new());
            file.read_to_end(&mut state)?;
            Ok((header, state))
        })
        .await?;
        let stacks = Box::pin(node_api::saved_stacks(state, &header.key)).await?;
        Ok((header, stacks))
    }

    pub(crate) fn object(&self, name: String) -> Object {
        let (origin, key) = (self.origin.clone(), self.key.clone());
        let interruption = self.interruption.clone();
        Object { origin, key, tokio: Handle::current(), name, download: None, interruption }
    }
}

impl Interruption {
    pub(crate) fn record(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    pub(crate) fn clear(&self) {
        self.0.store(false, Ordering::Relaxed);
    }

    pub(crate) fn has_occurred(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

pub(crate) fn open_target(
    args: &BackupTarget,
    credentials_file: Option<&Path>,
) -> CliResult<Target> {
    let endpoint = args.endpoint.as_deref().unwrap_or_default();
    let region = args.region.as_deref().unwrap_or_default();
    let location = Location::parse(&args.target, endpoint, region)?;
    let credentials = match (credentials_file, location.directory()) {
        (Some(_), Some(_)) => {
            return Err(CliError::new("--credentials-file applies only to an `s3://` target"));
        }
        (None, Some(_)) => None,
        (Some(file), None) => {
            let parsed = Credentials::parse(read_text(file)?.as_bytes());
            Some(parsed.map_err(|error| in_file("credentials", file, error))?)
        }
        (None, None) => Some(Credentials::from_env().ok_or_else(|| {
            CliError::new("a bucket needs credentials").hint(
                "add `--credentials-file FILE`, or set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
            )
        })?),
    };
    Ok(Target::open(&location, credentials.as_ref())?)
}

pub(crate) fn not_found(what: &str, oldest: Option<Time>) -> CliError {
    match oldest {
        Some(oldest) => CliError::new(format!("{what} has no backup from that time"))
            .hint(format!("its oldest backup is from {oldest}")),
        None => CliError::new(format!("{what} has no backup"))
            .hint("`skep backup ls` lists what can be restored"),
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
        Ok(Box::new(Named { plaintext: self.decrypt()?, name: self.name }))
    }

    fn decrypt(&mut self) -> io::Result<Box<dyn Read + Send>> {
        let download = self.download.take().unwrap_or_else(|| self.start());
        self.key.decrypt(Box::new(download)).map_err(|error| {
            let message = format!("cannot read {}: {}", self.name, error.message);
            io::Error::other(Error { message, ..error })
        })
    }

    /// The header of a state, and the file that follows it.
    pub(crate) fn open_state(self) -> io::Result<(StateHeader, impl BufRead)> {
        let mut plaintext = BufReader::new(self.open()?);
        Ok((StateHeader::read(&mut plaintext).map_err(io::Error::other)?, plaintext))
    }

    /// Whether it is encrypted to another key. It blocks.
    fn is_foreign(&self) -> bool {
        let opened = self.key.decrypt(Box::new(self.start()));
        opened.is_err_and(|error| error.kind == ErrorKind::PermissionDenied)
    }

    fn start(&self) -> Download {
        let interruption = self.interruption.clone();
        let record = move |error: &Error| {
            if error.kind != ErrorKind::NotFound {
                interruption.record();
            }
        };
        let read = self.origin.clone().read(self.name.clone());
        Download::start(&self.tokio, async move {
            let pieces: Result<ObjectStream> = read.await.inspect_err(&record);
            pieces.map(|pieces| pieces.inspect_err(record).boxed())
        })
    }
}

/// Names the object in errors, and makes sure that no truncation looks like its end.
struct Named {
    plaintext: Box<dyn Read + Send>,
    name: String,
}

impl Read for Named {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.plaintext.read(buffer).map_err(|error| unreadable(&self.name, &error))
    }
}

fn unreadable(name: &str, error: &io::Error) -> io::Error {
    // These kinds come from decoding. A failed `Download` has the kind `Other`.
    let reason = match error.kind() {
        io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => {
            "the backup is damaged or truncated".to_owned()
        }
        _ => error.to_string(),
    };
    io::Error::other(format!("cannot read {name}: {reason}"))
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

pub(crate) fn read_key(path: &Path) -> CliResult<SecretKey> {
    if !path.exists() && is_key(&path.to_string_lossy()) {
        return Err(CliError::new("--key-file takes the name of a file, not the key itself")
            .hint("use the file that `skep backup keygen` wrote"));
    }
    let key = SecretKey::parse(&read_text(path)?).map_err(|error| in_file("key", path, error))?;
    key_paths::remember(path, &key);
    Ok(key)
}

/// Whether a value looks like a key, perhaps a mistyped one, and not like a file's name.
pub(crate) fn is_key(value: &str) -> bool {
    let is_random = |word: &str| word.len() > 40 && word.bytes().all(|b| b.is_ascii_alphanumeric());
    value.contains(skep_api::SecretFormat::BACKUP_KEY.prefix)
        || (!value.contains(['/', '.'])
            && (value.starts_with("age1") || value.split([' ', '\n', '-']).any(is_random)))
}

pub(crate) fn in_file(kind: &str, path: &Path, error: skep_api::Error) -> CliError {
    let message = format!("{kind} file {}: {}", path.display(), error.message);
    CliError { message, ..CliError::from(error) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_is_named_and_a_failed_download_is_not_called_damage() {
        let key = SecretKey::generate();
        let mut encryptor = key.public().encryptor().unwrap();
        let start = encryptor.push(&vec![7; 100_000]).unwrap();
        let end = encryptor.finish().unwrap();
        let tokio = tokio::runtime::Runtime::new().unwrap();
        let read = |rest: Result<Vec<u8>>| {
            let pieces: ObjectStream = futures_util::stream::iter([rest.map(Bytes::from)]).boxed();
            let rest = Download::start(tokio.handle(), std::future::ready(Ok(pieces)));
            let object = Read::chain(io::Cursor::new(start.clone()), rest);
            let plaintext = key.decrypt(Box::new(object)).unwrap();
            let mut named = Named { plaintext, name: "a/1".to_owned() };
            io::copy(&mut named, &mut io::sink()).map_err(|error| error.to_string())
        };

        assert_eq!(read(Ok(end.clone())), Ok(100_000));
        for rest in [Vec::new(), end[..end.len() - 20].to_vec(), vec![0; end.len()]] {
            let error = read(Ok(rest)).unwrap_err();
            assert_eq!(error, "cannot read a/1: the backup is damaged or truncated");
        }
        let cut = read(Err(Error::new(ErrorKind::Unavailable, "timed out"))).unwrap_err();
        assert_eq!(cut, "cannot read a/1: timed out");
    }
}
