//! Channels to other managers, by their address.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use tonic::transport::Channel;

/// Channels that are kept. More than managers a swarm can have: beyond that all are made anew.
const LINKS_MAX: usize = 64;
/// How long a new connection may take before another one is tried in its place. It needs several
/// round trips, and each packet that is lost on the way costs it a second or more: whoever tries
/// again sooner never connects over a link that is slow or bad.
const CONNECTING: Duration = Duration::from_secs(5);

/// Makes channels to other managers' port.
pub trait Dial: Send + Sync + 'static {
    /// A channel to the manager at `addr`, `192.0.2.1:2377`. It connects when it is first used,
    /// and again when it has to; what it reaches has proved that it is a manager of this swarm.
    fn channel(&self, addr: &str) -> Channel;
}

/// The channels that there are.
pub(crate) struct Links {
    dial: Arc<dyn Dial>,
    ways: Mutex<BTreeMap<String, Way>>,
}

/// The way to one address.
struct Way {
    channel: Channel,
    since: Instant,
    /// An answer has come over it.
    works: bool,
}

impl Links {
    pub(crate) fn new(dial: Arc<dyn Dial>) -> Self {
        Self { dial, ways: Mutex::default() }
    }

    /// The channel to that address.
    pub(crate) fn to(&self, addr: &str) -> Channel {
        let mut ways = self.ways();
        if let Some(way) = ways.get(addr) {
            return way.channel.clone();
        }
        if ways.len() >= LINKS_MAX {
            ways.clear();
        }
        let channel = self.dial.channel(addr);
        let way = Way { channel: channel.clone(), since: Instant::now(), works: false };
        ways.insert(addr.to_owned(), way);
        channel
    }

    /// What was asked at `asked_at` was answered.
    pub(crate) fn answered(&self, addr: &str, asked_at: Instant) {
        if let Some(way) = self.ways().get_mut(addr) {
            way.works |= asked_at >= way.since;
        }
    }

    /// What was asked at `asked_at` was not answered until `now`. Connects anew next time, unless
    /// that has happened since, or may still be under way: a connection over a link that was cut
    /// stays silent for long after the link is back, because TCP waits longer each time that it
    /// tries again.
    pub(crate) fn missed(&self, addr: &str, asked_at: Instant, now: Instant) {
        let mut ways = self.ways();
        let is_silent = |way: &Way| {
            asked_at >= way.since && (way.works || now.duration_since(way.since) >= CONNECTING)
        };
        if ways.get(addr).is_some_and(is_silent) {
            ways.remove(addr);
        }
    }

    /// Lets go of the way to an address where no member was found.
    pub(crate) fn forget(&self, addr: &str) {
        self.ways().remove(addr);
    }

    fn ways(&self) -> MutexGuard<'_, BTreeMap<String, Way>> {
        self.ways.lock()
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
    async fn a_connection_gets_the_time_that_it_takes_to_be_made() {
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
        links.missed(ADDR, start, start + second);
        assert_eq!(dialled(), 1, "it may still be connecting");
        links.missed(ADDR, before, start + CONNECTING);
        assert_eq!(dialled(), 1, "that was asked over another one");
        links.missed(ADDR, start, start + CONNECTING);
        assert_eq!(dialled(), 2);
        let start = Instant::now();
        links.answered(ADDR, before);
        links.missed(ADDR, start, start + second);
        assert_eq!(dialled(), 2, "what answered was another one");
        links.answered(ADDR, start);
        links.missed(ADDR, start, start + second);
        assert_eq!(dialled(), 3, "it worked, and does no more");
    }
}
