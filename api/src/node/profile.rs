//! The samples of a task's stacks, which its node sends to `skep service profile` as JSON.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The longest profile. A node then ends it, even if the client has vanished.
pub const PROFILE_TIME_MAX: Duration = Duration::from_secs(300);
/// The time that one batch covers, unless its reader is slow or its task ends.
pub const BATCH_PERIOD: Duration = Duration::from_secs(1);
/// The CPU time that a sample of weight 1 stands for.
pub const SAMPLE_PERIOD: Duration = Duration::from_millis(5);

/// The samples since the previous batch. A tenant's process writes its own, so nothing is trusted.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SampleBatch {
    /// Its end, from the start of the profile.
    pub until_ms: u32,
    /// The names of functions, with their files if those are known.
    pub functions: Vec<String>,
    /// In the order of time.
    pub samples: Vec<Sample>,
    /// The samples that did not fit.
    pub dropped: u32,
    /// Whether a sample's functions had only numbers.
    pub lacks_names: bool,
    /// Whether the functions are an interpreter's own, because it does not reveal the app's.
    pub lacks_app_functions: bool,
}

/// The stack of one running instance.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sample {
    /// Its time, from the start of the profile.
    pub at_ms: u32,
    /// In units of [`SAMPLE_PERIOD`]. It exceeds 1 after a step that could not be interrupted.
    pub weight: u16,
    /// Indices of the batch's functions, from the innermost.
    pub stack: Vec<u32>,
}
