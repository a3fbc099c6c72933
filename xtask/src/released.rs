//! The latest release, from which the soaks upgrade.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};

use crate::command::{self, cargo, repository, target_dir};

/// Release 0.7.0.
const COMMIT: &str = "c2285ece";

/// Extracts a fresh copy of the release's files, and returns its directory.
pub(crate) fn source() -> Result<PathBuf> {
    let source = directory()?.join(COMMIT);
    fs::create_dir_all(&source)?;
    let archive = source.with_extension("tar");
    let mut git = Command::new("git");
    git.current_dir(repository()).args(["archive", "-o"]).arg(&archive).arg(COMMIT);
    command::run(&mut git).context("the released commit is needed: fetch the full history")?;
    command::run(Command::new("tar").arg("-xmf").arg(&archive).current_dir(&source))?;
    Ok(source)
}

/// `SKEP_OLD_BIN`, or the release's `skep`, which is built once with little optimisation. Its
/// `skep-edge` is beside it.
pub(crate) fn binary() -> Result<PathBuf> {
    if let Some(binary) = std::env::var_os("SKEP_OLD_BIN").map(PathBuf::from) {
        return binary.canonicalize().with_context(|| binary.display().to_string());
    }
    let target = directory()?.join(format!("target-{COMMIT}"));
    let binary = target.join("debug/skep");
    if binary.is_file() && binary.with_file_name("skep-edge").is_file() {
        return Ok(binary);
    }
    println!("building {COMMIT} (several minutes)");
    let mut build = cargo();
    build.current_dir(source()?).env("CARGO_TARGET_DIR", &target);
    build.env("CARGO_INCREMENTAL", "0").args([
        "build",
        "--quiet",
        "--locked",
        "-p",
        "skep-cli",
        "-p",
        "skep-edge",
    ]);
    for setting in ["opt-level=0", "debug=0", "debug-assertions=false"] {
        build.args(["--config", &format!("profile.dev.{setting}")]);
        build.args(["--config", &format!("profile.dev.package.\"*\".{setting}")]);
    }
    command::run(&mut build)?;
    Ok(binary)
}

fn directory() -> Result<PathBuf> {
    Ok(target_dir()?.join("released"))
}
