//! `cargo xtask soak upgrade`: upgrades a three-node swarm from each release, under load.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use crate::{command, install, release, released};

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
    command::run(release::ignored_tests("swarm", "upgrade::")?.env("SKEP_OLD_BIN", old))
}
