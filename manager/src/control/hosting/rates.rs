//! The rate limits of invitations. The leader counts in memory, and only the visitors that it admits,
//! so a mistyped name costs nothing and the table is no larger than the recent new tenants.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use parking_lot::Mutex;
use skep_api::{Digest, Error, ErrorDetail, ErrorKind, RateLimit, RefillRate, Remote, TokenBucket};
use skep_manager_core::hosting::Invitation;
use tokio::time::Instant;

/// The visitors that share a limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Visitors {
    All,
    /// Those whose address is unknown count as one.
    At(Option<IpAddr>),
}

type Admission = Result<(), Error>;
type Buckets = BTreeMap<(Digest, Visitors), (TokenBucket<Instant>, RefillRate)>;

/// The buckets that are not full, by their invitation's identity.
#[derive(Default)]
pub(in crate::control) struct AcceptRates(Mutex<Buckets>);

impl AcceptRates {
    /// Refuses a visitor for whom [`Self::take`] would fail.
    pub(super) fn check(&self, of: &Invitation, from: Option<IpAddr>, now: Instant) -> Admission {
        check(&self.0.lock(), of, from, now)
    }

    /// Counts a visitor against each limit, or against none if one is reached.
    pub(super) fn take(&self, of: &Invitation, from: Option<IpAddr>, now: Instant) -> Admission {
        let mut buckets = self.0.lock();
        check(&buckets, of, from, now)?;
        buckets.retain(|_, (bucket, rate)| bucket.used(*rate, now) > 0);
        for (visitors, limit) in limits(of, from) {
            let rate = RefillRate::new(limit.requests.into(), limit.period);
            let entry = buckets.entry((of.identity(), visitors));
            entry.or_insert((TokenBucket::default(), rate)).0.take(1, rate, now);
        }
        Ok(())
    }
}

fn check(buckets: &Buckets, of: &Invitation, from: Option<IpAddr>, now: Instant) -> Admission {
    for (visitors, limit) in limits(of, from) {
        let Some((bucket, rate)) = buckets.get(&(of.identity(), visitors)) else { continue };
        let wait = bucket.time_until_at_most(limit.requests.saturating_sub(1).into(), *rate, now);
        if !wait.is_zero() {
            let origin = if visitors == Visitors::All { "" } else { " from your address" };
            let message = format!("too many visitors{origin} have just used this invitation");
            let seconds = wait.as_secs() + 1;
            return Err(Error::new(ErrorKind::Unavailable, message)
                .hint(format!("try again in {seconds} s"))
                .with_detail(ErrorDetail::RetryAfter(seconds)));
        }
    }
    Ok(())
}

fn limits(of: &Invitation, from: Option<IpAddr>) -> impl Iterator<Item = (Visitors, RateLimit)> {
    let all = of.rate.map(|limit| (Visitors::All, limit));
    all.into_iter().chain(of.address_rate.map(|limit| (Visitors::At(from), limit)))
}

/// The client's address. One subscriber has a whole IPv6 /64, so that counts as one address.
pub(super) fn client_address(remote: Option<&Remote>) -> Option<IpAddr> {
    let parse = |word: &str| {
        word.parse::<IpAddr>().ok().or_else(|| Some(word.parse::<SocketAddr>().ok()?.ip()))
    };
    Some(match remote?.0.split(' ').find_map(parse)?.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_link_and_each_address_have_their_own_limit() {
        let mut invitation = Invitation::new(Digest([1; 32]), 100);
        invitation.rate = RateLimit::parse("4/m");
        invitation.address_rate = RateLimit::parse("2/h");
        let rates = AcceptRates::default();
        let start = Instant::now();
        for (second, remote, refusal) in [
            (0, "[2001:db8::1]:80", ""),
            (0, "2001:db8::2 (web UI)", ""),
            (0, "2001:db8::3", "from your address"),
            (0, "192.0.2.1:80", ""),
            (0, "::ffff:192.0.2.1", ""),
            (0, "192.0.2.2", "visitors have"),
            (15, "192.0.2.1", "from your address"),
            (15, "192.0.2.2", ""),
            (1800, "192.0.2.1", ""),
        ] {
            let from = client_address(Some(&Remote(remote.into())));
            let taken = rates.take(&invitation, from, start + Duration::from_secs(second));
            let message = taken.err().map(|error| error.message).unwrap_or_default();
            assert!(message.contains(refusal), "{remote}: {message}");
            assert_eq!(message.is_empty(), refusal.is_empty(), "{remote}: {message}");
        }
    }
}
