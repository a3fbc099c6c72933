//! The load signal of a trigger.

use std::ops::AddAssign;

use skep_api::DurationCounts;

/// Counts a task's requests: the events for which a trigger invokes a component.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RequestCounts {
    /// Those that were passed to an instance.
    pub served: u64,
    /// The served ones that trapped, ran out of memory or sent no response.
    pub failed: u64,
    /// Those that were refused because the queue was full or the task was stopping.
    pub refused: u64,
    /// The served ones that got a rewound instance.
    pub rewound: u64,
    /// Those that are queued now.
    pub waiting: u64,
    /// The time until the response began, for those that were served.
    pub took: DurationCounts,
}

impl AddAssign for RequestCounts {
    fn add_assign(&mut self, other: Self) {
        self.served += other.served;
        self.failed += other.failed;
        self.refused += other.refused;
        self.rewound += other.rewound;
        self.waiting += other.waiting;
        self.took += other.took;
    }
}
