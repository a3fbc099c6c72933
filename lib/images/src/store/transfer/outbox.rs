//! The payloads that a manager is sending.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use skep_api::{Digest, Error, OrderBy, Result};
use skep_wire::pb;
use tokio::sync::Semaphore;

use super::{DELTA_BYTES_MAX, RANGE_BYTES_MAX, codec};
use crate::ImageStore;
use crate::blobs::{blocking, digest_of, hash_open_file};
use crate::store::Job;

/// The cached payloads. Each holds a file descriptor.
const PAYLOADS_MAX: usize = 64;
/// How long an unread payload takes up disk space. It is encoded again if a node returns.
const IDLE_MAX: Duration = Duration::from_secs(600);
/// Concurrent encodings. Each takes a core and up to about 200 MB.
const ENCODINGS_MAX: usize = 2;
/// The end of a code file holds a proof that differs between nodes, so it is not part of a base.
const CODE_TAIL_BYTES: u64 = 256;

/// Encodes and caches payloads.
pub struct Outbox {
    store: ImageStore,
    payloads: Mutex<Vec<Payload>>,
    encodings: Semaphore,
}

struct Payload {
    /// The digest of the content, and the blob that was offered as its base.
    key: (Digest, Option<Digest>),
    description: pb::TransferPayload,
    file: Arc<File>,
    used: Instant,
}

impl ImageStore {
    /// An outbox for the manager that uses this store.
    pub fn outbox(&self) -> Arc<Outbox> {
        let (payloads, encodings) = (Mutex::default(), Semaphore::new(ENCODINGS_MAX));
        let outbox = Arc::new(Outbox { store: self.clone(), payloads, encodings });
        *self.inner.outbox.lock() = Arc::downgrade(&outbox);
        outbox
    }

    /// The blob of the image `base` that is most likely an earlier version of `blob` in `image`.
    pub fn counterpart(&self, image: Digest, blob: Digest, base: Digest) -> Option<Digest> {
        let (new, old) = (self.all_blobs_of(&image), self.all_blobs_of(&base));
        // The manifest, the config and the components have fixed places.
        let places = |blobs: &[Digest], image| -> Vec<Digest> {
            blobs.iter().copied().take(2).chain(self.components(&image)).collect()
        };
        let old_places = places(&old, base);
        if let Some(place) = places(&new, image).iter().position(|other| *other == blob) {
            return old_places.get(place).or(old_places.last()).copied();
        }
        let size = |blob: &Digest| self.inner.blobs.path(blob).metadata().map_or(0, |m| m.len());
        // A tar layer can hold the component, so that is a candidate too.
        let replaced = old.into_iter().skip(2).filter(|old| !new.contains(old));
        replaced.min_by_key(|old| (old_places.contains(old), size(old).abs_diff(size(&blob))))
    }
}

impl Outbox {
    /// The payload of a blob, as a delta against the blob `base`.
    pub async fn offer_blob(
        &self,
        blob: Digest,
        base: Option<Digest>,
    ) -> Result<pb::TransferPayload> {
        let open = |blob| File::open(self.store.inner.blobs.path(&blob));
        let base = base.and_then(|base| Some((base, open(base).ok()?)));
        self.offer(blob, open(blob).map_err(unreadable)?, base, 0).await
    }

    /// The payload of compiled code, as a delta against the code of the component in `base`.
    pub async fn offer_code(
        &self,
        code: File,
        base: Option<(Digest, File)>,
    ) -> Result<pb::TransferPayload> {
        let (hashed, code) = blocking(move || (hash_open_file(&code), code)).await;
        self.offer(hashed.map_err(unreadable)?.0, code, base, CODE_TAIL_BYTES).await
    }

