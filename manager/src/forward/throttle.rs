//! A tenant's quotas on API requests, counted by the manager that it connects to.
//!
//! A request above the rate is delayed, so a client that waits for each response is only slowed.
//! A request is refused if it would wait too long, or if too many are open.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use skep_api::{Error, ErrorKind, Quota, RefillRate, Result, Tenant, TokenBucket};
use tokio::time::Instant;

/// A token is a nanosecond, and a request costs the interval of its tenant's rate. The backlog is
/// thus a time, which does not grow when the quota is lowered.
const REFILL: RefillRate = RefillRate::per_second(NANOS_PER_SECOND);
const NANOS_PER_SECOND: u64 = 1_000_000_000;
/// An idle tenant may send this much of its rate at once.
const BURST: Duration = Duration::from_secs(4);
/// The longest delay: twice the interval of the lowest rate.
const DELAY_MAX: Duration = Duration::from_secs(2);

/// The accounts of the tenants that called recently, by tenant ID. Cheap to copy.
#[derive(Clone, Default)]
pub(crate) struct Throttle(Arc<Mutex<BTreeMap<String, Account>>>);

#[derive(Default)]
struct Account {
    bucket: TokenBucket<Instant>,
    /// Each open request holds a copy.
    open: Arc<()>,
}

/// Counts as an open request until it is dropped.
#[derive(Debug)]
pub(super) struct Permit {
    pub(super) delay: Duration,
    _open: Arc<()>,
}

impl Throttle {
    pub(super) fn admit(&self, tenant: &Tenant, now: Instant) -> Result<Permit> {
        let mut accounts = self.0.lock();
        if !accounts.contains_key(&tenant.id) {
            accounts
                .retain(|_, of| of.bucket.used(REFILL, now) > 0 || Arc::strong_count(&of.open) > 1);
        }
        let account = accounts.entry(tenant.id.clone()).or_default();
        let refused = |quota: Quota, used: u64, limit| Error {
            kind: ErrorKind::Unavailable,
            ..quota.exceeded(&tenant.name, used, used.saturating_add(1), limit)
        };
        let open = Arc::strong_count(&account.open) as u64 - 1;
        if let Some(limit) = tenant.quotas.limit(Quota::ApiStreams).filter(|limit| open >= *limit) {
            return Err(refused(Quota::ApiStreams, open, limit));
        }
        let mut delay = Duration::ZERO;
        if let Some(rate) = tenant.quotas.limit(Quota::ApiRate) {
            let mut bucket = account.bucket;
            bucket.take(NANOS_PER_SECOND / rate.max(1), REFILL, now);
            delay = bucket.time_until_at_most(BURST.as_secs() * NANOS_PER_SECOND, REFILL, now);
            if delay > DELAY_MAX {
                return Err(refused(Quota::ApiRate, rate, rate));
            }
            account.bucket = bucket;
        }
        Ok(Permit { delay, _open: account.open.clone() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tenant(name: &str, quota: &str) -> Tenant {
        let mut tenant = Tenant::new(name.to_owned(), name);
        tenant.set(quota, "1").unwrap();
        tenant
    }

    #[test]
    fn a_tenant_above_its_rate_is_delayed_and_then_refused_alone() {
        let (throttle, now, ann) = (Throttle::default(), Instant::now(), tenant("ann", "api-rate"));
        let delays = [(); 6].map(|()| throttle.admit(&ann, now).unwrap().delay.as_secs());
        assert_eq!(delays, [0, 0, 0, 0, 1, 2]);
        assert!(throttle.admit(&tenant("bob", "api-rate"), now).unwrap().delay.is_zero());
        assert!(throttle.admit(&ann, now).unwrap_err().message.contains("`api-rate`"));
        assert!(throttle.admit(&ann, now + BURST).unwrap().delay.is_zero());
    }

    #[test]
    fn lowering_the_rate_does_not_lengthen_the_backlog() {
        let throttle = Throttle::default();
        let now = Instant::now();
        let mut ann = tenant("ann", "api-rate");
        ann.set("api-rate", "1000").unwrap();
        assert_eq!((0..7000).filter(|_| throttle.admit(&ann, now).is_ok()).count(), 6000);
        ann.set("api-rate", "1").unwrap();
        assert!(throttle.admit(&ann, now + BURST).unwrap().delay.is_zero());
    }

    #[test]
    fn a_request_counts_against_its_tenant_until_it_ends() {
        let (throttle, ann) = (Throttle::default(), tenant("ann", "api-streams"));
        let open = throttle.admit(&ann, Instant::now()).unwrap();
        assert!(throttle.admit(&ann, Instant::now()).unwrap_err().message.contains("1 in use"));
        drop(open);
        assert!(throttle.admit(&ann, Instant::now()).is_ok());
    }
}
