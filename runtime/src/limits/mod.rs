//! Limits and accounting: the memory and log lines that a task may use.

pub(crate) mod instance;
pub(crate) mod memory;
pub(crate) mod outcome;
pub(crate) mod process;
pub(crate) mod rate;
