//! Repository paths and directory listings.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, bail};

/// The root of the repository.
pub fn repository() -> PathBuf {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    here.parent().map_or_else(|| here.to_owned(), Path::to_owned)
}

/// A component of `samples/` or `tests/guests/`, as `cargo xtask guests` built it.
pub fn guest(name: &str) -> Result<PathBuf> {
    let path = repository().join(format!("target/guests/{name}.wasm"));
    if !path.is_file() {
        bail!("{} is not there: run `cargo xtask guests`", path.display());
    }
    Ok(path)
}

/// Adds these directories and the compiler of `cargo xtask guests` to a command's path.
pub fn with_guest_compiler(command: &mut Command, mut dirs: Vec<PathBuf>) -> Result<()> {
    let path = repository().join("target/guests/compiler");
    let Ok(compiler) = fs::read_to_string(&path) else {
        bail!("{} is not there: run `cargo xtask guests`", path.display());
    };
    // Nothing if it is the host's.
    if !compiler.trim().is_empty() {
        let dir = PathBuf::from(compiler.trim());
        command.env("RUSTC", dir.join("guest-rustc"));
        dirs.push(dir);
    }
    dirs.extend(std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()));
    // Those are for what runs the test.
    command.env("PATH", std::env::join_paths(dirs)?);
    command.env_remove("CARGO_TARGET_DIR").env_remove("RUSTFLAGS");
    Ok(())
}

/// All files in a directory tree, except those deleted meanwhile.
pub fn files_below(dir: &Path) -> Result<Vec<PathBuf>> {
    let (mut files, mut dirs) = (Vec::new(), vec![dir.to_owned()]);
    while let Some(dir) = dirs.pop() {
        let entries = match fs::read_dir(&dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            entries => entries?,
        };
        for entry in entries {
            let entry = entry?;
            let kind = entry.file_type()?;
            if kind.is_dir() {
                dirs.push(entry.path());
            } else if kind.is_file() {
                files.push(entry.path());
            }
        }
    }
    Ok(files)
}

/// The variable with which `cargo xtask test` tells the processes of one run from those of another.
pub const RUN: &str = "SKEP_TEST_RUN";

/// Returns the directory `target/NAME`, which the first test to ask has `fill` fill. The others wait.
pub fn once_per_run(name: &str, fill: impl FnOnce(&Path) -> Result<()>) -> Result<PathBuf> {
    let directory = repository().join("target").join(name);
    let lock = fs::File::create(directory.with_extension("lock"))?;
    lock.lock()?;
    let run = std::env::var(RUN).unwrap_or_else(|_| std::process::id().to_string());
    let filled_in = directory.join("run");
    if !fs::read_to_string(&filled_in).is_ok_and(|earlier| earlier == run) {
        if directory.exists() {
            fs::remove_dir_all(&directory)?;
        }
        fs::create_dir(&directory)?;
        fill(&directory)?;
        fs::write(filled_in, run)?;
    }
    Ok(directory)
}
