//! `cargo xtask soak worker`: the multi-node tests of a worker that was built without a compiler.

use anyhow::{Context, Result, ensure};

use crate::command::{self, cargo, target_folder};
use crate::{guests, install, test};

pub(crate) fn run() -> Result<()> {
    install::test_programs()?;
    ensure!(install::is_root()?, "this soak needs root to create network namespaces");
    guests::build()?;
    command::run(cargo().args(["build", "--quiet"]).args(test::WORKER_BUILD))?;
    let built = target_folder()?.join("debug/skep");
    // Copied, because the next build replaces it with the full binary.
    let worker = built.with_file_name("skep-worker");
    std::fs::copy(&built, &worker).with_context(|| built.display().to_string())?;
    test::build()?;
    let mut tests = cargo();
    tests.args(["test", "--quiet", "--workspace", "--test", "swarm"]);
    command::run(tests.args(["--", "--ignored", "managers_compile"]))
}
