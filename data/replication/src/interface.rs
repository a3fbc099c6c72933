//! What the user of a group supplies.

use std::io;

use async_trait::async_trait;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::Entry;

/// A reliable byte stream between two members.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Stream for T {}

/// Opens streams to other members.
#[async_trait]
pub trait Transport: Send + Sync + 'static {
    /// Opens a stream, whose other end is passed to [`crate::Group::accept`] at `addr`.
    async fn connect(&self, addr: &str) -> io::Result<Box<dyn Stream>>;
}

/// The disk space that a snapshot may use.
#[derive(Debug, Clone, Copy, Default)]
pub struct SnapshotSpace {
    /// What must stay free.
    pub reserve_bytes: u64,
    /// Whether the old state may give way before the new one is complete, because a majority holds
    /// the state without this member.
    pub may_overwrite: bool,
}

/// The replicated state.
///
/// Calls of `apply`, `sync` and `install_snapshot` never overlap.
#[async_trait]
pub trait StateMachine: Send + Sync + 'static {
    /// Applies committed entries in order, without syncing them.
    ///
    /// This must be idempotent. After an error, the same entries are passed again, and the disk
    /// counts as faulty meanwhile. After a restart or a snapshot, entries are replayed on a state
    /// that may already contain them.
    async fn apply(&self, entries: &[Entry]) -> io::Result<()>;

    /// Makes all applied entries durable. If some are held only in memory, returns the position of
    /// the oldest; replays then start at or before it.
    async fn sync(&self) -> io::Result<Option<u64>>;

    /// Sends the state to a peer's [`Self::install_snapshot`], while entries are being applied. It
    /// must contain at least what the last `sync` made durable.
    ///
    /// Both sides may write. They must delimit their messages, and flush before they wait.
    async fn send_snapshot(&self, stream: &mut dyn Stream) -> io::Result<()>;

    /// Durably replaces the whole state with a peer's. After a failure, another snapshot or the
    /// entries that follow those applied so far must still produce the right state.
    async fn install_snapshot(&self, stream: &mut dyn Stream) -> io::Result<()>;

    /// As [`Self::install_snapshot`], but keeps within the given space, or fails with
    /// [`io::ErrorKind::StorageFull`]. The group calls this one.
    async fn install_snapshot_within(
        &self,
        stream: &mut dyn Stream,
        _space: SnapshotSpace,
    ) -> io::Result<()> {
        self.install_snapshot(stream).await
    }
}
