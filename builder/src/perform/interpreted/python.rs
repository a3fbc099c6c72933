//! Python apps from source. `builder/interpreters/python/build.py` runs the tools.
//!
//! Each set of dependencies has a directory in the interpreter's cache:
//!
//! | entry | content |
//! |---|---|
//! | `installed` | the packages, which `--no-cache` replaces |
//! | `apps/ID-HASH/installed` | hard links to the installation with that ID, and one app's settings |
//!
//! An image reads only the second, whose files never change, and so needs no lock.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use super::versions::{SETTING, Versions};
use super::{cache, requirements};
use crate::diagnostics::{Error, Result};
use crate::formats::digest_of;
use crate::perform::tools::{command, write_unsynced};
use crate::perform::{Note, Unchanged, transcript};
use crate::plan::PythonApp;
use crate::plan::python::Entry;
use crate::plan::requirements::Requirements;

/// `builder/build.rs` lists them.
pub(super) const SOURCES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/python.rs"));

/// Beside the dependencies, what each build that uses them must say.
pub(super) const WARNINGS: &str = "warnings.txt";
/// The file with which the scripts report that the user has accepted the release's versions.
const ACCEPTED: &str = "accepted";
/// The value of [`SETTING`] with which the scripts stop with that file instead of asking.
const DEFER: &str = "defer";
/// Tells `adaptations.py` for which older Python the project is written.
const DECLARED: &str = skep_api::variables::SKEP_DECLARED_PYTHON;
/// The file that tells an installation from those that it has replaced.
const ID: &str = "id";
/// How long after its last use a build may still read a replaced installation.
const IN_USE_MAX: Duration = Duration::from_secs(3600);

pub(super) fn build_interpreter(work: &Path, _: Note) -> Result<PathBuf> {
    run(&mut step(work, "interpreter"), "interpreter")?;
    Ok(work.join("interpreter.wasm"))
}

/// Compiles the native packages that a release ships.
pub(super) fn fill_share(work: &Path) -> Result<()> {
    run(&mut step(work, "share"), "packages of a release")
}

/// Installs the dependencies unless they are cached, and returns the app's directory with them, and their warnings.
pub(super) fn prepare(
    project: &Path,
    app: &PythonApp,
    caches: &Path,
    versions: Versions,
    unchanged: Unchanged,
    note: Note,
) -> Result<(PathBuf, String)> {
    let Requirements { directory, manifest, .. } = &app.requirements;
    let directory: PathBuf = project.join(directory).components().collect();
    let stated = if versions == Versions::Ask { Versions::Unset } else { versions };
    let inputs = format!("{stated:?}{:?}{:?}", app.older_python, app.removed_imports);
    let cache = &caches.join(requirements::cache_key(&directory, manifest.as_deref(), &inputs)?);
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
    let lock = cache::Lock::acquire(cache, "these dependencies", note)?;
    let installed = cache.join("installed");
    if !installed.join(ID).is_file() || unchanged == Unchanged::Rebuild {
        note(&match manifest {
            Some(name) => format!("  Installing the Python dependencies in {name}"),
            None => "  The project declares no Python dependencies".to_owned(),
        });
        let work = cache::draft(cache)?;
        let mut python = resolving_step(work.path(), "dependencies", project, app, versions)?;
        python.envs((unchanged == Unchanged::Rebuild).then_some(("UV_NO_CACHE", "1")));
        let defers = versions == Versions::Ask && transcript::is_hidden();
        run(python.envs(defers.then_some((SETTING, DEFER))), "dependencies")?;
        if work.path().join(ACCEPTED).exists() {
            drop((work, lock));
            match defers {
                true => tokio::runtime::Handle::current().block_on(transcript::turn())?,
                false => write_unsynced(&accepted, "")?,
            }
            return prepare(project, app, caches, versions, unchanged, note);
        }
        let id = digest_of(work.path().as_os_str().as_encoded_bytes()).hex();
        write_unsynced(&work.path().join("out").join(ID), &id[..16])?;
        cache::commit(&work.path().join("out"), &installed)?;
    }
    Ok((with_settings(cache, &settings(app))?, fs::read_to_string(installed.join(WARNINGS))?))
}

