//! Holds back the writers of one database, so that its log can be scanned and checkpointed.

use std::sync::Arc;

use skep_storage::StoreResult;
use skep_wal::StoreFile;
use tokio::sync::OwnedMutexGuard;

use super::Entry;
use super::tenant::TenantPause;
use crate::sqlite::StoreContext;
use crate::sqlite::checkpoints::{Copied, committed_frames};
use crate::sqlite::connections::StoreConnection;
use crate::sqlite::database::blocking;

/// Writers continue when it is dropped.
pub(crate) enum Pause {
    Local(LocalPause),
    Tenant(TenantPause),
}

/// A pause in the process that has the database open.
#[derive(Clone)]
pub(crate) struct LocalPause {
    file: StoreFile,
    store: Arc<StoreContext>,
    connection: Arc<StoreConnection>,
    _writing: Arc<OwnedMutexGuard<()>>,
}

impl Pause {
    /// Waits for its turn among the writers. Also returns the number of committed frames in the
    /// log. Returns `None` if the database is not open.
    pub(crate) async fn begin(entry: &Entry, file: StoreFile) -> Option<(Self, u32)> {
        let Some((_, tenant)) = &entry.databases.owner else {
            let (pause, frames) = LocalPause::begin(entry, file).await?;
            return Some((Self::Local(pause), frames));
        };
        let directory = &entry.store.context.directory;
        let (pause, frames) = TenantPause::begin(tenant.as_ref().ok()?, directory, file).await?;
        Some((Self::Tenant(pause), frames))
    }

    pub(crate) async fn checkpoint(&mut self) -> StoreResult<Copied> {
        match self {
            Self::Local(pause) => pause.checkpoint().await,
            Self::Tenant(pause) => pause.checkpoint().await,
        }
    }
}

impl LocalPause {
    /// As [`Pause::begin`].
    pub(crate) async fn begin(entry: &Entry, file: StoreFile) -> Option<(Self, u32)> {
        let connection = match file {
            StoreFile::KeyValue => entry.databases.key_value.get()?.writer.clone(),
            _ => entry.databases.sql.get()?.host.clone(),
        };
        let store = entry.store.context.clone();
        let writing = store.writing[file.index()].clone().lock_owned().await;
        let pause = Self { file, store, connection, _writing: Arc::new(writing) };
        let counted = blocking(move || {
            let frames = pause.connection.with(|connection| committed_frames(connection))?;
            Ok((pause, frames))
        });
        counted.await.ok()
    }

    pub(crate) async fn checkpoint(&self) -> StoreResult<Copied> {
        // The clone keeps the writers waiting even if this call is cancelled.
        let pause = self.clone();
        blocking(move || {
            let log_bytes = pause.store.log_bytes(pause.file);
            let checkpoints = &pause.store.checkpoints;
            let copied =
                pause.connection.with(|connection| checkpoints.force(connection, log_bytes));
            drop(pause);
            copied
        })
        .await
    }
}
