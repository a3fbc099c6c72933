//! The scripts that install a Python project's dependencies. Most of these tests need no node.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;

use anyhow::{Result, ensure};
use skep_tests::{Daemon, repository};

use crate::source_apps::add_interpreter;

/// Runs a script of `tests/apps/python-build`, with the downloads that the other tests share.
fn check(script: &str, arguments: &[&str]) -> Result<()> {
    let (directory, shared) = (tempfile::tempdir()?, repository().join("target/sdk/interpreters"));
    fs::create_dir_all(&shared)?;
    fs::create_dir(directory.path().join("skep"))?;
    symlink(&shared, directory.path().join("skep/interpreters"))?;
    let mut python = Command::new("python3");
    python.arg("-B").arg(repository().join("tests/apps/python-build").join(script)).args(arguments);
    let output = python.current_dir(&directory).env("XDG_CACHE_HOME", directory.path()).output()?;
    let is_ok = output.status.success() && output.stdout.ends_with(b"ok\n");
    ensure!(is_ok, "{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// For the soak, because it downloads each package's newest release.
pub(crate) fn check_ends_of_edits() -> Result<()> {
    check("check_edits.py", &["ends"])
}

#[test]
fn a_projects_own_index_comes_before_a_mirror() -> Result<()> {
    let usual = ["a mirror", "--index-url", "--extra-index-url", "uv's source"];
    let pdm = ["PDM's excluded dependency", "PDM's included dependency"];
    check("check_indexes.py", &[&usual[..], &pdm].concat())
}

#[test]
fn each_setting_of_each_tool_chooses_its_index() -> Result<()> {
    check("check_indexes.py", &[])
}

#[test]
fn each_edit_of_a_package_applies_or_warns() -> Result<()> {
    check("check_edits.py", &[])
}

#[test]
fn tools_are_pinned_and_downloads_trust_what_pip_trusts_with_openssl() -> Result<()> {
    check("check_tools.py", &[])
}

#[test]
fn a_plan_names_native_packages_and_a_pin_that_runs_is_replaced_only_on_request() -> Result<()> {
    check("check_plan.py", &[])
}

#[test]
fn a_releases_wheel_replaces_a_compilation_only_if_it_arrives_intact() -> Result<()> {
    check("check_wheels.py", &[])
}

#[test]
fn projects_share_bytecode_and_a_damaged_cache_changes_no_image() -> Result<()> {
    add_interpreter(&Daemon::start_swarm()?, "Python")?;
    check("check_bytecode.py", &[])
}
