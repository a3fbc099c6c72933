//! The load signal of a trigger.

use std::ops::AddAssign;

use skep_api::DurationCounts;

/// Counts a task's requests: the events for which a trigger invokes a component.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RequestCounts {
    /// Those that were given to an instance.
    pub served: u64,
    /// Those of them that failed: trapped, ran out of memory, or gave no answer.
    pub failed: u64,
    /// Those that were turned away because too many waited, or the task was stopping.
    pub refused: u64,
    /// Those that wait for their turn now.
    pub waiting: u64,
    /// How long it took until the answer of those that were served began.
    pub took: DurationCounts,
}

impl AddAssign for RequestCounts {
    fn add_assign(&mut self, other: Self) {
        self.served += other.served;
        self.failed += other.failed;
        self.refused += other.refused;
        self.waiting += other.waiting;
        self.took += other.took;
    }
}
