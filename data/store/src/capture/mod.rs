//! Streams the pages of a store that is in use, for exports, moves, backups and replication.
//!
//! The daemon reads the files as opaque bytes with `skep_wal`, for tenants too. While a store has a
//! follower, SQLite runs no checkpoint by itself: `tap` scans the log first, and then runs it.
//!
//! | module | job |
//! |---|---|
//! | `tap` | scans the logs of one store after calls, and runs its checkpoints |
//! | `follower` | the stream of segments |

mod follower;
mod tap;

use std::any::Any;
use std::io::ErrorKind;
use std::sync::{Arc, Weak};

use async_trait::async_trait;
use skep_api::{Id, StoreRecord};
use skep_storage::StoreResult;
use skep_wal::{Capture, Mark, Segment, Start, StoreFile};

pub(crate) use self::follower::Follower;
use self::tap::{Subscription, Tap};
use crate::call::failed;
use crate::home::Home;
use crate::sqlite::database::blocking;
use crate::store::Store;
use crate::store::captured::CLOSED;

/// Decides when the checkpoints of a store may run. The database's writers wait meanwhile.
#[async_trait]
pub(crate) trait CheckpointGate: Send + Sync {
    /// Whether the transactions up to `position` may be copied into the database file.
    async fn before(&self, file: StoreFile, position: u64) -> bool;

    /// The database file now holds all of them.
    async fn after(&self, file: StoreFile);

    /// Fails if the database file is damaged at the pages of `segment`.
    async fn check_pages(&self, _segment: &Segment) -> StoreResult<()> {
        Ok(())
    }

    /// Whether these files have every transaction that any node committed before this call.
    async fn is_authoritative(&self) -> bool {
        true
    }
}

/// The capture that a follower reads. Its positions are that follower's; a later capture of the same
/// store counts from zero again.
pub(crate) struct Source(Weak<Subscription>);

impl Home {
    /// Streams a snapshot of a store, and then its changes.
    pub(crate) async fn follow(&self, id: Id<StoreRecord>) -> StoreResult<Follower> {
        let subscription = subscribe(self.store(id)).await?;
        Source(Arc::downgrade(&subscription)).follow().await
    }

    /// Why a store cannot be followed at all, if a file is missing or is not a database.
    pub(crate) async fn unreadable(&self, id: Id<StoreRecord>) -> Option<String> {
        let context = self.store(id).context.clone();
        let error = blocking(move || Ok(Capture::open(&context.files()).err())).await.ok()??;
        let kinds = [ErrorKind::NotFound, ErrorKind::InvalidData, ErrorKind::UnexpectedEof];
        kinds.contains(&error.kind()).then(|| error.to_string())
    }

    /// Streams the changes since `mark`. Returns `None` if they are no longer known.
    pub(crate) async fn resume(
        &self,
        id: Id<StoreRecord>,
        mark: Mark,
    ) -> StoreResult<Option<Follower>> {
        let subscription = subscribe(self.store(id)).await?;
        Follower::add(&subscription, move |capture, files| {
            capture.follow(files, Start::After(&mark))
        })
        .await
    }

    /// Streams the changes from now on. While the follower exists, checkpoints pass `gate`.
    pub(crate) async fn tail(
        &self,
        id: Id<StoreRecord>,
        gate: Arc<dyn CheckpointGate>,
    ) -> StoreResult<Follower> {
        let subscription = subscribe(self.store(id)).await?;
        *subscription.0.gate.lock() = Some(Arc::downgrade(&gate));
        let follower =
            Follower::add(&subscription, |capture, files| capture.follow(files, Start::Current));
        let mut follower = follower.await?.ok_or_else(|| failed(CLOSED))?;
        follower._checkpoint_gate = Some(gate);
        Ok(follower)
    }
}

impl Source {
    /// Streams a snapshot, and then the changes.
    pub(crate) async fn follow(&self) -> StoreResult<Follower> {
        let subscription = self.subscription()?;
        let follower =
            Follower::add(&subscription, |capture, files| capture.follow(files, Start::Empty));
        follower.await?.ok_or_else(|| failed(CLOSED))
    }

    fn subscription(&self) -> StoreResult<Arc<Subscription>> {
        self.0.upgrade().ok_or_else(|| failed(CLOSED))
    }
}

/// The store's tap, which is opened if necessary.
async fn subscribe(store: Arc<Store>) -> StoreResult<Arc<Subscription>> {
    let _turn = store.captured.opening.lock().await;
    let past_refusals = {
        let state = store.captured.state.lock();
        if state.refusals > 0 {
            return Err(failed(CLOSED));
        }
        let open = state.subscription.as_ref().and_then(Weak::upgrade);
        let open =
            open.and_then(|it| (it as Arc<dyn Any + Send + Sync>).downcast::<Subscription>().ok());
        if let Some(open) = open.filter(|open| open.0.check().is_ok()) {
            return Ok(open);
        }
        state.past_refusals
    };
    let subscription = Tap::open(&store).await?;
    let mut state = store.captured.state.lock();
    if state.past_refusals != past_refusals {
        return Err(failed(CLOSED));
    }
    state.subscription = Some(Arc::<Subscription>::downgrade(&subscription));
    Ok(subscription)
}
