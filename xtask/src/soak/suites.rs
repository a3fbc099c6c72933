//! Runs another project's tests on a real node, with a script of `tests/suites`, and compares
//! the results with the lists of the tests that pass.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use skep_tests::{Daemon, Setup};

use crate::command::{self, empty_directory, repository, target_dir};
use crate::{install, release};

/// The tests name outside hosts, so the node gets no network but its own loopback.
const LAUNCHER: [&str; 6] =
    ["unshare", "--net", "sh", "-c", "ip link set lo up && exec \"$@\"", "-"];

/// `runner` gets `suites`, the directory `target/NAME` for its output, and the modules among `args`.
pub(super) fn run(name: &str, runner: &mut Command, suites: &Path, args: &[&str]) -> Result<()> {
    let (renew, modules): (Vec<&str>, Vec<&str>) = args.iter().partition(|it| **it == "--renew");
    ensure!(install::is_root()?, "network namespaces need root");
    let binary = release::build()?;
    let daemon = Daemon::start_with(Setup {
        binary: Some(binary.clone()),
        launcher: LAUNCHER.map(str::to_owned).into(),
        args: vec!["--allow-bind".to_owned(), suites.display().to_string()],
        ..Setup::default()
    })?;
    daemon.init_swarm()?;
    let output = empty_directory(target_dir()?.join(name))?;
    runner.env("SKEP_BIN", binary).env("SKEP_HOST", daemon.host());
    command::run(runner.arg(suites).arg(&output).args(modules))?;
    if renew.is_empty() {
        return command::run(script("lists.py").arg("check").arg(output));
    }
    command::run(script("lists.py").arg("renew").arg(output))?;
    write_tables()
}

/// Renews the manual's tables of the suites and the recipes.
pub(crate) fn write_tables() -> Result<()> {
    command::run(script("tables.py").arg("write"))
}

/// One of `tests/suites/scripts`.
pub(super) fn script(name: &str) -> Command {
    let mut python = Command::new("python3");
    python.arg("-B").arg(repository().join("tests/suites/scripts").join(name));
    python
}
