//! Python's dependencies beside pip and the packages' own releases.

use anyhow::{Result, ensure};
use skep_tests::Daemon;

use crate::pages::with_tools;
use crate::python_build::check_ends_of_edits;
use crate::source_apps::add_interpreter;

/// It builds about fifty projects, which takes longer than a script of the other tests may.
#[test]
#[ignore = "run by `cargo xtask soak originals`"]
fn each_package_comes_from_the_index_that_pip_would_use() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    add_interpreter(&daemon, "Python")?;
    let script = skep_tests::repository().join("tests/apps/python-build/compare_pip.py");
    let mut python = std::process::Command::new("python3");
    python.arg("-B").arg(script).current_dir(daemon.dir());
    let status = with_tools(&daemon, &mut python)?.status()?;
    ensure!(status.success(), "the comparison failed; the differences are above");
    Ok(())
}

#[test]
#[ignore = "run by `cargo xtask soak originals`"]
fn each_edit_applies_to_both_ends_of_its_range() -> Result<()> {
    check_ends_of_edits()
}
