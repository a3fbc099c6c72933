//! Builds and compiles the shell of tasks once for all tests of a run.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};

use crate::shared_code::{code_in, copy_code};
use crate::{Daemon, binary, once_per_run, repository, wait_for_within, with_guest_compiler};

const IMAGE: &str = concat!("skep-shell:", env!("CARGO_PKG_VERSION"));
/// A first build shares the cores with all other tests.
const BUILD_MAX: Duration = Duration::from_secs(25 * 60);

/// Has a command's build of the shell, if it makes one, fail on Clippy's warnings.
pub fn lint_shell(command: &mut Command) -> &mut Command {
    command.env("RUSTC_WORKSPACE_WRAPPER", repository().join("tests/lint/shell-compiler.sh"))
}

/// The shell's component.
pub fn shell() -> Result<PathBuf> {
    let shared = once_per_run("shell", |shared| {
        let (daemon, interpreters) =
            (Daemon::start_swarm()?, repository().join("target/sdk/interpreters"));
        fs::create_dir_all(&interpreters)?;
        fs::create_dir(daemon.dir().join("skep"))?;
        std::os::unix::fs::symlink(interpreters, daemon.dir().join("skep/interpreters"))?;
        // Unlike the daemon's own client, it keeps the home directory, where Cargo's files are.
        let mut client = Command::new(binary()?);
        client.args(["-H", &daemon.host(), "image", "shell"]).env("XDG_CACHE_HOME", daemon.dir());
        with_guest_compiler(lint_shell(&mut client), Vec::new())?;
        daemon.run_within(&mut client, BUILD_MAX)?.ok()?;
        let compiled = || code_in(&daemon.data());
        wait_for_within(BUILD_MAX, "the shell's code", compiled, |files| !files.is_empty())?;
        let files = crate::files_below(&daemon.data().join("images"))?.into_iter();
        let component = files.max_by_key(|file| file.metadata().map_or(0, |it| it.len()));
        fs::copy(component.context("the store is empty")?, shared.join("shell.wasm"))?;
        copy_code(&daemon.data(), shared)
    })?;
    Ok(shared.join("shell.wasm"))
}

impl Daemon {
    /// Loads the shell into the swarm of this manager, which also gets its compiled code.
    pub fn supply_shell(&self) -> Result<()> {
        self.add_shell_code()?;
        let path = shell()?;
        self.skep(&["image", "load", "-t", IMAGE, &path.to_string_lossy()])?.ok()?;
        Ok(())
    }

    /// Saves this node from compiling the shell.
    pub fn add_shell_code(&self) -> Result<()> {
        copy_code(&shell()?.with_file_name(""), &self.data())
    }
}
