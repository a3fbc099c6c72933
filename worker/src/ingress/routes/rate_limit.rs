//! Limits the request rate of each client of a route.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use parking_lot::Mutex;
use skep_api::{RateLimit, RefillRate, TokenBucket};
use tokio::time::Instant;

/// How many clients a route tracks, in about 1.5 MB. Further clients share one allowance.
const CLIENTS_MAX: usize = 16_384;
const PRUNE_PERIOD: Duration = Duration::from_secs(1);

pub(super) struct RateLimiter {
    rate: RefillRate,
    /// How many requests an idle client may send at once.
    burst: u64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Full buckets are pruned.
    clients: HashMap<Option<IpAddr>, TokenBucket<Instant>>,
    pruned_at: Option<Instant>,
}

impl RateLimiter {
    pub(super) fn new(limit: RateLimit) -> Self {
        let burst = u64::from(limit.requests.max(1));
        Self { rate: RefillRate::new(burst, limit.period), burst, state: Mutex::default() }
    }

    /// Counts a request, or returns how long its client must wait.
    pub(super) fn admit(&self, client: IpAddr, now: Instant) -> Result<(), Duration> {
        let mut state = self.state.lock();
        let State { clients, pruned_at } = &mut *state;
        if pruned_at.is_none_or(|at| now >= at + PRUNE_PERIOD) {
            clients.retain(|_, bucket| bucket.used(self.rate, now) > 0);
            *pruned_at = Some(now);
        }
        let client = subscriber(client);
        let is_tracked = clients.len() < CLIENTS_MAX || clients.contains_key(&Some(client));
        let bucket = clients.entry(is_tracked.then_some(client)).or_default();
        let wait = bucket.time_until_at_most(self.burst - 1, self.rate, now);
        if !wait.is_zero() {
            return Err(wait);
        }
        bucket.take(1, self.rate, now);
        Ok(())
    }
}

/// The address under which a client is counted. One subscriber has a whole IPv6 /64.
pub(super) fn subscriber(client: IpAddr) -> IpAddr {
    match client.to_canonical() {
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() & (u128::MAX << 64)).into(),
        ip @ IpAddr::V4(_) => ip,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn each_client_gets_a_burst_and_then_the_rate() {
        let (limiter, start) =
            (RateLimiter::new(RateLimit { requests: 2, period: 4 * SECOND }), Instant::now());
        for (client, second, expected) in [
            ("2001:db8::1", 0, Ok(())),
            ("2001:db8::2", 0, Ok(())),
            ("2001:db8::3", 1, Err(SECOND)),
            ("192.0.2.1", 1, Ok(())),
            ("2001:db8::1", 2, Ok(())),
            ("2001:db8::1", 2, Err(2 * SECOND)),
        ] {
            assert_eq!(limiter.admit(client.parse().unwrap(), start + SECOND * second), expected);
        }
    }

    #[test]
    fn the_table_of_clients_is_bounded_and_recovers() {
        let (limiter, now) =
            (RateLimiter::new(RateLimit { requests: 1, period: SECOND }), Instant::now());
        let clients = (0..2 * CLIENTS_MAX as u32).map(|n| IpAddr::from(n.to_be_bytes()));
        assert_eq!(clients.filter(|ip| limiter.admit(*ip, now).is_ok()).count(), CLIENTS_MAX + 1);
        assert_eq!(limiter.admit([192, 0, 2, 1].into(), now + SECOND), Ok(()));
    }
}
