//! What managers and a node tell each other about a slot that stays on the node while it is offline.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{TaskState, TaskStatus};

/// A task's part in a slot that its node keeps running while no manager is reachable.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SlotGrant {
    /// The slot's [number](crate::Slot::number).
    pub number: u64,
    /// The task's spec version.
    pub version: u64,
    /// If the node may start this held task itself, the delay before it does.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start_delay: Option<Duration>,
    /// If the task ends before it has run this long, the node returns to the previous version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub monitor: Option<Duration>,
    /// Whether the task was told to stop, but has the version to run if no later one can.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_fallback: bool,
}

/// A node's finding on a task that it [monitors](SlotGrant::monitor).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// It has not run for the monitoring period.
    Unconfirmed,
    /// It has.
    Confirmed,
    /// It failed before that, so its slot returns to the previous version.
    RolledBack,
}

impl Verdict {
    /// Every verdict.
    pub const ALL: [Self; 3] = [Self::Unconfirmed, Self::Confirmed, Self::RolledBack];

    /// The message of a status with this verdict.
    pub const fn message(self) -> &'static str {
        match self {
            Self::Unconfirmed => "not confirmed by its node",
            Self::Confirmed => "confirmed by its node",
            Self::RolledBack => "rolled back by its node",
        }
    }
}

impl TaskStatus {
    /// This status with a verdict.
    pub fn with_verdict(self, verdict: Verdict) -> Self {
        Self { message: verdict.message().into(), verdict: Some(verdict), ..self }
    }

    /// Whether the task has run, and was confirmed if it had to be. Its slot may then return to its
    /// version.
    pub fn is_established(&self) -> bool {
        use TaskState::{Complete, Failed, Running, Shutdown};
        match (self.verdict, self.state) {
            (Some(verdict), _) => verdict == Verdict::Confirmed,
            (None, Shutdown) => self.started_at.is_some() || self.exit.is_some(),
            (None, state) => matches!(state, Running | Complete | Failed),
        }
    }
}
