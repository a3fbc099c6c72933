//! `cargo xtask soak upgrade`: upgrades a swarm from the latest release under load, and then a node
//! with that release's own interpreters.

use anyhow::{Result, ensure};

use crate::{command, install, release, released};

pub(crate) fn run() -> Result<()> {
    install::test_programs()?;
    ensure!(install::is_root()?, "this soak needs root to create network namespaces");
    let old = released::binary()?;
    println!("upgrading from {}", old.display());
    let mut swarm = release::ignored_tests("swarm", "upgrade::")?;
    // The filter also matches these, which have a soak of their own and must run one at a time.
    command::run(swarm.args(["--skip", "fleet_upgrade::"]).env("SKEP_OLD_BIN", &old))?;
    command::run(release::ignored_tests("process", "released::")?.env("SKEP_OLD_BIN", &old))
}
