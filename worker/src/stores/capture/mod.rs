//! Streams the pages of a store that is in use, for exports, moves, backups and replication.
//!
//! The daemon reads the files as opaque bytes with `skep_wal`, for tenants too. While a store has a
//! follower, SQLite runs no checkpoint by itself: `tap` scans the log first, and then runs it.
//!
//! | module | job |
//! |---|---|
//! | `tap` | scans the logs of one store after calls, and runs its checkpoints |
//! | `pause` | holds back the writers of a database, in this process or a tenant's |
//! | `follower` | the stream of segments |

mod follower;
mod pause;
mod tap;

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use async_trait::async_trait;
use parking_lot::Mutex;
use skep_api::{Id, StoreRecord};
use skep_runtime::StoreResult;
use skep_wal::{Mark, Start, StoreFile};
use tokio::sync::watch;
use tokio::time::Instant;

pub(super) use self::follower::Follower;
pub(super) use self::pause::LocalPause;
use self::tap::{Subscription, Tap};
use super::store::Store;
use super::{Home, NodeStores, Request, failed};

const CLOSED: &str = "the store was closed";

/// Decides when the checkpoints of a store may run. The database's writers wait meanwhile.
#[async_trait]
pub(super) trait CheckpointGate: Send + Sync {
    /// Whether the transactions up to `position` may be copied into the database file.
    async fn before(&self, file: StoreFile, position: u64) -> bool;

    /// The database file now holds all of them.
    async fn after(&self, file: StoreFile);

    /// Whether these files have every transaction that any node committed before this call.
    async fn is_authoritative(&self) -> bool {
        true
    }
}

/// The capture that a follower reads. Its positions are that follower's; a later capture of the same
/// store counts from zero again.
pub(super) struct Source(Weak<Subscription>);

/// What each store keeps for its capture.
#[derive(Default)]
pub(super) struct Captured {
    /// By database.
    activity: [watch::Sender<Activity>; 2],
    /// Held while a tap is opened.
    opening: tokio::sync::Mutex<()>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    subscription: Weak<Subscription>,
    /// The guards that refuse followers: the current ones, and all so far.
    refusals: usize,
    past_refusals: u64,
}

/// The calls that may write a database.
#[derive(Debug, Clone, Copy, Default)]
struct Activity {
    running: usize,
    /// When one was last cancelled. It may commit afterwards.
    cancelled_at: Option<Instant>,
}

/// A running call. Dropping it without [`Self::end`] counts as a cancellation.
pub(super) struct RunningCall<'a> {
    /// `None` if it only reads.
    activity: Option<&'a watch::Sender<Activity>>,
    has_ended: bool,
}

impl NodeStores {
    /// Follows a store that this node serves.
    pub(super) async fn follow(&self, id: Id<StoreRecord>) -> StoreResult<Follower> {
        match self.replicas.lists(id) {
            true => Box::pin(self.replicas.follow(id)).await,
            false => self.home.follow(id).await,
        }
    }

    /// The stores whose backups this node uploads.
    pub(super) fn backed_up(&self) -> BTreeSet<Id<StoreRecord>> {
        let mut stores = self.replicas.served.borrow().clone();
        stores.extend(self.home.table.borrow().hosted.keys());
        stores
    }
}

impl Home {
    /// Streams a snapshot of a store, and then its changes.
    pub(super) async fn follow(&self, id: Id<StoreRecord>) -> StoreResult<Follower> {
        let subscription = subscribe(self.store(id)).await?;
        Source(Arc::downgrade(&subscription)).follow().await
    }

    /// Streams the changes since `mark`. Returns `None` if they are no longer known.
    pub(super) async fn resume(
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
    pub(super) async fn tail(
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
    pub(super) async fn follow(&self) -> StoreResult<Follower> {
        let subscription = self.subscription()?;
        let follower =
            Follower::add(&subscription, |capture, files| capture.follow(files, Start::Empty));
        follower.await?.ok_or_else(|| failed(CLOSED))
    }

    fn subscription(&self) -> StoreResult<Arc<Subscription>> {
        self.0.upgrade().ok_or_else(|| failed(CLOSED))
    }
}

impl Captured {
    /// Announces a call to the tap, if there is one.
    pub(super) fn begin_call(&self, request: &Request) -> RunningCall<'_> {
        let written = match request {
            Request::Get(_) | Request::Exists(_) | Request::List(_) => None,
            Request::Put(_) | Request::Increment(_) | Request::Swap(_) => Some(StoreFile::KeyValue),
            Request::Sql(_) => Some(StoreFile::Sql),
        };
        let activity = written.map(|file| &self.activity[file.index()]);
        if let Some(activity) = activity {
            activity.send_modify(|activity| activity.running += 1);
        }
        RunningCall { activity, has_ended: false }
    }

    /// Ends all followers, and refuses new ones until [`Self::accept_followers`].
    pub(super) fn refuse_followers(&self) {
        let mut state = self.state.lock();
        state.refusals += 1;
        state.past_refusals += 1;
        let subscription = std::mem::take(&mut state.subscription).upgrade();
        drop(state);
        if let Some(subscription) = subscription {
            subscription.0.end(failed(CLOSED));
        }
    }

    pub(super) fn accept_followers(&self) {
        self.state.lock().refusals -= 1;
    }
}

impl RunningCall<'_> {
    pub(super) fn end(mut self) {
        self.has_ended = true;
    }
}

impl Drop for RunningCall<'_> {
    fn drop(&mut self) {
        let Some(activity) = self.activity else { return };
        activity.send_modify(|activity| {
            activity.running -= 1;
            if !self.has_ended {
                activity.cancelled_at = Some(Instant::now());
            }
        });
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
        if let Some(open) = state.subscription.upgrade().filter(|open| open.0.check().is_ok()) {
            return Ok(open);
        }
        state.past_refusals
    };
    let subscription = Tap::open(&store).await?;
    let mut state = store.captured.state.lock();
    if state.past_refusals != past_refusals {
        return Err(failed(CLOSED));
    }
    state.subscription = Arc::downgrade(&subscription);
    Ok(subscription)
}
