//! What a store shows to its capture: the calls that may write, and when it is closed.

use std::any::Any;
use std::sync::Weak;

use parking_lot::Mutex;
use skep_storage::StoreError;
use skep_wal::StoreFile;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::call::{Request, failed};

pub(crate) const CLOSED: &str = "the store was closed";

/// The running capture of a store.
pub(crate) trait Observer: Any + Send + Sync {
    /// Fails all its followers.
    fn end(&self, error: StoreError);
}

/// What each store keeps for its capture.
#[derive(Default)]
pub(crate) struct Captured {
    /// By database.
    pub(crate) activity: [watch::Sender<Activity>; 2],
    /// Held while a tap is opened.
    pub(crate) opening: tokio::sync::Mutex<()>,
    pub(crate) state: Mutex<State>,
}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) subscription: Option<Weak<dyn Observer>>,
    /// The guards that refuse followers: the current ones, and all so far.
    pub(crate) refusals: usize,
    pub(crate) past_refusals: u64,
}

/// The calls that may write a database.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Activity {
    pub(crate) running: usize,
    /// When one was last cancelled. It may commit afterwards.
    pub(crate) cancelled_at: Option<Instant>,
}

/// A running call. Dropping it without [`Self::end`] counts as a cancellation.
pub(crate) struct RunningCall<'a> {
    /// `None` if it only reads.
    activity: Option<&'a watch::Sender<Activity>>,
    has_ended: bool,
}

impl Captured {
    /// Announces a call to the tap, if there is one.
    pub(crate) fn begin_call(&self, request: &Request) -> RunningCall<'_> {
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
    pub(crate) fn refuse_followers(&self) {
        let mut state = self.state.lock();
        state.refusals += 1;
        state.past_refusals += 1;
        let subscription = state.subscription.take().as_ref().and_then(Weak::upgrade);
        drop(state);
        if let Some(subscription) = subscription {
            subscription.end(failed(CLOSED));
        }
    }

    pub(crate) fn accept_followers(&self) {
        self.state.lock().refusals -= 1;
    }
}

impl RunningCall<'_> {
    pub(crate) fn end(mut self) {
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
