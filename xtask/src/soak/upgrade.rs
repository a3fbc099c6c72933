//! `cargo xtask soak upgrade`: upgrades a three-node swarm from each release, under load, and
//! then a node with the release's own interpreters.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::{command, install, release, released};

/// The versions that have no interpreters. Release 0.2.0 calls itself 0.1.0.
const WITHOUT_INTERPRETERS: [&str; 2] = ["0.1.0", "0.3.0"];

pub(crate) fn run() -> Result<()> {
    install::test_programs()?;
    ensure!(install::is_root()?, "this soak needs root to create network namespaces");
    if let Some(binary) = std::env::var_os("SKEP_OLD_BIN").map(PathBuf::from) {
        return upgrade_from(&binary.canonicalize().with_context(|| binary.display().to_string())?);
    }
    released::ALL.iter().try_for_each(|commit| upgrade_from(&released::binary(commit)?))
}

fn upgrade_from(old: &Path) -> Result<()> {
    println!("upgrading from {}", old.display());
    command::run(release::ignored_tests("swarm", "upgrade::")?.env("SKEP_OLD_BIN", old))?;
    let version = command::output(Command::new(old).arg("--version"))?;
    if version.split_whitespace().any(|word| WITHOUT_INTERPRETERS.contains(&word)) {
        return Ok(());
    }
    command::run(release::ignored_tests("process", "released::")?.env("SKEP_OLD_BIN", old))
}