/// What the interpreter reads from `/deps/skep-app.json`.
fn settings(app: &PythonApp) -> String {
    let Entry { app: name, launcher, needs_launcher, root, server } = &app.entry;
    let name = name.as_ref().filter(|_| !needs_launcher);
    let mut settings = serde_json::json!({
        "app": name, "launcher": launcher, "root": root,
        "workers": server.workers, "timeout": server.timeout_seconds,
        "skips_env_files": app.skips_env_files,
        // Tells the shell that the interpreter starts in the shell's directory.
        "follows_shell": true,
    });
    if let Some(when) = server.static_files {
        settings["static_files"] = when.into();
    }
    if let Some(home) = &app.home {
        settings["home"] = home.as_str().into();
    }
    settings.to_string()
}

/// Returns a directory with the dependencies in `cache` and these `settings`. Needs the lock of `cache`.
fn with_settings(cache: &Path, settings: &str) -> Result<PathBuf> {
    let (installed, apps) = (cache.join("installed"), cache.join("apps"));
    let id = fs::read_to_string(installed.join(ID))?;
    let own = apps.join(format!("{id}-{:.16}", digest_of(settings.as_bytes()).hex()));
    // Its time is that of the last use.
    write_unsynced(&own.join(cache::LOCK), "")?;
    for other in apps.read_dir()?.flatten() {
        let used = other.path().join(cache::LOCK).metadata().and_then(|it| it.modified());
        let is_in_use = used.is_ok_and(|at| at.elapsed().unwrap_or_default() < IN_USE_MAX);
        if !is_in_use && !other.file_name().to_string_lossy().starts_with(&id) {
            // What remains only takes space.
            let _ = fs::remove_dir_all(other.path());
        }
    }
    let linked = own.join("installed");
    if !linked.is_dir() {
        let draft = cache::draft(cache)?;
        cache::link_tree(&installed, draft.path())
            .map_err(|error| Error::io("copy", &installed, &error))?;
        write_unsynced(&draft.path().join("deps/skep-app.json"), settings)?;
        cache::commit(draft.path(), &linked)?;
    }
    Ok(linked.join("deps"))
}

/// The rows of a plan about the dependencies' native code.
pub(super) fn plan(
    project: &Path,
    app: &PythonApp,
    caches: &Path,
    versions: Versions,
    note: Note,
) -> Result<String> {
    let owner = digest_of(project.as_os_str().as_encoded_bytes()).hex();
    let cache = caches.join(format!("plan-{owner:.16}"));
    let _lock = cache::Lock::acquire(&cache, "this plan", note)?;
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
    python.args([manifest, fallback].map(|name| name.as_deref().unwrap_or_default()));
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
    SOURCES.iter().try_for_each(|(path, text)| write_unsynced(&work.join(path), text))
}

fn step(work: &Path, name: &str) -> Command {
    let mut python = command("python3", work);
    python.args(["build.py", name]);
    python
}

fn run(python: &mut Command, step: &str) -> Result<()> {
    let mut child = transcript::spawn(|| python.spawn()).map_err(|error| {
        Error::new(format!("cannot run `python3`: {error}"))
            .hint("install Python 3.9 or later, with pip or venv")
    })?;
    if child.wait()?.success() {
        return Ok(());
    }
    Err(Error::new(format!("cannot build the Python {step}; the reason is above")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_apps_dependencies_outlast_their_replacement_while_a_build_may_read_them() {
        let cache = tempfile::tempdir().unwrap();
        let install = |id: &str| {
            let draft = cache::draft(cache.path()).unwrap();
            write_unsynced(&draft.path().join(ID), id).unwrap();
            write_unsynced(&draft.path().join("deps/shop/code.py"), id).unwrap();
            cache::commit(draft.path(), &cache.path().join("installed")).unwrap();
        };
        let content = |deps: &Path| {
            ["shop/code.py", "skep-app.json"].map(|it| fs::read_to_string(deps.join(it)).unwrap())
        };
        install("old");
        let [web, worker] = ["web", "worker"].map(|it| with_settings(cache.path(), it).unwrap());
        assert_eq!(content(&worker), ["old", "worker"]);
        let lock = fs::File::create(worker.join("../../lock")).unwrap();
        lock.set_modified(std::time::UNIX_EPOCH).unwrap();
        install("new");
        assert_eq!(content(&with_settings(cache.path(), "web").unwrap()), ["new", "web"]);
        assert_eq!(content(&web), ["old", "web"]);
        assert!(!worker.exists());
    }
}
