//! Uploads the swarm's state and its images: at each interval, and soon after users change it. A
//! store's backup is of no use without a state that knows the store.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;

use skep_api::{Digest, Error, Result};
use skep_backup::layout::{self, Blob, Owner, Subject};
use skep_backup::{Checksum, Encryptor, ObjectWriter, StateHeader, StateImage};
use skep_manager_core::backup::{self, BackupSettings, StatePacing};
use skep_manager_core::{StoreName, View};
use tokio::io::AsyncReadExt;
use tokio::time::Instant;
use zeroize::Zeroizing;

use super::session::{Activity, Session};
use super::{Backups, RETRY_AFTER, coverage, disabled, last_flush, last_request};
use crate::backup::{BackupKey, Writing};
use crate::images::{self, Needed};
use crate::storage::blocking;

/// The pause between two looks at the state, which lets a deploy's writes go into one backup.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// After an upload, the next one waits this many times as long as that one took.
const PAUSE_FACTOR: u32 = 10;
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(300);
/// How much of a blob is read at once.
const PIECE_BYTES: usize = 256 << 10;

/// Encrypts an object on its way to the target.
struct Encrypting {
    encryptor: Box<Encryptor>,
    writer: ObjectWriter,
    sum: Checksum,
}

/// The blobs in the set, and the marks of the unused ones.
struct Stored {
    blobs: Vec<Blob>,
    marks: Vec<(Digest, u64)>,
}

