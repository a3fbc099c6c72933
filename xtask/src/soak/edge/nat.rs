//! Workers behind real NAT, in network namespaces, serve requests.

use anyhow::{Result, ensure};

use crate::{command, install, release};

pub(super) fn run() -> Result<()> {
    install::test_programs()?;
    ensure!(install::is_root()?, "this soak needs root to create network namespaces");
    command::run(&mut release::ignored_tests("swarm", "nat::")?)
}
