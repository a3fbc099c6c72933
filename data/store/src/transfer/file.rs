//! Creates and measures a store, and exports and imports it as one SQLite file.

use std::fs::File;
use std::sync::Arc;
use std::time::Duration;

use skep_api::{Bytes, Id, StoreRecord};
use skep_storage::StoreResult;
use skep_wire::pb;
use tokio::io::AsyncWriteExt;
use tokio::sync::Semaphore;
use tonic::Streaming;

use crate::call::failed;
use crate::home::Home;
use crate::home::scratch::Scratch;
use crate::host::TenantRuntime;
use crate::sqlite::SQL_FILE;
use crate::sqlite::confine::CancelOnDrop;
use crate::sqlite::database::{blocking, check_space, free_bytes};
use crate::store::archive;
use crate::store::archive::ARCHIVE_BYTES_MAX;
use crate::store::tenant::{Job, TenantStore};

/// The time to check and unpack an archive: enough for the largest on a slow disk.
const UNPACK_TIME_MAX: Duration = Duration::from_secs(3600);
/// Jobs that read a whole store at once; more wait. Each occupies a store thread.
const SCANS_MAX: usize = 4;

impl Home {
    pub(crate) async fn create(&self, id: Id<StoreRecord>) -> StoreResult<Scratch> {
        let scratch = self.scratch(id).await?;
        blocking(move || archive::create(scratch.path()).map(|()| scratch)).await
    }

    pub(crate) async fn measure(
        self: Arc<Self>,
        id: Id<StoreRecord>,
        tenant: Option<TenantRuntime>,
    ) -> StoreResult<pb::StoreUsage> {
        let directory = self.directory(id);
        match &tenant {
            Some(tenant) => TenantStore { tenant, directory: &directory }.run(Job::Measure).await,
            None => scan(move || archive::measure(&directory)).await,
        }
    }

    /// Serves client-only builds, which have no SQLite to finish the file. It needs room for a copy.
    pub(crate) async fn export(
        self: Arc<Self>,
        id: Id<StoreRecord>,
        tenant: Option<TenantRuntime>,
        job: u64,
    ) -> StoreResult<File> {
        let (directory, reserve) = (self.directory(id), self.reserve);
        if let Some(tenant) = &tenant {
            let store = TenantStore { tenant, directory: &directory };
            let usage = store.run(Job::Measure).await?;
            let bytes = usage.key_value_bytes.saturating_add(usage.sqlite_bytes);
            check_space(bytes, free_bytes(&directory, reserve)?)?;
            return store.export(job).await;
        }
        let scratch = self.scratch(job).await?;
        scan(move || {
            let usage = archive::measure(&directory)?;
            let bytes = usage.key_value_bytes + usage.sqlite_bytes;
            check_space(bytes, free_bytes(&directory, reserve)?)?;
            let path = scratch.path().join(SQL_FILE);
            archive::export(&directory, &path)?;
            File::open(path).map_err(failed)
        })
        .await
    }

    pub(crate) async fn import(
        &self,
        id: Id<StoreRecord>,
        tenant: Option<TenantRuntime>,
        upload: &mut Streaming<pb::StoreChunk>,
    ) -> StoreResult<Scratch> {
        let scratch = self.scratch(id).await?;
        let mut file =
            tokio::fs::File::create(scratch.path().join(SQL_FILE)).await.map_err(failed)?;
        let (mut bytes, mut is_complete) = (0, false);
        while !is_complete {
            let chunk = upload.message().await.map_err(failed)?;
            let chunk = chunk.ok_or_else(|| failed("the upload is incomplete"))?;
            (bytes, is_complete) = (bytes + chunk.data.len() as u64, chunk.end);
            if bytes > ARCHIVE_BYTES_MAX {
                return Err(failed(format!("the file exceeds {}", Bytes(ARCHIVE_BYTES_MAX))));
            }
            check_space(chunk.data.len() as u64, free_bytes(scratch.path(), self.reserve)?)?;
            file.write_all(&chunk.data).await.map_err(failed)?;
        }
        file.flush().await.and(file.sync_all().await).map_err(failed)?;
        drop(file);
        let cancelled = Arc::default();
        let _cancel = CancelOnDrop(Some(Arc::clone(&cancelled)));
        let unpack = async move {
            let Some(tenant) = &tenant else {
                return scan(move || archive::import(scratch.path(), &cancelled).map(|()| scratch))
                    .await;
            };
            TenantStore { tenant, directory: scratch.path() }.run(Job::Import).await?;
            Ok(scratch)
        };
        let scratch = tokio::select! {
            unpacked = tokio::time::timeout(UNPACK_TIME_MAX, unpack) => unpacked.map_err(failed)??,
            _ = upload.message() => return Err(failed("the import was cancelled")),
        };
        // Unpacking has copied the key-value data once more.
        match free_bytes(scratch.path(), self.reserve)? {
            0 => Err(failed("the store does not fit above the disk reserve of the home node")),
            _ => Ok(scratch),
        }
    }
}

async fn scan<T: Send + 'static>(
    work: impl FnOnce() -> StoreResult<T> + Send + 'static,
) -> StoreResult<T> {
    static SCANS: Semaphore = Semaphore::const_new(SCANS_MAX);
    let permit = SCANS.acquire().await;
    blocking(move || (work(), permit).0).await
}
