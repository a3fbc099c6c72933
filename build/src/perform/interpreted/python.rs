//! Python apps from source. `build/interpreters/python/build.py` runs the tools.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{fs, io};

use super::versions::{SETTING, Versions};
use super::{cache, requirements};
use crate::diagnostics::{Error, Result};
use crate::formats::digest_of;
use crate::perform::{Note, Unchanged};
use crate::plan::PythonApp;
use crate::plan::python::Entry;
use crate::plan::requirements::Requirements;

/// `build/build.rs` lists them.
pub(super) const SOURCES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/python.rs"));

/// Beside the dependencies, what each build that uses them must say.
pub(super) const WARNINGS: &str = "warnings.txt";
/// The file with which the scripts report that the user has accepted the release's versions.
const ACCEPTED: &str = "accepted";
/// Tells `adaptations.py` for which older Python the project is written.
const DECLARED: &str = "SKEP_DECLARED_PYTHON";

pub(super) fn build_interpreter(work: &Path, _: Note) -> Result<PathBuf> {
    run(&mut step(work, "interpreter"), "interpreter")?;
    Ok(work.join("interpreter.wasm"))
}

/// Compiles the native packages that a release ships.
pub(super) fn fill_share(work: &Path) -> Result<()> {
    run(&mut step(work, "share"), "packages of a release")
}

/// Installs the dependencies unless they are cached, and returns their directory. Each set has its own
/// lock, because native packages can take minutes.
pub(super) fn prepare(
    project: &Path,
    app: &PythonApp,
    caches: &Path,
    versions: Versions,
    unchanged: Unchanged,
    note: Note,
) -> Result<(PathBuf, cache::Lock)> {
    let Requirements { directory, manifest, .. } = &app.requirements;
    let directory: PathBuf = project.join(directory).components().collect();
    let Entry { app: name, launcher, needs_launcher, root, server } = &app.entry;
    let name = name.as_ref().filter(|_| !needs_launcher);
    let mut settings = serde_json::json!({
        "app": name, "launcher": launcher, "root": root,
        "workers": server.workers, "timeout": server.timeout_seconds,
    });
    if let Some(home) = &app.home {
        settings["home"] = home.as_str().into();
    }
    let settings = settings.to_string();
    let is_release = versions == Versions::Release;
    let inputs = format!("{settings}{is_release}{:?}{:?}", app.older_python, app.removed_imports);
    let cache = &caches.join(requirements::cache_key(&directory, *manifest, &inputs)?);
    // Other projects with the same dependencies share the directory, but not the user's answer.
    let owner = digest_of(project.as_os_str().as_encoded_bytes()).hex();
    let accepted = cache.join(format!("{ACCEPTED}-{owner:.16}"));
    if versions == Versions::Ask && accepted.exists() {
        note(&format!(
            "  Taking the release's native packages, as you chose; other commands need \
             {SETTING}=release for that, and {SETTING}=pinned keeps the pins"
        ));
        return prepare(project, app, caches, Versions::Release, unchanged, note);
    }
    fs::create_dir_all(cache).map_err(|error| Error::io("create", cache, &error))?;
    let lock = cache::Lock::acquire(&cache.join("lock"), note)?;
    let installed = cache.join("installed");
    if !installed.is_dir() || unchanged == Unchanged::Rebuild {
        note(&match manifest {
            Some(name) => format!("  Installing the Python dependencies in {name}"),
            None => "  The project declares no Python dependencies".to_owned(),
        });
        let work = cache::draft(cache)?;
        let mut python = resolving_step(work.path(), "dependencies", project, app, versions)?;
        python.envs((unchanged == Unchanged::Rebuild).then_some(("UV_NO_CACHE", "1")));
        run(&mut python, "dependencies")?;
        if work.path().join(ACCEPTED).exists() {
            write(&accepted, "")?;
            drop((work, lock));
            return prepare(project, app, caches, versions, unchanged, note);
        }
        write(&work.path().join("out/deps/skep-app.json"), &settings)?;
        cache::commit(&work.path().join("out"), &installed)?;
    }
    for warning in fs::read_to_string(installed.join(WARNINGS))?.lines() {
        note(&format!("WARNING: {warning}"));
    }
    Ok((installed.join("deps"), lock))
}

/// The rows of a plan about the dependencies' native code.
pub(super) fn plan(
    project: &Path,
    app: &PythonApp,
    caches: &Path,
    versions: Versions,
    note: Note,
) -> Result<String> {
    let cache = caches.join("plan");
    fs::create_dir_all(&cache).map_err(|error| Error::io("create", &cache, &error))?;
    let _lock = cache::Lock::acquire(&cache.join("lock"), note)?;
    let work = cache::draft(&cache)?;
    run(&mut resolving_step(work.path(), "plan", project, app, versions)?, "plan")?;
    Ok(fs::read_to_string(work.path().join("out/plan.txt"))?)
}

fn resolving_step(
    work: &Path,
    name: &str,
    project: &Path,
    app: &PythonApp,
    versions: Versions,
) -> Result<Command> {
    let Requirements { directory, manifest, fallback } = &app.requirements;
    write_sources(work)?;
    let mut python = step(work, name);
    python.arg(PathBuf::from_iter(project.join(directory).components()));
    python.args([manifest, fallback].map(|name| name.unwrap_or_default()));
    python.args(&app.removed_imports).env(SETTING, versions.word());
    python.env(DECLARED, app.older_python.map(|minor| minor.to_string()).unwrap_or_default());
    Ok(python)
}

/// The interpreter that the dependencies in `deps` need instead of the usual one, with their native code.
pub(super) fn own_interpreter(deps: &Path) -> Option<PathBuf> {
    Some(deps.with_file_name("interpreter.wasm")).filter(|path| path.is_file())
}

/// Runs the project's own steps, as `request.json` in `work` describes them.
pub(super) fn build_project(work: &Path) -> Result<()> {
    write_sources(work)?;
    run(&mut step(work, "project"), "project")
}

fn write_sources(work: &Path) -> Result<()> {
    SOURCES.iter().try_for_each(|(path, text)| write(&work.join(path), text))
}

fn step(work: &Path, name: &str) -> Command {
    let mut python = Command::new("python3");
    python.current_dir(work).args(["build.py", name]);
    python
}

fn run(python: &mut Command, step: &str) -> Result<()> {
    let status = python.stdin(Stdio::null()).stdout(io::stderr()).status().map_err(|error| {
        Error::new(format!("cannot run `python3`: {error}"))
            .hint("install Python 3.9 or later, with pip or venv")
    })?;
    if status.success() {
        return Ok(());
    }
    Err(Error::new(format!("cannot build the Python {step}; the reason is above")))
}

fn write(path: &Path, text: &str) -> Result<()> {
    let directory = path.parent().map_or(Ok(()), fs::create_dir_all);
    directory.and_then(|()| fs::write(path, text)).map_err(|error| Error::io("write", path, &error))
}
