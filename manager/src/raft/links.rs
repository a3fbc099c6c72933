//! Channels to other managers, by their address.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::transport::Channel;

/// More than a swarm can have managers. Beyond this, the cache is cleared.
const LINKS_MAX: usize = 64;
/// How long a new connection may take before it is replaced. It needs several round trips, and each
/// lost packet adds a second or more, so retrying sooner would never connect over a slow or lossy
/// link. Requests have longer timeouts once such a link is measured.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(5);

/// Creates channels to other managers.
pub trait Dial: Send + Sync + 'static {
    /// A channel to the manager at `addr`, such as `192.0.2.1:2377`. It connects on first use and
    /// reconnects as needed. The server must authenticate as a manager of this swarm.
    fn channel(&self, addr: &str) -> Channel;
}

/// A cache of channels.
pub(crate) struct Links {
    dial: Arc<dyn Dial>,
    channels: Mutex<BTreeMap<String, Link>>,
    /// The addresses whose last ping was refused by a manager of an earlier protocol.
    pub(super) earlier: Mutex<BTreeSet<String>>,
}

/// The channel to one address.
struct Link {
    channel: Channel,
    since: Instant,
    /// When the last response arrived on it.
    responded_at: Option<Instant>,
}

impl Links {
    pub(crate) fn new(dial: Arc<dyn Dial>) -> Self {
        Self { dial, channels: Mutex::default(), earlier: Mutex::default() }
    }

    /// The channel to that address.
    pub(crate) fn to(&self, addr: &str) -> Channel {
        let mut channels = self.channels.lock();
        if let Some(link) = channels.get(addr) {
            return link.channel.clone();
        }
        if channels.len() >= LINKS_MAX {
            channels.clear();
        }
        let channel = self.dial.channel(addr);
        let link = Link { channel: channel.clone(), since: Instant::now(), responded_at: None };
        channels.insert(addr.to_owned(), link);
        channel
    }

    /// Records a response on `channel` to a request that was sent at `sent_at`.
    ///
    /// If that channel was dropped meanwhile, it was only slow. It returns unless its successor
    /// already works, because a new connection costs several round trips on that same link.
    pub(crate) fn record_response(&self, addr: &str, channel: Channel, sent_at: Instant) {
        let responded_at = Some(Instant::now());
        let mut channels = self.channels.lock();
        match channels.get_mut(addr) {
            Some(link) if sent_at >= link.since => link.responded_at = responded_at,
            Some(link) if link.responded_at.is_some() => {}
            _ => {
                channels.insert(addr.to_owned(), Link { channel, since: sent_at, responded_at });
            }
        }
    }

    /// Records that a request sent at `sent_at` timed out, and drops the channel if it is silent.
    /// After a partition heals, TCP's retransmission backoff would keep the old connection silent
    /// for a long time.
    ///
    /// A channel stays if it is newer than the request, may still be connecting, or carried a
    /// response in the second half of the wait.
    pub(crate) fn record_timeout(&self, addr: &str, sent_at: Instant, now: Instant) {
        let mut channels = self.channels.lock();
        let is_silent = |link: &Link| match link.responded_at {
            Some(at) => now.duration_since(at) >= now.duration_since(sent_at) / 2,
            None => now.duration_since(link.since) >= CONNECT_TIME_MAX,
        };
        if channels.get(addr).is_some_and(|link| sent_at >= link.since && is_silent(link)) {
            channels.remove(addr);
        }
    }

    /// Drops the channel to an address at which no member was found.
    pub(crate) fn forget(&self, addr: &str) {
        self.channels.lock().remove(addr);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use tonic::transport::Endpoint;

    use super::*;

    const ADDR: &str = "192.0.2.1:2377";

    #[derive(Default)]
    struct Counted(AtomicU32);

    impl Dial for Counted {
        fn channel(&self, _addr: &str) -> Channel {
            self.0.fetch_add(1, Ordering::Relaxed);
            Endpoint::from_static("http://nowhere.invalid").connect_lazy()
        }
    }

    #[tokio::test]
    async fn a_channel_is_not_replaced_while_it_may_be_connecting() {
        let dial = Arc::new(Counted::default());
        let links = Links::new(dial.clone());
        let dialled = || {
            drop(links.to(ADDR));
            dial.0.load(Ordering::Relaxed)
        };
        let before = Instant::now();
        assert_eq!(dialled(), 1);
        let start = Instant::now();
        let second = Duration::from_secs(1);
        links.record_timeout(ADDR, start, start + second);
        assert_eq!(dialled(), 1, "it may still be connecting");
        links.record_timeout(ADDR, before, start + CONNECT_TIME_MAX);
        assert_eq!(dialled(), 1, "that request used an earlier channel");
        links.record_timeout(ADDR, start, start + CONNECT_TIME_MAX);
        assert_eq!(dialled(), 2);
        let start = Instant::now();
        links.record_response(ADDR, links.to(ADDR), start);
        links.record_timeout(ADDR, start, start + second);
        assert_eq!(dialled(), 3, "it worked, and has fallen silent");
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_channel_is_kept_and_a_late_response_restores_it() {
        let dial = Arc::new(Counted::default());
        let links = Links::new(dial.clone());
        let channel = links.to(ADDR);
        let start = Instant::now();
        let second = Duration::from_secs(1);
        tokio::time::advance(second).await;
        links.record_response(ADDR, channel.clone(), start);
        links.record_timeout(ADDR, start, start + second);
        assert!(links.channels.lock().contains_key(ADDR), "other requests get responses");

        links.record_timeout(ADDR, start + second, start + 2 * second);
        assert!(links.channels.lock().is_empty());
        tokio::time::advance(2 * second).await;
        links.record_response(ADDR, channel, start + second);
        drop(links.to(ADDR));
        assert_eq!(dial.0.load(Ordering::Relaxed), 1);
    }
}
