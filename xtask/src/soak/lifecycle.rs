//! `cargo xtask soak lifecycle [MINUTES [SEED]]`: a random operator against real daemons.

use anyhow::{Result, ensure};

use crate::{command, install, release};

pub(crate) fn run(args: &[&str]) -> Result<()> {
    ensure!(
        args.len() <= 2 && args.iter().all(|arg| arg.parse::<u64>().is_ok()),
        "`{}` is not a number of minutes and an optional seed; use `30` or `0 7`, for example",
        args.join(" ")
    );
    ensure!(install::is_root()?, "this soak needs root to create network namespaces");
    ensure!(command::found("weed"), "weed is not on PATH; conda-forge packages it as `seaweedfs`");
    ensure!(command::found("sqlite3"), "sqlite3 is not on PATH: `apt-get install sqlite3`");
    install::test_programs()?;
    let mut tests = release::ignored_tests("swarm", "lifecycle::")?;
    if args.first() == Some(&"0") {
        // The rounds of one seed.
        tests.env("SKEP_SOAK_ROUNDS", "20");
    }
    command::run(
        tests
            .arg("--test-threads=1")
            .envs(["SKEP_SOAK_MINUTES", "SKEP_SOAK_SEED"].into_iter().zip(args)),
    )
}
