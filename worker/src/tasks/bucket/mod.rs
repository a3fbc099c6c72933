//! A task's blobs in a bucket. The daemon signs each request, so the task never has the credentials.
//!
//! An object is the key `CONTAINER/NAME`. A container exists if it has a marker or any object.

mod client;

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt};
use parking_lot::Mutex;
use skep_api::{Error, ErrorKind, FileSource, Result, Time};
use skep_backup::{Credentials, Location, ObjectWriter, Objects};
use skep_runtime::{
    BlobChange, BlobInfo, BlobKey, BlobResult, BlobStream, BlobWriter, Blobs, Output, OutputStream,
    Plan, copy_blob,
};
use skep_storage::BLOB_UPLOADS;
use skep_worker_core::WantedSet;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::Instant;

/// The directory of the markers. Servers differ in how they treat a key that ends with a slash.
const MARKERS: &str = ".skep-containers";
/// What a task's uploads hold in the daemon, unless its memory limit is lower: about 30 large ones.
const BUFFERED_BYTES_MAX: u64 = 256 << 20;
/// MinIO lists `a/b` only once `a` is deleted, so each part of a name can need another listing.
const CLEARINGS_MAX: usize = 65;
/// An older upload counts as abandoned. It may be another replica's, so this is
/// long. It also exceeds the error of any clock whose signatures the server accepts.
const UPLOAD_AGE_MAX: Duration = Duration::from_secs(7 * 86_400);
const CLEANUP_PERIOD: Duration = Duration::from_secs(86_400);
/// Only a service with large objects can have abandoned uploads, so others make no request for them.
const LARGE_KIB: usize = 4 << 10;

#[derive(Clone)]
struct Bucket {
    objects: Objects,
    /// The KiB that uploads may still buffer. A confined process's own accounting is not trusted.
    memory: Arc<Semaphore>,
    cleanup: Arc<Mutex<Option<Cleanup>>>,
    log: Arc<dyn Output>,
}

/// When it began, and its work, which ends with the task.
type Cleanup = (Instant, JoinSet<()>);

struct Writer {
    bucket: Bucket,
    object: ObjectWriter,
    buffered: Option<OwnedSemaphorePermit>,
}

/// The bucket of a task, if its service names one. The server is not contacted.
pub(super) fn open(plan: &Plan, set: &WantedSet) -> Result<Option<Arc<dyn Blobs>>> {
    let Some(option) = &plan.grant.blobs else { return Ok(None) };
    let path = &option.credentials_path;
    let secret = plan.grant.files.iter().find_map(|file| match file.source {
        FileSource::Secret(id) if file.path == *path => set.secret(id),
        _ => None,
    });
    let missing =
        || Error::internal(format!("the secret for `{path}` is missing from the assignment"));
    let credentials = Credentials::parse(secret.ok_or_else(missing)?.expose())?;
    let location = Location::parse(&option.bucket, &option.endpoint, &option.region)?;
    let objects = Objects::open(&location, &credentials, BLOB_UPLOADS, client::sender(plan))?;
    let kib = match plan.grant.limits.memory.0 {
        0 => BUFFERED_BYTES_MAX,
        limit => limit.min(BUFFERED_BYTES_MAX),
    } >> 10;
    let (memory, log) = (Arc::new(Semaphore::new(kib as usize)), plan.output.clone());
    Ok(Some(Arc::new(Bucket { objects, memory, cleanup: Arc::default(), log })))
}

impl Bucket {
    /// Deletes abandoned uploads in the background, unless it did so recently.
    fn clean_up(&self) {
        let mut last = self.cleanup.lock();
        if last.as_ref().is_some_and(|(began, _)| began.elapsed() < CLEANUP_PERIOD) {
            return;
        }
        let cutoff = UNIX_EPOCH.elapsed().unwrap_or_default().saturating_sub(UPLOAD_AGE_MAX);
        let (objects, log) = (self.objects.clone(), self.log.clone());
        last.insert((Instant::now(), JoinSet::new())).1.spawn(async move {
            let deleted = objects.delete_abandoned(Time::ZERO.after(cutoff)).await;
            if let Err(why) = deleted.map_err(Objects::explain) {
                let line = format!("skep: cannot delete abandoned uploads: {why}");
                log.line(OutputStream::Stderr, line.as_bytes());
            }
        });
    }

    fn names(&self, container: &BlobKey) -> BlobStream<Vec<String>> {
        self.objects.list(&format!("{}/", container.path())).map_err(Objects::explain).boxed()
    }

    async fn delete(&self, name: &str) -> BlobResult<()> {
        self.objects.delete(name).await.map_err(Objects::explain)
    }

    async fn mark(&self, container: &BlobKey) -> BlobResult<()> {
        Box::pin(self.objects.replace(&marker(container)).finish()).await.map_err(Objects::explain)
    }

