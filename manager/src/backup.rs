//! The file of `skep swarm backup`: the swarm's state, and the images that are loaded or that
//! services need. Its key alone decrypts it. Continuous backups store the state in this format too.
//!
//! ```text
//! skep backup 2\n   the format
//! 56 bytes          encrypted: the last entry's index, the number of parts, the number of images
//! parts             each a 4-byte length and an encrypted chunk of the snapshot (`pb::Snapshot`)
//! images            the same with the chunks of each archive; an empty chunk terminates it
//! ```
//!
//! Encryption binds each part to its position, so none can be dropped, moved or substituted.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use bytes::Bytes;
use futures_util::stream;
use prost::Message;
use skep_api::{Digest, Error, ErrorKind, Id, Node, Result};
use skep_backup::Location;
use skep_images::ImageStore;
use skep_manager_core::backup::BackupSettings;
use skep_manager_core::{FEATURE_LEVEL, Store, View};
use skep_wire::pb;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio_util::io::StreamReader;
use zeroize::Zeroizing;

use crate::crypt::{Cipher, KEY_LEN, OVERHEAD_LEN, RecordLocation, random};
use crate::encode::{snapshot_from_pb, snapshot_to_pb};
use crate::level::{of_snapshot, too_old};
use crate::storage::blocking;

/// The magic bytes of all backups, and of this format.
const KIND: &[u8] = skep_api::SecretFormat::SWARM_BACKUP.prefix.as_bytes();
const FORM: &[u8] = b"skep backup 2\n";
const KEY_START: &str = skep_api::SecretFormat::SWARM_BACKUP_KEY.prefix;
const HEAD: RecordLocation = RecordLocation::Named("backup");
/// The encrypted index and the numbers of parts and images.
const HEAD_LEN: usize = OVERHEAD_LEN + 16;
/// The snapshot bytes per part: one per message, a quarter of its limit.
const PART_BYTES: usize = 1 << 20;
/// Limits the state's size, since it is assembled in memory like a snapshot.
const PARTS_MAX: u32 = 2048;

/// A backup's key.
pub(crate) struct BackupKey(Zeroizing<[u8; KEY_LEN]>);

impl BackupKey {
    /// A new one.
    pub(crate) fn fresh() -> Result<Self> {
        let bytes = random()
            .map_err(|e| Error::internal(format!("cannot generate random numbers: {e}")))?;
        Ok(Self(Zeroizing::new(bytes)))
    }

    /// Parses a key. The error does not repeat it.
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let read = || {
            let key = STANDARD_NO_PAD.decode(text.trim().strip_prefix(KEY_START)?).ok()?;
            Some(Self(Zeroizing::new(Zeroizing::new(key).as_slice().try_into().ok()?)))
        };
        read().ok_or_else(|| {
            Error::invalid("invalid backup key").hint(
                "a key looks like SKEPBACKUP-1-<43 characters>; `skep swarm backup` printed it",
            )
        })
    }

    /// The key as shown to users.
    pub(crate) fn reveal(&self) -> String {
        let mut text = String::from(KEY_START);
        STANDARD_NO_PAD.encode_string(self.0.as_slice(), &mut text);
        text
    }

    fn cipher(&self) -> Cipher {
        Cipher::new(&self.0, None)
    }
}

/// A backup that is being written, piece by piece.
pub(crate) struct Writing {
    cipher: Cipher,
    snapshot: Zeroizing<Vec<u8>>,
    index: u64,
    images: u32,
    next: Option<u32>,
}

impl Writing {
    /// Starts a backup of the state and `images` images.
    pub(crate) fn begin(view: &View, key: &BackupKey, images: usize) -> Self {
        let snapshot = Zeroizing::new(snapshot_to_pb(&view.snapshot()).encode_to_vec());
        let (index, images) = (view.version(), images as u32);
        Self { cipher: key.cipher(), snapshot, index, images, next: None }
    }

    fn parts(&self) -> u32 {
        self.snapshot.chunks(PART_BYTES).len() as u32
    }

