//! `cargo xtask soak worker`: the multi-node tests of the two binaries without a compiler.

use anyhow::{Context, Result, ensure};

use crate::command::{self, cargo, target_dir};
use crate::{guests, install, test};

/// Selects the worker-only binary with its own features, and shares most dependencies with the tests.
const EDGE_BUILD: [&str; 6] = [
    "--workspace",
    "--bin",
    "skep-edge",
    "--no-default-features",
    "--features",
    "skep-edge/default",
];

pub(crate) fn run() -> Result<()> {
    install::test_programs()?;
    ensure!(install::is_root()?, "this soak needs root to create network namespaces");
    guests::build()?;
    build(&test::WORKER_BUILD, "skep", "skep-worker")?;
    build(&EDGE_BUILD, "skep-edge", "skep-edge-alone")?;
    test::build()?;
    let mut tests = test::workspace_cargo("test");
    tests.args(["--test", "swarm"]);
    command::run(tests.args(["--", "--ignored", "managers_compile"]))
}

/// Builds a binary and copies it, because the next build replaces it with one that has a compiler.
fn build(selection: &[&str], name: &str, copy: &str) -> Result<()> {
    command::run(cargo().args(["build", "--quiet"]).args(selection))?;
    let built = target_dir()?.join("debug").join(name);
    std::fs::copy(&built, built.with_file_name(copy))
        .with_context(|| built.display().to_string())?;
    Ok(())
}
