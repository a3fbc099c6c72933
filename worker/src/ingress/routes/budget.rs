//! Shares out the daemon's CPU time and memory for password hashes and compression.
//!
//! No task is charged for either. So each *owner*, a tenant or a service of no tenant, has a budget
//! within that of its class, and tenants never take from the others' class.
//!
//! | work | order | when a budget is spent |
//! |---|---|---|
//! | a hash | one at a time in each class; owners take turns, and so do the clients of one owner | it waits, and then the request gets 429 |
//! | compression | on the connection's thread, in slices | new responses are not compressed, and running ones slow down |

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use skep_api::{RefillRate, TokenBucket};
use tokio::sync::{OwnedMutexGuard, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, timeout};

use super::rate_limit::subscriber;

/// How long a request waits for its turn to hash.
const HASH_WAIT_MAX: Duration = Duration::from_secs(15);
/// The requests that wait for a hash, each with its head: of one owner, and of one client of it.
const WAITING_MAX: usize = 2048;
const CLIENT_WAITING_MAX: usize = 256;
/// Microseconds of hashing in a second: a tenth of a core for a tenant, and half for all tenants.
const TENANT_HASH_MICROS_MAX: u64 = 100_000;
const TENANTS_HASH_MICROS_MAX: u64 = 500_000;
/// Bytes compressed in a second. With gzip, that is about as much CPU time as for hashing.
const TENANT_COMPRESS_BYTES_MAX: u64 = 4 << 20;
const TENANTS_COMPRESS_BYTES_MAX: u64 = 20 << 20;
/// How many seconds of those rates an idle tenant may use at once.
const HASH_BURST_SECS: u64 = 20;
const COMPRESS_BURST_SECS: u64 = 2;
/// The responses that are compressed at once, at about 0.5 MB each: of a class, and of one tenant.
const ENCODERS_MAX: usize = 128;
const TENANT_ENCODERS_MAX: usize = 32;

/// First come, first served.
type Queue = tokio::sync::Mutex<()>;
/// The right to hold one encoder.
pub(super) type EncoderPermit = [OwnedSemaphorePermit; 2];

/// The budgets of a node.
pub(super) struct Budgets {
    tenants: HashMap<String, Weak<Budget>>,
    all_tenants: Arc<Share>,
    all_others: Arc<Share>,
}

/// The budget of one owner.
pub(super) struct Budget {
    /// Its own, and its class's.
    shares: [Arc<Share>; 2],
    waiting: Semaphore,
    clients: Mutex<HashMap<IpAddr, Weak<Queue>>>,
}

struct Share {
    hash_queue: Arc<Queue>,
    hash_micros: Allowance,
    compress_bytes: Allowance,
    encoders: Arc<Semaphore>,
}

struct Allowance {
    /// `None` for no limit.
    rate: Option<RefillRate>,
    burst: u64,
    bucket: Mutex<TokenBucket<Instant>>,
}

impl Default for Budgets {
    fn default() -> Self {
        let rates = (TENANTS_HASH_MICROS_MAX, TENANTS_COMPRESS_BYTES_MAX);
        Self {
            tenants: HashMap::new(),
            all_tenants: Share::new(Some(rates), ENCODERS_MAX),
            all_others: Share::new(None, ENCODERS_MAX),
        }
    }
}

impl Budgets {
    /// The budget for a service of `tenant`, or of none.
    pub(super) fn of(&mut self, tenant: Option<&str>) -> Arc<Budget> {
        let budget = |own: Arc<Share>, class: &Arc<Share>| {
            let shares = [own, class.clone()];
            Arc::new(Budget {
                shares,
                waiting: Semaphore::new(WAITING_MAX),
                clients: Mutex::default(),
            })
        };
        let Some(tenant) = tenant else {
            return budget(Share::new(None, ENCODERS_MAX), &self.all_others);
        };
        if let Some(known) = self.tenants.get(tenant).and_then(Weak::upgrade) {
            return known;
        }
        let rates = (TENANT_HASH_MICROS_MAX, TENANT_COMPRESS_BYTES_MAX);
        let new = budget(Share::new(Some(rates), TENANT_ENCODERS_MAX), &self.all_tenants);
        self.tenants.retain(|_, budget| budget.strong_count() > 0);
        self.tenants.insert(tenant.to_owned(), Arc::downgrade(&new));
        new
    }
}

