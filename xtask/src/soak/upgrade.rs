//! `cargo xtask soak upgrade`: upgrades a swarm from the latest release under load, and then a node
//! with that release's own interpreters.

use anyhow::{Result, ensure};

use crate::{command, install, release, released};

pub(crate) fn run() -> Result<()> {
    install::test_programs()?;
    ensure!(install::is_root()?, "this soak needs root to create network namespaces");
    let old = released::binary()?;
    println!("upgrading from {}", old.display());
    command::run(release::ignored_tests("swarm", "upgrade::")?.env("SKEP_OLD_BIN", &old))?;
    command::run(release::ignored_tests("process", "released::")?.env("SKEP_OLD_BIN", &old))
}