    /// Fails if the container of `key` was deleted since the guest opened it.
    async fn check_container(&self, key: &BlobKey) -> BlobResult<()> {
        let name = key.path().split('/').next().unwrap_or_default();
        let container = BlobKey::try_from(name.to_owned())?;
        self.info(container.clone()).await?.map(drop).ok_or_else(|| container.missing())
    }

    async fn clear(&self, container: &BlobKey) -> BlobResult<()> {
        for _ in 0..CLEARINGS_MAX {
            if self.delete_listed(container).await? == 0 {
                return Ok(());
            }
        }
        Err(format!("container {:?} keeps getting new objects", container.path()))
    }

    /// Returns how many objects it has deleted.
    async fn delete_listed(&self, container: &BlobKey) -> BlobResult<usize> {
        let mut count = 0;
        let mut pages = self.names(container);
        while let Some(page) = pages.try_next().await? {
            for name in page {
                let path = format!("{}/{name}", container.path());
                // Another client may have stored a name with `..`, which a URL would resolve.
                BlobKey::try_from(path.trim_end_matches('/').to_owned())?;
                self.delete(&path).await?;
                count += usize::from(!path.ends_with('/'));
            }
        }
        Ok(count)
    }
}

#[async_trait]
impl Blobs for Bucket {
    async fn info(&self, key: BlobKey) -> BlobResult<Option<BlobInfo>> {
        let name = if key.is_container() { marker(&key) } else { key.path().to_owned() };
        if let Some((size, date)) = self.objects.head(&name).await.map_err(Objects::explain)? {
            let date = httpdate::parse_http_date(&date).unwrap_or(UNIX_EPOCH);
            let created_secs = date.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
            return Ok(Some(BlobInfo { size, created_secs }));
        }
        if key.is_container() {
            let mut pages = self.names(&key);
            while let Some(page) = pages.try_next().await? {
                if !page.is_empty() {
                    // It must outlast its last object. The credentials may only permit reading.
                    let _ = self.mark(&key).await;
                    return Ok(Some(BlobInfo::default()));
                }
            }
        }
        Ok(None)
    }

    async fn list(&self, container: BlobKey) -> BlobResult<BlobStream<Vec<String>>> {
        self.check_container(&container).await?;
        let without_directories = |mut page: Vec<String>| {
            page.retain(|name| !name.is_empty() && !name.ends_with('/'));
            page
        };
        Ok(self.names(&container).map_ok(without_directories).boxed())
    }

    async fn read(
        &self,
        key: BlobKey,
        first: u64,
        last: u64,
    ) -> BlobResult<(u64, BlobStream<Bytes>)> {
        match self.objects.read(key.path(), first, last).await {
            Ok((size, pieces)) => Ok((size, pieces.map_err(Objects::explain).boxed())),
            Err(error) if error.kind == ErrorKind::NotFound => Err(key.missing()),
            Err(error) => Err(Objects::explain(error)),
        }
    }

    async fn create(&self, key: Option<BlobKey>) -> BlobResult<Box<dyn BlobWriter>> {
        let object = match key {
            Some(key) => self.objects.replace(key.path()),
            None => self.objects.unnamed().map_err(Objects::explain)?,
        };
        Ok(Box::new(Writer { bucket: self.clone(), object, buffered: None }))
    }

    async fn change(&self, change: BlobChange) -> BlobResult<()> {
        match change {
            BlobChange::CreateContainer(container) => self.mark(&container).await,
            BlobChange::Clear(container) => {
                self.check_container(&container).await?;
                self.clear(&container).await
            }
            BlobChange::DeleteContainer(container) => {
                self.clear(&container).await?;
                self.delete(&marker(&container)).await
            }
            BlobChange::Delete(key) => self.delete(key.path()).await,
            BlobChange::Move(from, to) => {
                copy_blob(self, from.clone(), to).await?;
                self.delete(from.path()).await
            }
        }
    }
}

#[async_trait]
impl BlobWriter for Writer {
    async fn write(&mut self, piece: Bytes) -> BlobResult<()> {
        let kib = (self.object.buffered_bytes() + piece.len()).div_ceil(1024);
        let kib = kib.max(self.buffered.take().map_or(0, |held| held.num_permits()));
        let held = self.bucket.memory.clone().try_acquire_many_owned(kib as u32);
        self.buffered = Some(held.map_err(|_| "the task has too many large uploads at once")?);
        if kib >= LARGE_KIB {
            self.bucket.clean_up();
        }
        self.object.write(&piece).await.map_err(Objects::explain)
    }

    async fn finish(self: Box<Self>, key: BlobKey) -> BlobResult<()> {
        let Self { bucket, object, buffered: _held } = *self;
        bucket.check_container(&key).await?;
        Box::pin(bucket.objects.finish_as(object, key.path())).await.map_err(Objects::explain)
    }
}

fn marker(container: &BlobKey) -> String {
    format!("{MARKERS}/{}", container.path())
}
