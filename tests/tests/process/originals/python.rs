//! Popular Python libraries beside CPython, with the wheels that pip gives it.

use anyhow::Result;

use super::conda;
use super::jobs::{Project, compare};

#[test]
#[ignore = "installs CPython and many packages; `cargo xtask soak originals` runs it"]
fn library_jobs_give_the_originals_output_at_a_cost_that_grows_alike() -> Result<()> {
    compare(&Project {
        language: "Python",
        entry: "main.py",
        program: "python",
        original: "python",
        tools: conda::python()?,
        install: "python -m pip install --quiet --requirement requirements.txt",
    })
}
