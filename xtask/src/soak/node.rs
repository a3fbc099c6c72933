//! `cargo xtask soak node`: 30 minutes of deploys, crashes and removals on a 64 MB disk.

use anyhow::Result;

use crate::{command, release};

/// `SKEP_SOAK_MINUTES` sets another duration.
pub(crate) fn run() -> Result<()> {
    command::run(&mut release::ignored_tests("process", "lists::")?)?;
    command::run(&mut release::ignored_tests("process", "churn::")?)
}
