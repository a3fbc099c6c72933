//! The release binary.

use std::path::PathBuf;

use anyhow::{Context, Result};

use crate::command::{cargo, run, target_dir};
use crate::test;

/// Builds the release binary and returns its path.
pub(crate) fn build() -> Result<PathBuf> {
    build_profile("release", "the release binary (about 45 minutes on two cores the first time)")
}

/// Builds a binary that is quick to compile and fast enough to try, and returns its path.
pub(crate) fn build_for_demo() -> Result<PathBuf> {
    build_profile("demo", "an unoptimised binary (several minutes the first time)")
}

/// `SKEP_BIN` names an existing binary to use instead.
fn build_profile(profile: &str, description: &str) -> Result<PathBuf> {
    if let Some(binary) = std::env::var_os("SKEP_BIN").map(PathBuf::from) {
        // Daemons are started in directories of their own.
        return binary.canonicalize().with_context(|| binary.display().to_string());
    }
    println!("building {description}");
    run(cargo().args(["build", "--quiet", "--profile", profile, "-p", "skep-cli"]))?;
    Ok(target_dir()?.join(profile).join("skep"))
}

/// The command that runs a test target's matching `#[ignore]`d tests against the release binary.
pub(crate) fn ignored_tests(target: &str, filter: &str) -> Result<std::process::Command> {
    crate::guests::build()?;
    let mut tests = test::workspace_cargo("test");
    tests.env("SKEP_BIN", build()?).args(["--test", target]);
    // Thousands of its agents share two cores with the managers that they measure.
    tests.args(["--config", "profile.dev.package.skep-fleet.opt-level=2"]);
    tests.args(["--", "--ignored", "--nocapture", filter]);
    Ok(tests)
}
