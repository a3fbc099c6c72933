//! `cargo xtask soak upgrade`: upgrades a three-node swarm from the first release, under load.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::command::{self, cargo, repository, target_folder};
use crate::{install, release};

const RELEASED_COMMIT: &str = "9f6a239";

pub(crate) fn run() -> Result<()> {
    install::test_programs()?;
    ensure!(install::is_root()?, "this soak needs root to create network namespaces");
    let old = released_binary()?;
    command::run(release::ignored_tests("swarm", "upgrade::")?.env("SKEP_OLD_BIN", old))
}

/// Builds the released commit, unless `SKEP_OLD_BIN` names a binary.
fn released_binary() -> Result<PathBuf> {
    if let Some(binary) = std::env::var_os("SKEP_OLD_BIN").map(PathBuf::from) {
        return binary.canonicalize().with_context(|| binary.display().to_string());
    }
    println!("building {RELEASED_COMMIT} (several minutes the first time)");
    let source = target_folder()?.join(RELEASED_COMMIT);
    std::fs::create_dir_all(&source)?;
    let (archive, mut git) = (source.with_extension("tar"), Command::new("git"));
    git.current_dir(repository()).args(["archive", "-o"]).arg(&archive).arg(RELEASED_COMMIT);
    command::run(&mut git).context("fetch the full history, or set SKEP_OLD_BIN")?;
    command::run(Command::new("tar").arg("-xf").arg(&archive).current_dir(&source))?;
    let build =
        ["build", "--quiet", "--release", "--locked", "--target-dir=target", "-p", "skep-cli"];
    command::run(cargo().current_dir(&source).args(build))?;
    Ok(source.join("target/release/skep"))
}
