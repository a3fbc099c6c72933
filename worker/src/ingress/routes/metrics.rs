//! Counters for each route.

use std::ops::AddAssign;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use hyper::StatusCode;
use skep_api::{DurationCounts, Durations};

/// The responses of one route on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RouteTraffic {
    /// Counts by status class, from 1xx to 5xx.
    pub responses: [u64; 5],
    /// The time until each response began.
    pub took: DurationCounts,
}

impl AddAssign for RouteTraffic {
    fn add_assign(&mut self, other: Self) {
        self.responses =
            std::array::from_fn(|class| self.responses[class] + other.responses[class]);
        self.took += other.took;
    }
}

#[derive(Default)]
pub(super) struct RouteMeter {
    responses: [AtomicU64; 5],
    took: Durations,
}

impl RouteMeter {
    pub(super) fn count(&self, status: StatusCode, took: Duration) {
        let class = usize::from(status.as_u16() / 100).clamp(1, 5);
        self.responses[class - 1].fetch_add(1, Ordering::Relaxed);
        self.took.add(took);
    }

    pub(super) fn read(&self) -> RouteTraffic {
        let responses = self.responses.each_ref().map(|count| count.load(Ordering::Relaxed));
        RouteTraffic { responses, took: self.took.read() }
    }
}
