//! `cargo xtask bench mesh`: one stream between two nodes, against plain TLS.

use anyhow::{Result, ensure};

use crate::{command, install, release};

pub(crate) fn run() -> Result<()> {
    ensure!(install::is_root()?, "this benchmark needs root to create network namespaces");
    install::test_programs()?;
    command::run(&mut release::ignored_tests("swarm", "throughput::")?)
}
