//! Tells a node which log a subscription reads.
//!
//! The carrier is the top byte of the subscription's ID. Users cannot choose it, even through a
//! released manager, and a released node ignores it and reads its assigned tasks.

const SHIFT: u32 = 56;

/// The log that a subscription reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum LogSource {
    /// The tasks that managers still list. Docker's client fails on a line of any other.
    #[default]
    ListedTasks = 0,
    /// Removed tasks too.
    AllTasks = 1,
    /// The node's daemon.
    Daemon = 2,
    /// The samples of one task's stacks.
    Profile = 3,
}

impl LogSource {
    /// The ID of the subscription with this serial number.
    pub const fn subscription(self, serial: u64) -> u64 {
        ((self as u64) << SHIFT) | serial
    }

    /// The source that the ID of a subscription names.
    pub const fn of(subscription: u64) -> Self {
        match subscription >> SHIFT {
            1 => Self::AllTasks,
            2 => Self::Daemon,
            3 => Self::Profile,
            _ => Self::ListedTasks,
        }
    }
}
