//! The idle connections of one task, to all its servers.
//!
//! | Event | Effect |
//! |---|---|
//! | A connection is returned | Its reset is sent at once, which ends its transaction and frees its locks |
//! | It is returned during a call | It is closed |
//! | It is taken | The reset must have succeeded. After [`TRUSTED_TIME_MAX`], it must answer a ping too. |
//! | It fails, in that check or in a call | All idle connections to its address are closed |
//! | It is idle for [`IDLE_TIME_MAX`] | It is closed |
//!
//! A call is never repeated, because the server may have executed it.

use std::any::Any;
use std::collections::{BTreeMap, VecDeque};
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep_until, timeout};

use super::{Error, Stream};

/// A task's idle connections. Each occupies a process or a thread of its server.
const IDLE_MAX: usize = 64;
/// How long a connection is kept without use.
const IDLE_TIME_MAX: Duration = Duration::from_secs(60);
/// How long after its last response a connection is used without a ping. A busy task sends none.
const TRUSTED_TIME_MAX: Duration = Duration::from_secs(1);
/// The time for a reset and a ping. It leaves a store call the time for a new connection.
const CHECK_TIME_MAX: Duration = Duration::from_secs(3);
/// How long a call waits while all connections to its address are in use.
const WAIT_TIME_MAX: Duration = Duration::from_secs(30);

/// A connection that can be reused.
pub(crate) trait Pooled: Send + 'static {
    fn stream(&mut self) -> &mut Stream;

    /// Asks the server to forget the session's state, without waiting. `false` if the connection
    /// cannot be reused.
    fn start_reset(&mut self) -> bool;

    /// Reads the response to the reset.
    fn finish_reset(&mut self) -> impl Future<Output = Result<(), Error>> + Send;

    /// Makes a round trip without effects.
    fn ping(&mut self) -> impl Future<Output = Result<(), Error>> + Send;
}

/// Identifies the connections that can stand in for each other. A hash, so it holds no password.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PoolKey([u8; 32]);

impl PoolKey {
    /// The parts are the protocol and all settings of a connection.
    pub(crate) fn new(parts: &[&[u8]]) -> Self {
        let mut hash = Sha256::new();
        for part in parts {
            hash.update(part.len().to_le_bytes());
            hash.update(part);
        }
        Self(hash.finalize().into())
    }
}

/// See the [module](self).
pub(crate) struct Pool {
    idle_max: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The oldest first.
    idle: VecDeque<Idle>,
    /// Limits the leases of each address that has any.
    limits: BTreeMap<PoolKey, Weak<Semaphore>>,
    has_timer: bool,
}

struct Idle {
    key: PoolKey,
    since: Instant,
    connection: Box<dyn Any + Send>,
}

/// A connection in use. Dropping it returns the connection.
pub(crate) struct Lease<C: Pooled> {
    /// Taken only by the drop.
    connection: Option<Box<C>>,
    pool: Arc<Pool>,
    key: PoolKey,
    runtime: Handle,
    _permit: OwnedSemaphorePermit,
}

impl Pool {
    /// The pool of a task with this many sockets. Idle connections take at most a quarter of them.
    pub(crate) fn new(sockets: u32) -> Arc<Self> {
        let idle_max = IDLE_MAX.min(sockets as usize / 4);
        Arc::new(Self { idle_max, state: Mutex::default() })
    }

    /// An idle connection, or else the one that `open` makes. Waits while `max` are in use.
    pub(crate) async fn lease<C: Pooled>(
        self: &Arc<Self>,
        key: PoolKey,
        max: usize,
        open: impl Future<Output = Result<C, Error>>,
    ) -> Result<Lease<C>, Error> {
        let limit = self.limit(key, max);
        let Ok(Ok(permit)) = timeout(WAIT_TIME_MAX, limit.acquire_owned()).await else {
            return Err(Error::TooManyConnections(format!(
                "too many connections: all {max} to this address stayed in use for {WAIT_TIME_MAX:?}"
            )));
        };
        let connection = match self.reuse(key).await {
            Some(connection) => connection,
            None => Box::new(open.await?),
        };
        Ok(Lease {
            connection: Some(connection),
            pool: self.clone(),
            key,
            runtime: Handle::current(),
            _permit: permit,
        })
    }

    fn limit(&self, key: PoolKey, max: usize) -> Arc<Semaphore> {
        let mut state = self.state.lock();
        if let Some(limit) = state.limits.get(&key).and_then(Weak::upgrade) {
            return limit;
        }
        state.limits.retain(|_, limit| limit.strong_count() > 0);
        let limit = Arc::new(Semaphore::new(max));
        state.limits.insert(key, Arc::downgrade(&limit));
        limit
    }

    async fn reuse<C: Pooled>(&self, key: PoolKey) -> Option<Box<C>> {
        let mut connection = self.take_newest(key)?.downcast::<C>().ok()?;
        let is_trusted = connection.stream().read_at().elapsed() < TRUSTED_TIME_MAX;
        let check = async {
            connection.finish_reset().await?;
            if !is_trusted {
                connection.ping().await?;
            }
            Ok::<_, Error>(())
        };
        let checked = timeout(CHECK_TIME_MAX, check).await;
        if checked == Ok(Ok(())) && connection.stream().is_quiet() {
            return Some(connection);
        }
        self.close_idle(key);
        None
    }

    /// The newest, so that the surplus of a busy moment expires.
    fn take_newest(&self, key: PoolKey) -> Option<Box<dyn Any + Send>> {
        let mut state = self.state.lock();
        let index = state.idle.iter().rposition(|idle| idle.key == key)?;
        state.idle.remove(index).map(|idle| idle.connection)
    }

    fn close_idle(&self, key: PoolKey) {
        self.state.lock().idle.retain(|idle| idle.key != key);
    }

    fn keep(self: &Arc<Self>, key: PoolKey, connection: Box<dyn Any + Send>, runtime: &Handle) {
        let mut state = self.state.lock();
        state.idle.push_back(Idle { key, since: Instant::now(), connection });
        if state.idle.len() > self.idle_max {
            state.idle.pop_front();
        }
        if !std::mem::replace(&mut state.has_timer, true) {
            let pool = Arc::downgrade(self);
            runtime.spawn(skep_api::boxed(async move {
                while let Some(next) = pool.upgrade().and_then(|pool| pool.close_expired()) {
                    sleep_until(next).await;
                }
            }));
        }
    }

    /// Returns when the next connection expires. Without one, the timer ends.
    fn close_expired(&self) -> Option<Instant> {
        let mut state = self.state.lock();
        state.idle.retain(|idle| idle.since.elapsed() < IDLE_TIME_MAX);
        let next = state.idle.front().map(|idle| idle.since + IDLE_TIME_MAX);
        state.has_timer = next.is_some();
        next
    }
}

impl<C: Pooled> Deref for Lease<C> {
    type Target = C;

    fn deref(&self) -> &C {
        self.connection.as_deref().expect("a lease has its connection until it is dropped")
    }
}

impl<C: Pooled> DerefMut for Lease<C> {
    fn deref_mut(&mut self) -> &mut C {
        self.connection.as_deref_mut().expect("a lease has its connection until it is dropped")
    }
}

impl<C: Pooled> Drop for Lease<C> {
    fn drop(&mut self) {
        let Some(mut connection) = self.connection.take() else { return };
        if connection.stream().has_failed() {
            self.pool.close_idle(self.key);
        } else if connection.start_reset() {
            self.pool.keep(self.key, connection, &self.runtime);
        }
    }
}
