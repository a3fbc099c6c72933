//! Python apps from source. `interpreters/python/build.py` runs the tools, which all come from PyPI.

mod entry;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{fs, io};

use sha2::{Digest as _, Sha256};

pub(super) use self::entry::{Entry, detect};
use crate::error::{CliError, CliResult};
use crate::out;

macro_rules! embed {
    ($($path:literal,)*) => {
        &[$(($path, include_str!(concat!("../../../interpreters/python/", $path)))),*]
    };
}

pub(super) const SOURCES: &[(&str, &str)] = embed![
    "build.py",
    "bytecode/skep_bytecode.py",
    "hashes.zig",
    "src/skep/__init__.py",
    "src/skep/asgi.py",
    "src/skep/calls.py",
    "src/skep/clients.py",
    "src/skep/command.py",
    "src/skep/compat.py",
    "src/skep/db.py",
    "src/skep/django/__init__.py",
    "src/skep/django/base.py",
    "src/skep/django/operations.py",
    "src/skep/django/zones.py",
    "src/skep/exchange.py",
    "src/skep/hashes.py",
    "src/skep/loop.py",
    "src/skep/outgoing.py",
    "src/skep/server.py",
    "src/skep/tls.py",
    "src/skep/wsgi.py",
    "src/skep_component.py",
    "world.wit",
];

const MANIFESTS: [&str; 4] = ["requirements.txt", "pyproject.toml", "uv.lock", "Pipfile"];

pub(super) fn build_interpreter(work: &Path) -> CliResult<PathBuf> {
    run_step(work, "interpreter", &[])?;
    Ok(work.join("interpreter.wasm"))
}

/// Installs the dependencies unless they are cached, and returns their directory.
pub(super) fn prepare(
    project: &Path,
    entry: &Entry,
    cache: &Path,
    _app: &Path,
) -> CliResult<PathBuf> {
    let project = project.canonicalize().map_err(|error| CliError::io("read", project, &error))?;
    let cache = std::path::absolute(cache)?;
    let settings = serde_json::json!({ "app": entry.app }).to_string();
    let installed = cache.join(cache_key(&project, &settings)?);
    if !installed.is_dir() {
        out::note("  Installing the Python dependencies");
        fs::create_dir_all(&cache).map_err(|error| CliError::io("create", &cache, &error))?;
        let work = tempfile::tempdir_in(&cache)?;
        for (path, text) in SOURCES {
            write(&work.path().join(path), text)?;
        }
        run_step(work.path(), "dependencies", &[cache.join("tools"), project])?;
        write(&work.path().join("out/deps/skep-app.json"), &settings)?;
        fs::rename(work.path().join("out"), &installed)
            .map_err(|error| CliError::io("create", &installed, &error))?;
    }
    for warning in fs::read_to_string(installed.join("warnings.txt"))?.lines() {
        out::note(&format!("WARNING: {warning}"));
    }
    Ok(installed.join("deps"))
}

/// The interpreter that the dependencies in `deps` need instead of the usual one, with their native code.
pub(super) fn own_interpreter(deps: &Path) -> Option<PathBuf> {
    Some(deps.with_file_name("interpreter.wasm")).filter(|path| path.is_file())
}

fn run_step(work: &Path, step: &str, paths: &[PathBuf]) -> CliResult<()> {
    let mut python = Command::new("python3");
    python.current_dir(work).args(["build.py", step]).args(paths);
    let status = python.stdin(Stdio::null()).stdout(io::stderr()).status().map_err(|error| {
        CliError::new(format!("cannot run `python3`: {error}"))
            .hint("install Python 3.9 or later, with pip or venv")
    })?;
    if status.success() {
        return Ok(());
    }
    Err(CliError::new(format!("cannot build the Python {step}; the reason is above")))
}

fn write(path: &Path, text: &str) -> CliResult<()> {
    let directory = path.parent().map_or(Ok(()), fs::create_dir_all);
    directory
        .and_then(|()| fs::write(path, text))
        .map_err(|error| CliError::io("write", path, &error))
}

/// Hashes the manifests, and the files and local packages that they refer to.
fn cache_key(project: &Path, settings: &str) -> CliResult<String> {
    let mut hash = Sha256::new();
    hash.update(settings);
    let mut pending: Vec<PathBuf> = MANIFESTS.iter().map(|name| project.join(name)).collect();
    // The project's own sources are in another layer.
    let mut seen = BTreeSet::from([project.canonicalize()?]);
    while let Some(path) = pending.pop() {
        if !path.canonicalize().is_ok_and(|path| seen.insert(path)) {
            continue;
        }
        if path.is_dir() {
            let walk = ignore::Walk::new(&path).flatten().map(ignore::DirEntry::into_path);
            pending.extend(walk.filter(|file| file.is_file()).collect::<BTreeSet<_>>());
            continue;
        }
        let bytes = fs::read(&path).map_err(|error| CliError::io("read", &path, &error))?;
        hash.update(path.strip_prefix(project).unwrap_or(&path).as_os_str().as_encoded_bytes());
        hash.update(Sha256::digest(&bytes));
        let directory = path.parent().unwrap_or(project);
        let text = String::from_utf8_lossy(&bytes);
        match path.extension().and_then(|extension| extension.to_str()) {
            Some("txt" | "in") => {
                pending.extend(text.lines().filter_map(local_path).map(|to| directory.join(to)));
            }
            Some("lock") => {
                pending.extend(text.lines().filter_map(locked_path).map(|to| directory.join(to)));
            }
            _ => {}
        }
    }
    Ok(hash.finalize()[..16].iter().fold(String::new(), |hex, byte| format!("{hex}{byte:02x}")))
}

/// The path in a line of a requirements file.
fn local_path(line: &str) -> Option<&str> {
    let line = line.trim();
    let options = ["--requirement", "--constraint", "--editable", "-r", "-c", "-e"];
    let value = options.into_iter().find_map(|option| line.strip_prefix(option));
    let value = value.or_else(|| line.split_once("file:").map(|(_, path)| path));
    let path =
        value.unwrap_or(line).trim_start_matches([' ', '=']).split([' ', '[', ';']).next()?;
    (value.is_some() || path.contains('/') || path.ends_with(".whl")).then_some(path)
}

/// The source of a package in `uv.lock`, which may be a path.
fn locked_path(line: &str) -> Option<&str> {
    line.strip_prefix("source = {")?.split('"').nth(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_change_of_dependencies_changes_the_key() {
        let project = tempfile::tempdir().unwrap();
        let key = || cache_key(project.path(), "").unwrap();
        for (file, text, changes) in [
            ("requirements.txt", "-r more/base.txt # all\n-e .\n./lib[extra]\nshop", true),
            ("more/base.txt", "flask\n-r ../requirements.txt", true),
            ("lib/code.py", "", true),
            ("app.py", "", false),
            ("shop/views.py", "", false),
            ("uv.lock", "source = { editable = \"shop\" }", true),
            ("shop/views.py", "edited", true),
        ] {
            let before = key();
            write(&project.path().join(file), text).unwrap();
            assert_eq!(key() != before, changes, "{file}");
        }
    }
}
