//! `cargo xtask soak node-compat`: Node's own tests and the Web Platform Tests, on a real node.
//! `tests/suites/run.mjs` chooses and counts them.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::command::repository;

const PARTS: [&str; 2] = ["node/test/parallel", "wpt/resources/testharness.js"];

pub(crate) fn run(directory: &str, args: &[&str]) -> Result<()> {
    let suites = Path::new(directory).canonicalize().with_context(|| directory.to_owned())?;
    for part in PARTS {
        ensure!(
            suites.join(part).exists(),
            "{directory} has no {part}; put Node.js's directory `test` in `node/`, and the Web \
             Platform Tests in `wpt/`"
        );
    }
    let script = repository().join("tests/suites/run.mjs");
    super::suites::run("node-compat", Command::new("node").arg(script), &suites, args)
}
