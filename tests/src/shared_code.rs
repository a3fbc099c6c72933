//! Compiles the most used guests once for all tests of a run.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::{Daemon, files_below, once_per_run, wait_for};

/// For any other, the additional daemon would cost more than it saves.
const GUESTS: [&str; 10] = [
    "db-client",
    "echo",
    "events",
    "exit-code",
    "files",
    "hello-http",
    "rt-acts",
    "rt-http",
    "store-client",
    "trap",
];

/// Puts the compiled code of `guest` into the data directory `data`, if it is one of [`GUESTS`].
pub(crate) fn copy(guest: &str, data: &Path) -> Result<()> {
    if !GUESTS.contains(&guest) {
        return Ok(());
    }
    let shared = once_per_run(&format!("{guest}-code"), |shared| {
        let daemon = Daemon::start_swarm()?;
        daemon.load_uncompiled(guest, "app:1")?;
        wait_for("compiled code", || code_in(&daemon.data()), |files| !files.is_empty())?;
        copy_code(&daemon.data(), shared)
    })?;
    copy_code(&shared, data)
}

pub(crate) fn code_in(data: &Path) -> Result<Vec<PathBuf>> {
    let mut files = files_below(&data.join("cache"))?;
    files.retain(|file| file.extension().is_some_and(|it| it == "cwasm"));
    Ok(files)
}

pub(crate) fn copy_code(from: &Path, to: &Path) -> Result<()> {
    for file in code_in(from)? {
        let copy = to.join(file.strip_prefix(from)?);
        // A task may have an existing file mapped.
        if !copy.exists() {
            fs::create_dir_all(copy.parent().context("an entry has a directory")?)?;
            fs::copy(file, copy)?;
        }
    }
    Ok(())
}