impl Backups {
    pub(super) async fn upload_states(&self, session: &Session) -> Infallible {
        let mut moved = self.group.reader().watch();
        let (mut pacing, began) = (StatePacing::default(), Instant::now());
        loop {
            moved.borrow_and_update();
            let (next, interval) = {
                let view = self.view();
                let settings = BackupSettings::active(&view);
                let last = session.newest(&Subject::State).map(|state| state.time);
                let is_due = settings.is_some_and(|settings| settings.is_due(last, self.date()));
                let interval = settings.map_or(PAUSE_MAX, BackupSettings::interval);
                (
                    settings.and_then(|_| pacing.next_upload(&view, is_due, began.elapsed())),
                    interval,
                )
            };
            if let Some(next) = next {
                let outcome = Box::pin(self.upload_state(session)).await;
                let pause = match session.note(Activity::State, outcome) {
                    Ok(took) => {
                        pacing = next;
                        (took * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX).min(interval)
                    }
                    Err(_) => RETRY_AFTER,
                };
                tokio::time::sleep(pause).await;
            } else {
                tokio::select! {
                    _ = tokio::time::timeout(interval / 20, moved.changed()) => {}
                    () = session.state_due.notified() => {}
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Uploads the missing blobs, and then the state. Returns the time that the state took.
    async fn upload_state(&self, session: &Session) -> Result<Duration> {
        // A deposed leader's state must not become the newest.
        self.group.read().await?;
        let snapshot = session.begin(Subject::State, || self.date());
        let view = self.view();
        session.target.check_set(&session.set).await?;
        let mut stored = Stored::list(session).await?;
        let Needed { held, mut missing } = images::needed(&self.group, &self.images, &view).await;
        let mut header = describe(&view)?;
        for (digest, owner) in held {
            let named = view.images().filter(|image| image.info.digest == digest);
            let names = Vec::from_iter(named.map(|image| image.name.clone()));
            match self.upload_image(session, &mut stored, digest, &owner).await? {
                Some(blobs) => header.images.push(StateImage::new(digest, names, blobs)),
                None => missing.push(names.first().cloned().unwrap_or_else(|| digest.to_string())),
            }
        }
        let blobs = header.images.iter().flat_map(|image| image.blobs.keys().copied());
        let needed = BTreeSet::from_iter(blobs);
        stored.revive(session, &needed, snapshot.ordinal).await?;

        let request = last_flush(&view);
        let mut contents =
            coverage::contents(&view, |node| view.volumes_on(node.id).into_keys().collect());
        let chosen = header.volumes.iter().map(|(name, node)| Subject::Volume(name.clone(), *node));
        contents.extend(chosen.map(|subject| (subject, None)));
        let began = Instant::now();
        let key = BackupKey::fresh()?;
        header.key = key.reveal();
        let mut object =
            Encrypting::new(session, session.target.create(&snapshot.name(&session.set))?)?;
        object.write(&Zeroizing::new(header.encode())).await?;
        for piece in blocking(move || Writing::begin(&view, &key, 0)).await {
            object.write(&piece.map_err(|error| Error::internal(error.to_string()))?).await?;
        }
        self.group.read().await?;
        let sum = object.finish().await?;
        let (ordinal, took) = (snapshot.ordinal, began.elapsed());
        session.add(snapshot, sum, request);
        session.known.lock().coverage.in_state = contents;
        session.known.lock().missing_images = missing;
        let expired = self.expire_blobs(session, stored, &needed, ordinal).await;
        // The state is stored, and the status shows this failure.
        let _ = session.note(Activity::Images, expired);
        Ok(took)
    }

    /// Uploads the blobs of an image that the set lacks, and returns the sizes of all. The result
    /// is `None` if this manager's copy is gone or damaged.
    async fn upload_image(
        &self,
        session: &Session,
        stored: &mut Stored,
        image: Digest,
        owner: &Owner,
    ) -> Result<Option<BTreeMap<Digest, u64>>> {
        let mut sizes = BTreeMap::new();
        for digest in self.images.all_blobs_of(&image) {
            let Some(path) = self.images.blob(&digest) else { return Ok(None) };
            let Ok(file) = tokio::fs::File::open(&path).await else { return Ok(None) };
            let unreadable = |error| Error::internal(format!("{}: {error}", path.display()));
            sizes.insert(digest, file.metadata().await.map_err(unreadable)?.len());
            let listed = stored.blobs.iter().find(|blob| blob.digest == digest).cloned();
            let is_listed = listed.is_some();
            let blob = listed.unwrap_or_else(|| Blob::new(digest, owner.clone()));
            let name = blob.name(&session.set);
            let entry =
                session.known.lock().manifest.objects.get(&name).cloned().unwrap_or_default();
            let is_usable = is_listed && !entry.damaged;
            // A requested backup relies on no blob that cannot be compared with a checksum.
            let is_requested = last_request(&self.view()) > session.inherited;
            if is_usable && (entry.checksum.is_some() || !is_requested) {
                continue;
            }
            let outcome = match self.images.is_blob_intact(&digest).await {
                true => Box::pin(self.upload_blob(session, file, &name, is_listed)).await,
                false if is_usable => Err(Error::internal("this manager's copy is damaged")),
                false => return Ok(None),
            };
            match outcome {
                // A target that forbids replacements must still get the state.
                Err(error) if is_usable => session.known.lock().warn(format!(
                    "backup {name} has no checksum and cannot be replaced ({}); check it with \
                     `skep backup verify`",
                    error.message
                )),
                outcome => outcome?,
            }
            stored.blobs.extend((!is_listed).then_some(blob));
        }
        Ok(Some(sizes).filter(|sizes| !sizes.is_empty()))
    }

    async fn upload_blob(
        &self,
        session: &Session,
        mut file: tokio::fs::File,
        name: &str,
        replaces: bool,
    ) -> Result<()> {
        let target = &session.target;
        let writer = if replaces { target.replace(name) } else { target.create(name) };
        let mut object = Encrypting::new(session, writer?)?;
        let unreadable = |error: std::io::Error| {
            Error::internal(format!("cannot read the image for {name}: {error}"))
        };
        let mut piece = Vec::with_capacity(PIECE_BYTES);
        while file.read_buf(&mut piece).await.map_err(unreadable)? > 0 {
            object.write(&piece).await?;
            piece.clear();
        }
        let _turn = session.listing.lock().await;
        let (sum, date) = (object.finish().await?, self.date());
        session.known.lock().manifest.record(name.to_owned(), sum, date);
        Ok(())
    }

    /// Marks and deletes the blobs that the state `ordinal` does not need.
    async fn expire_blobs(
        &self,
        session: &Session,
        stored: Stored,
        needed: &BTreeSet<Digest>,
        ordinal: u64,
    ) -> Result<()> {
        let (set, target) = (&session.set, &session.target);
        self.group.read().await?;
        let changes = {
            let known = session.known.lock();
            self.policy(&known.catalog)?.blobs(&known.catalog, stored.blobs, needed, &stored.marks)
        };
        for blob in changes.mark {
            target.put(&layout::unused_mark(set, blob, ordinal), b"").await?;
        }
        for blob in changes.delete {
            session.delete(vec![blob.name(set)]).await?;
            let marks = stored.marks.iter().filter(|(digest, _)| *digest == blob.digest);
            let marks = marks.map(|(digest, since)| layout::unused_mark(set, *digest, *since));
            let marks = Vec::from_iter(marks);
            target.delete_all(marks).await?;
        }
        Ok(())
    }
}

/// The header of a state, without its key and images.
fn describe(view: &View) -> Result<StateHeader> {
    let mut header = StateHeader::default();
    header.earlier_sets.clone_from(&BackupSettings::of(view).ok_or_else(disabled)?.earlier_sets);
    header.tenants = view.tenants().map(|tenant| tenant.id.clone()).collect();
    header.credentials = Some(backup::credentials(view));
    header.stores = StoreName::all(view).map(|(name, _)| name.to_string()).collect();
    for node in view.nodes() {
        let volumes = backup::chosen_volumes(view, node);
        header.volumes.extend(volumes.into_iter().map(|volume| (volume.name, node.id)));
    }
    header.omitted = backup::omitted_data(view);
    let earlier = header.volumes.iter().filter(|it| view.describe_copy(&it.0, it.1).is_some());
    header.earlier = earlier.cloned().collect();
    let leftovers = header.volumes.iter().filter(|it| view.is_leftover_volume(&it.0, it.1));
    header.leftovers = leftovers.cloned().collect();
    for (name, node, successor) in view.old_volumes() {
        header.moves.entry(name).or_default().insert(node, successor);
    }
    Ok(header)
}

impl Stored {
    /// Removes the marks of the blobs that the state `ordinal` needs again. A mark that cannot be
    /// deleted is overruled by a later one.
    async fn revive(
        &mut self,
        session: &Session,
        needed: &BTreeSet<Digest>,
        ordinal: u64,
    ) -> Result<()> {
        let mut revived =
            Vec::from_iter(self.marks.extract_if(.., |(blob, _)| needed.contains(blob)));
        // Oldest first, so that an interruption leaves the latest.
        revived.sort();
        let mut locked = BTreeSet::new();
        for (blob, since) in revived {
            let mark = layout::unused_mark(&session.set, blob, since);
            if !locked.contains(&blob) && session.target.delete(&mark).await.is_err() {
                locked.insert(blob);
                session
                    .target
                    .put(&layout::unused_mark(&session.set, blob, ordinal + 1), b"")
                    .await?;
            }
        }
        Ok(())
    }

    async fn list(session: &Session) -> Result<Self> {
        let set = &session.set;
        let blobs = session.target.list(&layout::blobs(set)).await?;
        let marks = session.target.list(&layout::unused_marks(set)).await?;
        Ok(Self {
            blobs: blobs.iter().filter_map(|name| Blob::parse(set, name)).collect(),
            marks: marks.iter().filter_map(|name| layout::parse_unused_mark(set, name)).collect(),
        })
    }
}

impl Encrypting {
    fn new(session: &Session, writer: ObjectWriter) -> Result<Self> {
        let encryptor = Box::new(session.key.encryptor()?);
        Ok(Self { encryptor, writer, sum: Checksum::default() })
    }

    async fn write(&mut self, plaintext: &[u8]) -> Result<()> {
        let ciphertext = self.encryptor.push(plaintext)?;
        self.sum.update(&ciphertext);
        self.writer.write(&ciphertext).await?;
        // Writing only fills a buffer most of the time, and Raft shares this thread.
        tokio::task::yield_now().await;
        Ok(())
    }

    /// Returns the size and the digest of the ciphertext.
    async fn finish(self) -> Result<(u64, Digest)> {
        let Self { encryptor, mut writer, mut sum } = self;
        let rest = encryptor.finish()?;
        sum.update(&rest);
        writer.write(&rest).await?;
        writer.finish().await.map(|()| sum.finish())
    }
}
