//! Runs a job's tools, and keeps files between builds.

use std::ffi::OsStr;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};

use tokio::process::Command;

use super::{Job, Note, transcript};
use crate::diagnostics::{Error, Result, warnings};

impl Job<'_> {
    pub(super) fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::from(command(program, self.context));
        command.envs(self.arguments()).kill_on_drop(true);
        command
    }

    /// The job's variables that have a value, their own or an inherited one.
    pub(super) fn arguments(&self) -> impl Iterator<Item = (String, String)> {
        self.variables.keys().filter_map(|name| Some((name.clone(), self.variable(name)?)))
    }

    /// The value that the tools get.
    pub(super) fn variable(&self, name: &str) -> Option<String> {
        self.variables.get(name).cloned().flatten().or_else(|| std::env::var(name).ok())
    }

    pub(super) fn install_hint(&self, command: &str) -> String {
        format!("install the build tools: run `{command}` in {}", self.context.display())
    }

    pub(super) fn failure(&self, tool: &str, output: &Output) -> Error {
        Error::new(format!("{} does not build: {tool} failed ({})", self.name, output.status))
    }
}

/// A tool that reads no input, and writes to the build's transcript.
pub(super) fn command(program: impl AsRef<OsStr>, directory: &Path) -> std::process::Command {
    let mut command = std::process::Command::new(program);
    command.current_dir(directory).stdin(Stdio::null());
    command.stdout(transcript::output()).stderr(transcript::output());
    command
}

pub(super) async fn execute(command: &mut Command, install_hint: &str) -> Result<Output> {
    // tokio's `Command::output` would capture standard error and so hide compiler errors.
    let child = transcript::spawn(|| command.spawn()).map_err(|error| {
        Error::io("cannot run", command.as_std().get_program().as_ref(), &error).hint(install_hint)
    })?;
    Ok(child.wait_with_output().await?)
}

/// The directory for files that Skep can create again, if the user has one.
pub(super) fn cache_directory() -> Option<PathBuf> {
    let directory =
        |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let base = directory("XDG_CACHE_HOME").or_else(|| Some(directory("HOME")?.join(".cache")))?;
    Some(base.join("skep"))
}

/// The same for a `user` that cannot work without it.
pub(super) fn required_cache(user: &str) -> Result<PathBuf> {
    let missing = Error::new(format!("{user} needs a cache directory"));
    cache_directory().ok_or(missing.hint("set HOME or XDG_CACHE_HOME to an absolute path"))
}

/// Stores a file in the cache. A failure only costs a later build its time.
pub(super) fn write_cache(path: &Path, content: &[u8], note: Note) {
    if let Err(error) = write(path, content) {
        note(&warnings::unwritten_cache(error));
    }
}

pub(super) fn write(path: &Path, content: &[u8]) -> Result<()> {
    skep_durable::create_directories(&path.with_file_name(""))
        .and_then(|()| skep_durable::replace(path, content, skep_durable::SHARED))
        .map_err(|error| Error::io("cannot write", path, &error))
}

/// Writes a file of a draft or a temporary directory, which need not survive a crash.
pub(super) fn write_unsynced(path: &Path, content: impl AsRef<[u8]>) -> Result<()> {
    let written = std::fs::create_dir_all(path.with_file_name(""))
        .and_then(|()| std::fs::write(path, content));
    written.map_err(|error| Error::io("write", path, &error))
}

pub(super) fn read(file: &Path) -> Result<Vec<u8>> {
    std::fs::read(file).map_err(|error| Error::io("open", file, &error))
}

pub(super) fn remove_directory(path: &Path) -> Result<()> {
    match std::fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(Error::io("remove", path, &error))
        }
        _ => Ok(()),
    }
}
