//! Sums of resource usage.

use std::iter::Sum;
use std::ops::AddAssign;

use crate::pb;

impl AddAssign for pb::Usage {
    fn add_assign(&mut self, other: Self) {
        // Nodes are untrusted.
        self.cpu_ns = self.cpu_ns.saturating_add(other.cpu_ns);
        self.memory_bytes = self.memory_bytes.saturating_add(other.memory_bytes);
        self.requests = self.requests.saturating_add(other.requests);
        self.failures = self.failures.saturating_add(other.failures);
    }
}

impl Sum for pb::Usage {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |mut sum, usage| {
            sum += usage;
            sum
        })
    }
}