impl Budget {
    /// Runs `verify` off the I/O threads when it is the turn of `client`, unless `is_known` has become
    /// true by then. `None` if too many requests are waiting.
    pub(super) async fn hash(
        &self,
        client: IpAddr,
        is_known: impl Fn() -> bool + Send + Sync,
        verify: impl FnOnce() -> bool + Send + 'static,
    ) -> Option<bool> {
        let _waiting = self.waiting.try_acquire().ok()?;
        let queue = self.queue_of(subscriber(client))?;
        let turns = async {
            let mut turns: Vec<OwnedMutexGuard<()>> = vec![queue.lock_owned().await];
            for share in &self.shares {
                if is_known() {
                    return None;
                }
                turns.push(share.hash_queue.clone().lock_owned().await);
                let wait = share.hash_micros.wait_for(0);
                if !wait.is_zero() {
                    sleep(wait).await;
                }
            }
            Some(turns)
        };
        let Some(turns) = timeout(HASH_WAIT_MAX, turns).await.ok()? else { return Some(true) };
        let shares = self.shares.clone();
        // The turns end with the work, even if the client leaves earlier.
        let work = tokio::task::spawn_blocking(move || {
            let began = std::time::Instant::now();
            let is_right = verify();
            let micros = u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX);
            shares.iter().for_each(|share| share.hash_micros.charge(micros));
            drop(turns);
            is_right
        });
        work.await.ok()
    }

    /// Permits an encoder, unless compressing `bytes` would have to wait.
    pub(super) fn encoder(&self, bytes: u64) -> Option<EncoderPermit> {
        if !self.compress_wait(bytes).is_zero() {
            return None;
        }
        let permit = |share: &Share| share.encoders.clone().try_acquire_owned().ok();
        Some([permit(&self.shares[0])?, permit(&self.shares[1])?])
    }

    /// How long it takes until `bytes` may be compressed.
    pub(super) fn compress_wait(&self, bytes: u64) -> Duration {
        let waits = self.shares.iter().map(|share| share.compress_bytes.wait_for(bytes));
        waits.max().unwrap_or_default()
    }

    pub(super) fn compressed(&self, bytes: u64) {
        self.shares.iter().for_each(|share| share.compress_bytes.charge(bytes));
    }

    fn queue_of(&self, client: IpAddr) -> Option<Arc<Queue>> {
        let mut clients = self.clients.lock();
        if let Some(queue) = clients.get(&client).and_then(Weak::upgrade) {
            return (Arc::strong_count(&queue) <= CLIENT_WAITING_MAX).then_some(queue);
        }
        let queue = Arc::<Queue>::default();
        clients.retain(|_, queue| queue.strong_count() > 0);
        clients.insert(client, Arc::downgrade(&queue));
        Some(queue)
    }
}

impl Share {
    /// `rates` are those of hashing and of compression.
    fn new(rates: Option<(u64, u64)>, encoders: usize) -> Arc<Self> {
        let allowance = |rate: Option<u64>, burst_secs: u64| Allowance {
            rate: rate.map(RefillRate::per_second),
            burst: rate.unwrap_or_default() * burst_secs,
            bucket: Mutex::default(),
        };
        let (hash_rate, compress_rate) = rates.unzip();
        Arc::new(Self {
            hash_queue: Arc::default(),
            hash_micros: allowance(hash_rate, HASH_BURST_SECS),
            compress_bytes: allowance(compress_rate, COMPRESS_BURST_SECS),
            encoders: Arc::new(Semaphore::new(encoders)),
        })
    }
}

impl Allowance {
    fn wait_for(&self, tokens: u64) -> Duration {
        let Some(rate) = self.rate else { return Duration::ZERO };
        let Some(rest) = self.burst.checked_sub(tokens) else { return Duration::MAX };
        self.bucket.lock().time_until_at_most(rest, rate, Instant::now())
    }

    fn charge(&self, tokens: u64) {
        if let Some(rate) = self.rate {
            self.bucket.lock().take(tokens, rate, Instant::now());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLIENT: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    #[tokio::test(start_paused = true)]
    async fn a_tenant_that_spends_its_budget_takes_nothing_from_others() {
        let mut budgets = Budgets::default();
        let [ann, anns_other, bob, admin] =
            [Some("ann"), Some("ann"), Some("bob"), None].map(|tenant| budgets.of(tenant));
        let held = Vec::from_iter(std::iter::from_fn(|| ann.encoder(0)));
        assert_eq!(held.len(), TENANT_ENCODERS_MAX);
        assert!(anns_other.encoder(0).is_none());
        drop(held);
        ann.compressed(TENANT_COMPRESS_BYTES_MAX * (COMPRESS_BURST_SECS + 1));
        ann.shares[0].hash_micros.charge(TENANT_HASH_MICROS_MAX * 100);
        assert_eq!(anns_other.compress_wait(0), Duration::from_secs(1));
        assert!(anns_other.encoder(0).is_none() && admin.encoder(u64::MAX).is_some());
        assert!(bob.encoder(1 << 20).is_some() && bob.encoder(1 << 30).is_none());
        assert_eq!(anns_other.hash(CLIENT, || false, || true).await, None);
        assert_eq!(bob.hash(CLIENT, || false, || true).await, Some(true));
    }

    #[tokio::test]
    async fn a_flood_from_one_client_delays_another_by_one_hash() {
        let budget = Budgets::default().of(None);
        let order = Arc::new(Mutex::new(Vec::new()));
        let busy = budget.shares[1].hash_queue.clone().lock_owned().await;
        let mut checks =
            Box::pin(futures_util::future::join_all([1, 1, 1, 2].map(|client: u8| {
                let order = order.clone();
                let verify = move || {
                    order.lock().push(client);
                    false
                };
                budget.hash([192, 0, 2, client].into(), || false, verify)
            })));
        assert!(futures_util::poll!(&mut checks).is_pending());
        drop(busy);
        assert_eq!(checks.await, [Some(false); 4]);
        assert_eq!(*order.lock(), [1, 2, 1, 1]);
    }
}
