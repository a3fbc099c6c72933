//! `cargo xtask soak python-compat`: CPython's and Django's own tests, on a real node.
//! `tests/suites/python/run.py` chooses and counts them.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::command::repository;

const PARTS: [&str; 2] = ["Lib/test/support", "tests/runtests.py"];

pub(crate) fn run(directory: &str, args: &[&str]) -> Result<()> {
    let suites = Path::new(directory).canonicalize().with_context(|| directory.to_owned())?;
    for part in PARTS {
        ensure!(
            suites.join(part).exists(),
            "{directory} has no {part}; put CPython's `Lib/test` and Django's `tests` in it"
        );
    }
    let script = repository().join("tests/suites/python/run.py");
    super::suites::run("python-compat", Command::new("python3").arg(script), &suites, args)
}