    fn head(&self) -> io::Result<Vec<u8>> {
        let sealed = self.cipher.encrypt(HEAD, 16, |out| {
            out.extend_from_slice(&self.index.to_be_bytes());
            out.extend_from_slice(&self.parts().to_be_bytes());
            out.extend_from_slice(&self.images.to_be_bytes());
        });
        Ok([FORM, &sealed?].concat())
    }

    /// The next piece of an image's archive, once the state is written.
    pub(crate) fn image(&mut self, clear: &[u8]) -> io::Result<Vec<u8>> {
        let part = self.next.unwrap_or_default();
        self.next = Some(part + 1);
        self.part(part, clear)
    }

    fn part(&self, part: u32, clear: &[u8]) -> io::Result<Vec<u8>> {
        let place = RecordLocation::Chunk { index: self.index, part, parts: self.parts() };
        let sealed = self.cipher.encrypt(place, clear.len(), |out| out.extend_from_slice(clear))?;
        Ok([&(sealed.len() as u32).to_be_bytes()[..], &sealed].concat())
    }
}

/// The pieces of the state, in their order.
impl Iterator for Writing {
    type Item = io::Result<Vec<u8>>;

    fn next(&mut self) -> Option<Self::Item> {
        let Some(part) = self.next else {
            self.next = Some(0);
            return Some(self.head());
        };
        let clear = self.snapshot.chunks(PART_BYTES).nth(part as usize)?;
        let piece = self.part(part, clear);
        self.next = Some(part + 1);
        Some(piece)
    }
}

/// An opened backup. Its state is fully read; any images follow.
pub struct Backup {
    /// The state as a snapshot.
    pub(crate) snapshot: Zeroizing<Vec<u8>>,
    /// The same as a view.
    pub(crate) view: View,
    /// Has the restore remove the other nodes, or only the managers, and hold all tasks until the
    /// client has restored their data.
    pub rebuild: Option<pb::RebuildOptions>,
    /// Whether a restore keeps the credentials of which it cannot tell whether they were revoked.
    pub keeps_credentials: bool,
    images: u32,
    rest: BackupReader,
}

/// The credentials of the swarm's newest state, if the client could read them.
pub(crate) fn newest_credentials(rebuild: &pb::RebuildOptions) -> Option<BTreeSet<Digest>> {
    let digests = Some(&rebuild.credentials).filter(|all| !all.is_empty())?;
    digests.iter().map(|digest| digest.parse().ok()).collect()
}

/// Whether backups continue: only if the command named their target.
pub(crate) fn continues(rebuild: &pb::RebuildOptions, settings: &BackupSettings) -> bool {
    let own = Location::parse(&settings.target, &settings.endpoint, "").ok();
    Location::parse(&rebuild.target, &rebuild.endpoint, "").is_ok_and(|named| Some(named) == own)
}

/// The unread rest of a backup.
struct BackupReader {
    file: Box<dyn AsyncRead + Send + Unpin>,
    cipher: Cipher,
    index: u64,
    parts: u32,
    next: u32,
    /// Whether a part could not be read.
    is_damaged: bool,
}

impl BackupReader {
    /// The next part; none if it can't be read.
    async fn part(&mut self) -> Option<Zeroizing<Vec<u8>>> {
        let part = self.read().await;
        self.is_damaged |= part.is_none();
        part
    }

    async fn read(&mut self) -> Option<Zeroizing<Vec<u8>>> {
        let length = self.file.read_u32().await.ok()? as usize;
        if length > PART_BYTES + OVERHEAD_LEN {
            return None;
        }
        let mut sealed = vec![0; length];
        self.file.read_exact(&mut sealed).await.ok()?;
        let place = RecordLocation::Chunk { index: self.index, part: self.next, parts: self.parts };
        self.next += 1;
        self.cipher.decrypt(place, &sealed).ok()
    }
}

