//! `cargo xtask soak originals`: the same calls on Skep's stand-ins and on their originals.

use anyhow::Result;

use crate::{command, install, release};

/// Runs the comparisons with the given names, or all of them.
pub(crate) fn run(names: &[&str]) -> Result<()> {
    install::test_programs()?;
    install::python_packages()?;
    let names = if names.is_empty() { &[""] } else { names };
    names.iter().try_for_each(|name| {
        command::run(&mut release::ignored_tests("process", &format!("originals::{name}"))?)
    })
}
