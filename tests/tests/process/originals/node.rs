//! Popular JavaScript libraries beside Node.js without its JIT compiler.

use anyhow::Result;

use super::conda;
use super::jobs::{Project, compare};

#[test]
#[ignore = "installs Node.js and many packages; `cargo xtask soak originals` runs it"]
fn library_jobs_give_the_originals_output_at_a_cost_that_grows_alike() -> Result<()> {
    compare(&Project {
        language: "JavaScript",
        entry: "main.mjs",
        program: "node",
        original: "node --jitless",
        tools: conda::node()?,
        install: "npm ci --ignore-scripts --no-audit --no-fund",
    })
}
