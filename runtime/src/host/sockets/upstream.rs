//! Notices when a guest blocks on a connection to an upstream, which is not a stall of its app.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// The addresses at which a task's network serves its upstreams.
pub fn upstream_addresses() -> impl Iterator<Item = IpAddr> {
    (1..u8::MAX).map(|last| Ipv4Addr::new(169, 254, 4, last).into())
}

/// Counts the waits of one instance.
#[derive(Clone, Default)]
pub(crate) struct UpstreamWaits(Arc<AtomicU32>);

/// It lasts until it is dropped.
pub(super) struct Wait(UpstreamWaits);

impl UpstreamWaits {
    pub(super) fn begin(&self) -> Wait {
        self.0.fetch_add(1, Ordering::Relaxed);
        Wait(self.clone())
    }

    #[cfg(feature = "wasi-0-3")]
    pub(crate) fn is_waiting(&self) -> bool {
        self.0.load(Ordering::Relaxed) > 0
    }
}

impl Drop for Wait {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::Relaxed);
    }
}
