//! An update over 256 kbit/s with 2 % loss and three cuts, while the old version keeps serving.

use anyhow::{Result, ensure};

use crate::{command, install, release};

pub(super) fn run() -> Result<()> {
    install::test_programs()?;
    ensure!(install::is_root()?, "this soak needs root to create network namespaces");
    command::run(&mut release::ignored_tests("swarm", "slow_link::")?)
}