impl Backup {
    /// Opens a backup with its key.
    pub async fn open(
        mut file: impl AsyncRead + Send + Unpin + 'static,
        key: &str,
    ) -> Result<Self> {
        let cipher = BackupKey::parse(key)?.cipher();
        let mut form = Vec::new();
        // A read error counts as the end of the file.
        let _ = (&mut file).take(FORM.len() as u64).read_to_end(&mut form).await;
        if form != FORM {
            return Err(foreign(&form));
        }
        let mut head = [0; HEAD_LEN];
        file.read_exact(&mut head).await.map_err(|_| damaged("its head"))?;
        let head = cipher.decrypt(HEAD, &head).map_err(|_| wrong_key())?;
        let mut head = head.as_slice();
        let index = head.read_u64().await.map_err(|_| damaged("its head"))?;
        let parts = head.read_u32().await.map_err(|_| damaged("its head"))?;
        let images = head.read_u32().await.map_err(|_| damaged("its head"))?;
        if parts > PARTS_MAX {
            return Err(Error::invalid(format!(
                "the backup's state has {parts} MiB; the limit is {PARTS_MAX} MiB"
            )));
        }
        let mut rest =
            BackupReader { file: Box::new(file), cipher, index, parts, next: 0, is_damaged: false };
        // Memory follows the parts that arrive, not the number that the header claims.
        let mut pieces = Vec::new();
        for part in 1..=parts {
            let clear = rest.part().await;
            let clear = clear.ok_or_else(|| damaged(&format!("part {part} of {parts}")))?;
            pieces.push(clear);
        }
        let mut snapshot = Zeroizing::new(Vec::with_capacity(pieces.iter().map(|p| p.len()).sum()));
        pieces.into_iter().for_each(|piece| snapshot.extend_from_slice(&piece));
        let (snapshot, view) = blocking(move || read(&snapshot).map(|v| (snapshot, v))).await?;
        Ok(Self { snapshot, view, rebuild: None, keeps_credentials: false, images, rest })
    }

    /// Loads its images. A failure does not invalidate the state.
    pub async fn load_images(&mut self, store: &ImageStore) -> Result<()> {
        for image in 1..=self.images {
            let pieces = stream::unfold(&mut self.rest, |rest| async move {
                let piece = rest.part().await.map(|part| Bytes::copy_from_slice(&part));
                let piece = piece.ok_or_else(|| io::Error::from(io::ErrorKind::InvalidData));
                let is_last = piece.as_ref().is_ok_and(Bytes::is_empty);
                (!is_last).then_some((piece, rest))
            });
            let loaded = store.load_archive(StreamReader::new(pin!(pieces))).await;
            if self.rest.is_damaged {
                return Err(damaged(&format!("image {image} of {}", self.images)));
            }
            loaded?;
        }
        match self.rest.file.read(&mut [0]).await {
            Ok(0) => Ok(()),
            _ => Err(damaged("its end")),
        }
    }

    /// The addresses of the swarm's managers.
    pub fn managers(&self) -> Vec<String> {
        let members = self.view.nodes().filter_map(|node| node.seat.as_ref());
        members.map(|seat| seat.addr.clone()).collect()
    }

    /// The manager that had this address. Its new holder replaces it and gets its tasks.
    pub fn manager_at(&self, ip: IpAddr) -> Option<Id<Node>> {
        let is_there = |node: &&Node| {
            node.seat.as_ref().is_some_and(|seat| {
                let advertised = seat.addr.parse::<SocketAddr>().map(|addr| addr.ip());
                advertised.or_else(|_| node.status.addr.parse()) == Ok(ip)
            })
        };
        self.view.nodes().find(is_there).map(|node| node.id)
    }
}

fn read(snapshot: &[u8]) -> Result<View> {
    let needed = of_snapshot(snapshot);
    if needed > FEATURE_LEVEL {
        return Err(too_old(needed, FEATURE_LEVEL));
    }
    let unreadable = |why: &dyn std::fmt::Display| damaged(&format!("its content ({why})"));
    let state = pb::Snapshot::decode(snapshot).map_err(|e| unreadable(&e))?;
    let state = snapshot_from_pb(state).map_err(|e| unreadable(&e))?;
    Ok(Store::restore(state).map_err(|e| unreadable(&e))?.view())
}

