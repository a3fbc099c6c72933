//! The release binary.

use std::path::PathBuf;

use anyhow::{Context, Result};

use crate::command::{cargo, run, target_folder};

/// Builds it and answers where it is; `SKEP_BIN` names one that is there already.
pub(crate) fn build() -> Result<PathBuf> {
    if let Some(binary) = std::env::var_os("SKEP_BIN").map(PathBuf::from) {
        // Daemons are started in folders of their own.
        return binary.canonicalize().with_context(|| binary.display().to_string());
    }
    println!("building the release binary (about 20 minutes on two cores the first time)");
    run(cargo().args(["build", "--quiet", "--release", "-p", "skep-cli"]))?;
    Ok(target_folder()?.join("release/skep"))
}

/// The command that runs a test target's matching `#[ignore]`d tests against the release binary.
pub(crate) fn ignored_tests(target: &str, filter: &str) -> Result<std::process::Command> {
    crate::guests::build()?;
    let mut tests = cargo();
    tests.env("SKEP_BIN", build()?).args(["test", "--quiet", "--workspace", "--test", target]);
    tests.args(["--", "--ignored", "--nocapture", filter]);
    Ok(tests)
}
