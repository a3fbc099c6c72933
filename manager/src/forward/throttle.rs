//! A tenant's quotas on API requests, counted by the manager that it connects to.
//!
//! A request above the rate is delayed, so a client that waits for each response is only slowed.
//! A request is refused if it would wait too long, or if too many are open.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use skep_api::{Error, ErrorKind, Quota, Result, Tenant};

/// An idle tenant may send this much of its rate at once.
const BURST: Duration = Duration::from_secs(4);
/// The longest delay: twice the interval of the lowest rate.
const DELAY_MAX: Duration = Duration::from_secs(2);

/// The accounts of the tenants that called recently, by tenant ID. Cheap to copy.
#[derive(Clone, Default)]
pub(crate) struct Throttle(Arc<Mutex<BTreeMap<String, Account>>>);

struct Account {
    /// When the requests so far would have ended at exactly the rate.
    busy_until: Instant,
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
            accounts.retain(|_, of| of.busy_until > now || Arc::strong_count(&of.open) > 1);
        }
        let fresh = || Account { busy_until: now, open: Arc::default() };
        let account = accounts.entry(tenant.id.clone()).or_insert_with(fresh);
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
            let interval = Duration::from_nanos(1_000_000_000 / rate.max(1));
            let until = account.busy_until.max(now) + interval;
            delay = (until - now).saturating_sub(BURST);
            if delay > DELAY_MAX {
                return Err(refused(Quota::ApiRate, rate, rate));
            }
            account.busy_until = until;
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
    fn a_request_counts_against_its_tenant_until_it_ends() {
        let (throttle, ann) = (Throttle::default(), tenant("ann", "api-streams"));
        let open = throttle.admit(&ann, Instant::now()).unwrap();
        assert!(throttle.admit(&ann, Instant::now()).unwrap_err().message.contains("1 in use"));
        drop(open);
        assert!(throttle.admit(&ann, Instant::now()).is_ok());
    }
}
