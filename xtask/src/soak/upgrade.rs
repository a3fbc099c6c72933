//! `cargo xtask soak upgrade`: upgrades swarms from the latest release and from the earlier protocol
//! under load, and then a node with the latest release's own interpreters.

use anyhow::{Result, ensure};

use crate::{command, install, release, released};

pub(crate) fn run() -> Result<()> {
    install::test_programs()?;
    ensure!(install::is_root()?, "this soak needs root to create network namespaces");
    let old = released::binary(released::LATEST)?;
    println!("upgrading from {}", old.display());
    let mut swarm = release::ignored_tests("swarm", "upgrade::")?;
    swarm.env(released::EARLIER_PROTOCOL.variable, released::binary(released::EARLIER_PROTOCOL)?);
    // The filter also matches these, which have a soak of their own and must run one at a time.
    command::run(swarm.args(["--skip", "fleet_upgrade::"]).env("SKEP_OLD_BIN", &old))?;
    command::run(release::ignored_tests("process", "released::")?.env("SKEP_OLD_BIN", &old))
}
