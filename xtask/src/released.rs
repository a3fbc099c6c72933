//! The releases from which the soaks upgrade.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};

use crate::command::{self, cargo, repository, target_dir};

/// A released commit, and the variable that can name its `skep`.
#[derive(Clone, Copy)]
pub(crate) struct Release {
    commit: &'static str,
    pub(crate) variable: &'static str,
}

/// Release 0.8.0.
pub(crate) const LATEST: Release = Release { commit: "bd7a9ce2", variable: "SKEP_OLD_BIN" };
/// Release 0.7.0, the last of the earlier protocol.
pub(crate) const EARLIER_PROTOCOL: Release =
    Release { commit: "c2285ece", variable: "SKEP_EARLIER_PROTOCOL_BIN" };

/// Extracts a fresh copy of the release's files, and returns its directory.
pub(crate) fn source(Release { commit, .. }: Release) -> Result<PathBuf> {
    let source = directory()?.join(commit);
    fs::create_dir_all(&source)?;
    let archive = source.with_extension("tar");
    let mut git = Command::new("git");
    git.current_dir(repository()).args(["archive", "-o"]).arg(&archive).arg(commit);
    command::run(&mut git).context("the released commit is needed: fetch the full history")?;
    command::run(Command::new("tar").arg("-xmf").arg(&archive).current_dir(&source))?;
    Ok(source)
}

/// The release's `skep`, which its variable names or which is built once with little optimisation. Its
/// `skep-edge` is beside it.
pub(crate) fn binary(release: Release) -> Result<PathBuf> {
    let Release { commit, variable } = release;
    if let Some(binary) = std::env::var_os(variable).map(PathBuf::from) {
        return binary.canonicalize().with_context(|| binary.display().to_string());
    }
    let target = directory()?.join(format!("target-{commit}"));
    let binary = target.join("debug/skep");
    if binary.is_file() && binary.with_file_name("skep-edge").is_file() {
        return Ok(binary);
    }
    println!("building {commit} (several minutes)");
    let mut build = cargo();
    build.current_dir(source(release)?).env("CARGO_TARGET_DIR", &target);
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
