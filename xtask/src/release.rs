//! The release binary.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::command::{cargo, run, target_dir};
use crate::test;

/// Returns the [`chosen`] binary, or else builds the release binary.
pub(crate) fn build() -> Result<PathBuf> {
    if let Some(binary) = chosen()? {
        return Ok(binary);
    }
    println!("building the release binary (23 to 45 minutes on two cores the first time)");
    let binary = target_dir()?.join("release/skep");
    let map = format!("-Clink-arg=-Wl,-Map={}", link_map(&binary).display());
    run(cargo().args([
        "rustc",
        "--quiet",
        "--release",
        "-p",
        "skep-cli",
        "--bin=skep",
        "--",
        &map,
    ]))?;
    Ok(binary)
}

/// Where the linker lists the contents of a binary.
pub(crate) fn link_map(binary: &Path) -> PathBuf {
    binary.with_extension("map")
}

/// The existing binary that `SKEP_BIN` names.
pub(crate) fn chosen() -> Result<Option<PathBuf>> {
    let binary = std::env::var_os("SKEP_BIN").map(PathBuf::from);
    // Daemons are started in directories of their own.
    binary.map(|it| it.canonicalize().with_context(|| it.display().to_string())).transpose()
}

/// The command that runs a test target against the release binary.
pub(crate) fn tests(target: &str) -> Result<Command> {
    crate::guests::build()?;
    let mut tests = test::workspace_cargo("test");
    tests.env("SKEP_BIN", build()?).args(["--test", target]);
    Ok(tests)
}

/// The command that runs a test target's matching `#[ignore]`d tests against the release binary.
pub(crate) fn ignored_tests(target: &str, filter: &str) -> Result<Command> {
    let mut tests = tests(target)?;
    // Thousands of its agents share two cores with the managers that they measure.
    tests.args(["--config", "profile.dev.package.skep-fleet.opt-level=2"]);
    tests.args(["--", "--ignored", "--nocapture", filter]);
    Ok(tests)
}