fn foreign(file: &[u8]) -> Error {
    let version = file.strip_prefix(KIND).and_then(|rest| rest.split(|byte| *byte == b'\n').next());
    match version.map(String::from_utf8_lossy) {
        Some(version) if version.len() < 10 => Error::new(
            ErrorKind::FailedPrecondition,
            format!("the backup has format {version}, but this version of Skep reads format 2"),
        )
        .hint("restore it with the version of Skep that wrote it"),
        _ => Error::invalid("the file is not a swarm backup")
            .hint("`skep swarm backup FILE` writes one"),
    }
}

fn wrong_key() -> Error {
    Error::new(ErrorKind::PermissionDenied, "the key cannot decrypt this backup").hint(
        "use the key that `skep swarm backup` printed for this backup, or that was given with \
         --key-file",
    )
}

fn damaged(what: &str) -> Error {
    let message = format!("the backup is damaged or truncated: {what} can't be read");
    Error::new(ErrorKind::FailedPrecondition, message)
        .hint("nothing was restored; use another copy of the file, or an older backup")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use skep_api::{Config, ConfigSpec, Meta, NodeRole, NodeSpec, RaftSeat, Time};
    use skep_manager_core::{Change, Entry, Object};

    use super::*;

    /// Three parts' worth of configs, and a manager.
    fn view() -> View {
        let mut store = Store::new();
        let manager = Node {
            id: Id::from_u128(7),
            meta: Meta::default(),
            spec: NodeSpec::default(),
            description: Default::default(),
            status: Default::default(),
            role: NodeRole::Manager,
            seat: Some(RaftSeat { raft_id: 1, addr: "192.0.2.1:2377".to_owned() }),
        };
        let mut objects = vec![Object::Node(manager)];
        objects.extend((0..5_u8).map(|n| {
            let data = Arc::new(vec![n; 500_000]);
            let spec = ConfigSpec { name: format!("c{n}"), labels: BTreeMap::new(), data };
            Object::Config(Config { id: Id::from_u128(n.into()), meta: Meta::default(), spec })
        }));
        let created = objects.into_iter().map(Change::Create);
        let changes = created.chain([Change::Level(FEATURE_LEVEL)]).collect();
        store.apply(41, &Entry { time: Time::from_secs(1), changes }).expect("applies");
        store.view()
    }

    #[tokio::test]
    async fn the_size_that_a_header_claims_is_limited() {
        let key = BackupKey::fresh().expect("a key");
        for (parts, reason) in [(PARTS_MAX, "part 1 of 2048"), (u32::MAX, "limit is 2048 MiB")] {
            let head = [&[0; 8][..], &parts.to_be_bytes(), &[0; 4]].concat();
            let head = key.cipher().encrypt(HEAD, 16, |out| out.extend(head)).expect("encrypted");
            let opened = open(&[FORM, &head].concat(), &key.reveal()).await;
            let error = opened.map(drop).expect_err("rejected");
            assert!(error.message.contains(reason), "{error}");
        }
    }

    #[test]
    fn a_backup_with_a_damaged_record_is_refused() {
        let mut snapshot = view().snapshot();
        snapshot.objects.push(crate::storage::tests::damaged_settings());
        let bytes = snapshot_to_pb(&snapshot).encode_to_vec();
        let error = read(&bytes).map(drop).expect_err("refused");
        assert!(error.message.contains("record `settings/swarm` is damaged"), "{error}");
    }

    #[test]
    fn a_rebuild_without_credentials_does_not_know_the_newest() {
        let mut rebuild = pb::RebuildOptions::default();
        assert_eq!(newest_credentials(&rebuild), None);
        let digests = [1, 2].map(|byte| Digest([byte; 32]));
        rebuild.credentials.extend(digests.iter().map(Digest::to_string));
        assert_eq!(newest_credentials(&rebuild), Some(digests.into()));
    }

    #[test]
    fn backups_continue_only_to_the_named_target() {
        let mut settings = BackupSettings::default();
        (settings.target, settings.endpoint) = ("s3://b/p".into(), "https://a.test".into());
        for (target, endpoint, expected) in [
            ("s3://b/p/", "https://a.test", true),
            ("s3://b/p", "https://b.test", false),
            ("/copy", "", false),
            ("", "", false),
        ] {
            let (target, endpoint) = (target.to_owned(), endpoint.to_owned());
            let rebuild = pb::RebuildOptions { target, endpoint, ..Default::default() };
            assert_eq!(continues(&rebuild, &settings), expected, "{rebuild:?}");
        }
    }

    fn written(key: &BackupKey) -> Vec<u8> {
        Writing::begin(&view(), key, 0).collect::<io::Result<Vec<_>>>().expect("sealed").concat()
    }

    async fn open(file: &[u8], key: &str) -> Result<Backup> {
        let mut opened = Backup::open(io::Cursor::new(file.to_vec()), key).await?;
        let dir = tempfile::tempdir().expect("a directory");
        opened.load_images(&crate::tests::store(dir.path())).await.map(|()| opened)
    }

    async fn refused(file: &[u8], key: &str) -> String {
        let error = open(file, key).await.err().expect("refused");
        assert!(error.hint.is_some(), "{error}");
        error.message
    }

    #[tokio::test]
    async fn a_backup_has_all_that_was_stored_and_shows_nothing_of_it() {
        let key = BackupKey::fresh().expect("a key");
        let file = written(&key);
        assert!(!file.windows(32).any(|window| window == [3; 32]), "it is sealed");
        let text = key.reveal();
        assert_eq!(text.len(), "SKEPBACKUP-1-".len() + 43);
        let opened = open(&file, &format!("{text}\n")).await.expect("opens");
        assert_eq!(opened.view.snapshot(), view().snapshot());
        assert_eq!(opened.managers(), ["192.0.2.1:2377"]);
        let at = |ip: &str| opened.manager_at(ip.parse().expect("an address"));
        assert_eq!((at("192.0.2.1"), at("192.0.2.2")), (Some(Id::from_u128(7)), None));
    }

    #[tokio::test]
    async fn a_wrong_key_a_damaged_file_and_something_else_are_distinguished() {
        let (key, other) = (BackupKey::fresh().expect("a key"), BackupKey::fresh().expect("a key"));
        let (file, text) = (written(&key), key.reveal());
        assert_eq!(refused(&file, &other.reveal()).await, "the key cannot decrypt this backup");
        assert_eq!(refused(&file, "SWMKEY-1-x").await, "invalid backup key");
        for other in [&b"photo"[..], b"", &[0xff; 99]] {
            assert_eq!(refused(other, &text).await, "the file is not a swarm backup");
        }
        assert!(refused(b"skep backup 3\nabc", &text).await.starts_with("the backup has format 3"));
        let mut changed = file.clone();
        changed[FORM.len() + HEAD_LEN + PART_BYTES + 200] ^= 1;
        let part = |n| format!("the backup is damaged or truncated: part {n} of 3 can't be read");
        assert_eq!(refused(&changed, &text).await, part(2));
        assert_eq!(refused(&file[..file.len() - 1], &text).await, part(3));
        assert_eq!(refused(&file[..FORM.len() + HEAD_LEN], &text).await, part(1));
        assert!(refused(&[&file[..], b"x"].concat(), &text).await.contains("its end"));
    }

    #[test]
    fn a_backup_of_a_later_feature_level_is_refused() {
        let level = FEATURE_LEVEL + 1;
        let later = pb::Snapshot { level, ..snapshot_to_pb(&view().snapshot()) };
        let error = read(&later.encode_to_vec()).map(drop).expect_err("refused");
        assert!(error.message.contains(&format!("feature level {level}")), "{error}");
    }
}