    /// A range of a payload. Its digest is known only to nodes that were allowed to open it.
    pub async fn read(&self, request: &pb::ReadTransferRequest) -> Result<Vec<u8>> {
        let found = self.find(|payload| payload.description.digest == request.payload);
        let (description, file) = found.ok_or_else(|| Error::not_found("no such transfer"))?;
        let (offset, length) = (request.offset, request.length.min(RANGE_BYTES_MAX));
        let mut data = vec![0; description.size.saturating_sub(offset).min(length.into()) as usize];
        blocking(move || file.read_exact_at(&mut data, offset).map(|()| data))
            .await
            .map_err(unreadable)
    }

    /// A file without a name on the store's disk.
    pub fn scratch_file(&self) -> io::Result<File> {
        self.store.inner.blobs.scratch_file()
    }

    /// Deletes the payloads that no node is reading.
    pub(in crate::store) fn expire(&self) {
        self.payloads.lock().retain(|payload| payload.used.elapsed() < IDLE_MAX);
    }

    async fn offer(
        &self,
        digest: Digest,
        content: File,
        base: Option<(Digest, File)>,
        base_tail: u64,
    ) -> Result<pb::TransferPayload> {
        let key = (digest, base.as_ref().map(|(blob, _)| *blob));
        let job_lock = self.store.inner.job_lock(Job::Encode(digest));
        let _guard = job_lock.lock().await;
        if let Some((description, _)) = self.find(|payload| payload.key == key) {
            return Ok(description);
        }
        let (_permit, store) = (self.encodings.acquire().await, self.store.clone());
        let size = content.metadata().map_err(unreadable)?.len();
        let (description, file) = blocking(move || {
            compress(&store, &content, base, base_tail).unwrap_or_else(|error| {
                tracing::info!(%error, %digest, "sending without compression");
                let digest = digest.0.to_vec();
                (pb::TransferPayload { digest, size, ..Default::default() }, content)
            })
        })
        .await;
        let mut payloads = self.payloads.lock();
        payloads.order_by_key(|payload| std::cmp::Reverse(payload.used));
        payloads.truncate(PAYLOADS_MAX - 1);
        let (file, used) = (Arc::new(file), Instant::now());
        payloads.push(Payload { key, description: description.clone(), file, used });
        Ok(description)
    }

    fn find(&self, is: impl Fn(&Payload) -> bool) -> Option<(pb::TransferPayload, Arc<File>)> {
        let mut payloads = self.payloads.lock();
        let payload = payloads.iter_mut().find(|payload| is(payload))?;
        payload.used = Instant::now();
        Some((payload.description.clone(), payload.file.clone()))
    }
}

/// Blocks.
fn compress(
    store: &ImageStore,
    mut content: &File,
    base: Option<(Digest, File)>,
    base_tail: u64,
) -> io::Result<(pb::TransferPayload, File)> {
    let size = content.metadata()?.len();
    if store.inner.room() < size {
        return Err(io::ErrorKind::StorageFull.into());
    }
    let (mut prefix, mut used) = (Vec::new(), None);
    if let Some((blob, mut file)) = base.filter(|_| size <= DELTA_BYTES_MAX) {
        // A much larger base would only cost time and memory.
        let useful = (2 * size + 4096).min(DELTA_BYTES_MAX);
        let size = file.metadata()?.len().saturating_sub(base_tail).min(useful);
        file.rewind()?;
        file.take(size).read_to_end(&mut prefix)?;
        let digest = digest_of(&prefix).0.to_vec();
        used = Some(pb::DeltaBase { blob: blob.0.to_vec(), size, digest });
    }
    let file = store.inner.blobs.scratch_file()?;
    content.rewind()?;
    codec::encode(content, size, &prefix, &file)?;
    let (digest, size) = hash_open_file(&file)?;
    let digest = digest.0.to_vec();
    Ok((pb::TransferPayload { digest, size, zstd: true, base: used, ..Default::default() }, file))
}

fn unreadable(error: io::Error) -> Error {
    Error::internal(format!("cannot read the content of a transfer: {error}"))
}
