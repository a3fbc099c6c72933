//! Python apps from source. `interpreters/python/build.py` runs the tools, which all come from PyPI.

mod entry;
mod instance;
mod requirements;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{fs, io};

pub(super) use self::entry::{Entry, detect};
pub(crate) use self::instance::add_instance_volume;
use super::cache;
use crate::error::{CliError, CliResult};
use crate::out;

macro_rules! embed {
    ($($path:literal,)*) => {
        &[$(($path, include_str!(concat!("../../../../build/interpreters/python/", $path)))),*]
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
    "src/skep/handles.py",
    "src/skep/hashes.py",
    "src/skep/imports.py",
    "src/skep/loop.py",
    "src/skep/outgoing.py",
    "src/skep/server.py",
    "src/skep/tls.py",
    "src/skep/wsgi.py",
    "src/skep_component.py",
    "world.wit",
];

pub(super) fn build_interpreter(work: &Path) -> CliResult<PathBuf> {
    run_step(work, "interpreter", &[])?;
    Ok(work.join("interpreter.wasm"))
}

/// Installs the dependencies unless they are cached, and returns their directory.
pub(super) fn prepare(project: &Path, entry: &Entry, cache: &Path) -> CliResult<PathBuf> {
    let project = project.canonicalize().map_err(|error| CliError::io("read", project, &error))?;
    let cache = std::path::absolute(cache)?;
    let settings = serde_json::json!({ "app": entry.app, "root": entry.root }).to_string();
    let root = project.join(&entry.root);
    let (project, manifest) = match requirements::find(&root)? {
        Some(name) => (root, Some(name)),
        None => (project.clone(), requirements::find(&project)?),
    };
    let installed = cache.join(requirements::cache_key(&project, manifest, &settings)?);
    if !installed.is_dir() {
        out::note(&match manifest {
            Some(name) => format!("  Installing the Python dependencies in {name}"),
            None => "  The project declares no Python dependencies".to_owned(),
        });
        let work = cache::draft(&cache)?;
        for (path, text) in SOURCES {
            write(&work.path().join(path), text)?;
        }
        run_step(
            work.path(),
            "dependencies",
            &[cache.join("tools"), project, manifest.unwrap_or_default().into()],
        )?;
        write(&work.path().join("out/deps/skep-app.json"), &settings)?;
        cache::commit(&work.path().join("out"), &installed)?;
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
