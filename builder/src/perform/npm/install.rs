//! Installs a project's packages with its own manager.
//!
//! | the packages are for | they go to |
//! |---|---|
//! | a build script | the project's `node_modules` |
//! | an app that has them there already, is in a workspace, or has local or patched packages | the same |
//! | any other app | the cache, so that the project does not change |
//!
//! Nothing is installed if the project's `node_modules` is known to have the locked versions.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;

use super::manager::{Place, Runner};
use crate::diagnostics::{Error, Origin, Report, Result, warnings};
use crate::facts::{Facts, INCOMPLETE, Purpose, RECORD};
use crate::formats::digest_of;
use crate::formats::package::PACKAGE;
use crate::perform::interpreted::cache::{self, Access, Lock};
use crate::perform::tools::remove_directory;
use crate::perform::{Job, Unchanged};
use crate::plan::packages::{Needs, Packages, SETTINGS, State, Tool};
use crate::plan::scope;

/// Where `--no-cache` keeps `node_modules` until the new one is complete. No image takes such a name.
const PREVIOUS: &str = "node_modules.skep~";
/// In a cached installation, what each build that uses it must say.
const WARNING: &str = "warning.txt";
/// The fields of package.json that do not affect an installation in the cache, where no script runs.
const OWN_FIELDS: [&str; 6] = ["exports", "main", "module", "scripts", "type", "version"];

/// A Dockerfile's tree keeps its packages, but not the other files that their scripts have written.
fn is_due(job: &Job<'_>, packages: &Packages) -> bool {
    packages.state != State::Current
        || job.unchanged == Unchanged::Rebuild
        || (packages.is_patched && job.docker.calls.is_some())
}

/// Returns the manager that runs the script.
pub(super) async fn for_build(job: &Job<'_>, packages: &Packages) -> Result<Runner> {
    let is_due = is_due(job, packages);
    let Some(runner) = Runner::find(job, &packages.manager, &packages.directory).await else {
        let reason = unavailable(packages).message;
        match packages.lock.filter(|_| matches!(packages.state, State::Missing | State::Different))
        {
            Some(lock) => job.list(&Origin::file(lock), reason, warnings::UNLOCKED)?,
            None if is_due => (job.note)(&warnings::unchecked_packages(reason)),
            None => {}
        }
        if packages.state == State::Missing {
            (job.note)("Installing the versions in package.json with npm instead");
            in_project(job, &Runner::npm(), packages).await?;
        }
        return Ok(Runner::npm());
    };
    if is_due {
        let installed = in_project(job, &runner, packages).await;
        installed.or_else(|error| keep_installed(job, packages, error))?;
    }
    Ok(runner)
}

/// Returns a directory from which the app's dependencies resolve.
pub(crate) async fn for_app(job: &Job<'_>, packages: &Packages, cache: &Path) -> Result<PathBuf> {
    if packages.is_empty || !is_due(job, packages) {
        return Ok(job.context.to_owned());
    }
    let installed = match &packages.portable {
        Some(files) => in_cache(job, packages, Vec::from_iter(files), cache).await,
        None => match Runner::find(job, &packages.manager, &packages.directory).await {
            Some(runner) => {
                in_project(job, &runner, packages).await.map(|()| job.context.to_owned())
            }
            None => Err(unavailable(packages)),
        },
    };
    installed.or_else(|error| keep_installed(job, packages, error).map(|()| job.context.to_owned()))
}

/// The same with its `devDependencies`. After a failure, the app may still work without them.
pub(crate) async fn for_development(job: &Job<'_>, facts: &Facts, cache: &Path) -> Option<PathBuf> {
    let packages = Packages::of(facts, Needs::BuiltApp, &mut Report::default());
    let warn = |error: &Error| (job.note)(&warnings::no_development_packages(error));
    for_app(job, &packages, cache).await.inspect_err(warn).ok()
}

/// Locks the packages that a manager installs in `directory`.
pub(crate) async fn lock_packages(job: &Job<'_>, directory: &Path, access: Access) -> Option<Lock> {
    // The directory's own name locks the project.
    let path = directory.with_file_name(format!("{} packages", directory.file_name()?.display()));
    Lock::of(&path, access, "these dependencies", job.note).await.map(Lock::inherited)
}

fn unavailable(packages: &Packages) -> Error {
    let (program, package) = (packages.manager.program(), &packages.manager.package);
    let lock = packages.lock.unwrap_or("`packageManager`");
    Error::new(format!(
        "cannot follow {lock}: {program} is not installed in a version that reads it, \
         and {package} from npm's registry is not available"
    ))
    .hint(format!("run `npm install --global {package}`"))
}

/// After a failure, goes on with packages that fit package.json.
fn keep_installed(job: &Job<'_>, packages: &Packages, error: Error) -> Result<()> {
    let is_intact = packages.state != State::Missing && job.unchanged == Unchanged::Skip;
    if error.acceptance.is_some()
        || !is_intact
        || reread(job.context, packages)?.state == State::Missing
    {
        return Err(error);
    }
    let lock = packages.lock.unwrap_or("package.json");
    if packages.state == State::Different {
        let text = format!("node_modules differs from it, and is used as it is: {error}");
        return job.list(&Origin::file(lock), text, warnings::UNLOCKED);
    }
    (job.note)(&warnings::kept_packages(lock, error));
    Ok(())
}

async fn in_project(job: &Job<'_>, runner: &Runner, packages: &Packages) -> Result<()> {
    let directory = packages.directory.as_path();
    let _lock = lock_packages(job, directory, Access::Write).await;
    // Another build may have installed them since the plan.
    if job.unchanged == Unchanged::Skip
        && !packages.is_patched
        && reread(job.context, packages)?.state == State::Current
    {
        return Ok(());
    }
    let (modules, marker) = (directory.join("node_modules"), directory.join(INCOMPLETE));
    // A manager would take a half-unpacked package for a whole one.
    if marker.exists() {
        (job.note)("The last installation was interrupted; creating node_modules again");
        remove_directory(&modules)?;
    }
    let previous = directory.join(PREVIOUS);
    remove_directory(&previous)?;
    if job.unchanged == Unchanged::Rebuild && modules.exists() && !marker.exists() {
        fs::rename(&modules, &previous).map_err(|error| Error::io("rename", &modules, &error))?;
    }
    (job.note)(&format!("Installing the packages with {}", runner.manager.program()));
    fs::create_dir_all(&marker).map_err(|error| Error::io("write", &modules, &error))?;
    let installed = runner.install(job, packages, (directory, Place::Project)).await;
    // After an ordinary failure, a manager leaves whole packages.
    if !installed.as_ref().is_err_and(|failure| failure.was_killed) {
        remove_directory(&marker)?;
        // It stays unless it is empty, as with Plug'n'Play.
        let _ = fs::remove_dir(&modules);
    }
    if installed.is_err() && previous.exists() {
        remove_directory(&modules)?;
        fs::rename(&previous, &modules).map_err(|error| Error::io("rename", &previous, &error))?;
    }
    remove_directory(&previous)?;
    match installed.map_err(|failure| failure.error)? {
        Some(warning) => warn_of_lock(job, packages, &warning)?,
        None if runner.manager != packages.manager => {}
        None => {
            let after = reread(job.context, packages)?;
            mismatch(&after).iter().try_for_each(|it| warn_of_lock(job, packages, it))?;
            // Without the record, the next build only runs the manager again.
            let _ = matches!(after.state, State::Unchecked | State::Current)
                .then(|| fs::write(job.context.join(RECORD), after.record));
        }
    }
    Ok(())
}

async fn in_cache(
    job: &Job<'_>,
    packages: &Packages,
    files: Vec<(&&str, &Vec<u8>)>,
    cache: &Path,
) -> Result<PathBuf> {
    let digests = Vec::from_iter(files.iter().map(|(name, content)| (name, key_of(name, content))));
    let key = format!("{digests:?}{}", packages.needs == Needs::App);
    let cache = &cache.join(format!("npm-{:.32}", digest_of(key.as_bytes()).hex()));
    fs::create_dir_all(cache).map_err(|error| Error::io("create", cache, &error))?;
    let installed = cache.join("installed");
    let is_due = || !installed.exists() || job.unchanged == Unchanged::Rebuild;
    let access = if is_due() { Access::Write } else { Access::Read };
    let _lock = lock_packages(job, &installed, access).await;
    if access == Access::Write && is_due() {
        let draft = cache::draft(cache)?;
        let failed = |error: std::io::Error| Error::io("cannot write", cache, &error);
        for (name, content) in files {
            fs::write(draft.path().join(name), content).map_err(failed)?;
        }
        let runner = Runner::find(job, &packages.manager, job.context).await;
        let runner = runner.ok_or_else(|| unavailable(packages))?;
        (job.note)(&format!(
            "Installing the {} in {}",
            if packages.needs == Needs::App { "dependencies" } else { "devDependencies" },
            packages.lock.unwrap_or("package.json")
        ));
        let warning = runner.install(job, packages, (draft.path(), Place::Cache)).await;
        let warning = warning.map_err(|failure| failure.error)?;
        let warning = warning.or(mismatch(&reread(draft.path(), packages)?));
        fs::write(draft.path().join(WARNING), warning.as_deref().unwrap_or_default())
            .map_err(failed)?;
        for name in SETTINGS {
            skep_durable::remove_if_exists(&draft.path().join(name))?;
        }
        cache::commit(draft.path(), &installed)?;
    }
    let warning = fs::read_to_string(installed.join(WARNING)).unwrap_or_default();
    warning.lines().try_for_each(|it| warn_of_lock(job, packages, it))?;
    if let Some(script) = packages.unknown_script.filter(|_| packages.needs == Needs::App) {
        job.list(
            &Origin::file(PACKAGE),
            format!("the script `{script}` does not run"),
            warnings::UNINSTALLED,
        )?;
    }
    Ok(installed)
}

/// `note` is the text of one about the lock file, which may come from the cache.
fn warn_of_lock(job: &Job<'_>, packages: &Packages, note: &str) -> Result<()> {
    job.list(&Origin::file(packages.lock.unwrap_or(PACKAGE)), note, warnings::STATED)
}

/// A hash of what a file means for an installation in the cache.
fn key_of(name: &str, content: &[u8]) -> String {
    match (name == PACKAGE).then(|| serde_json::from_slice(content)) {
        Some(Ok(Value::Object(mut fields))) => {
            fields.retain(|field, _| !OWN_FIELDS.contains(&field.as_str()));
            digest_of(Value::Object(fields).to_string().as_bytes()).hex()
        }
        _ => digest_of(content).hex(),
    }
}

fn reread(directory: &Path, packages: &Packages) -> Result<Packages> {
    let facts = Facts::read(directory, Purpose::Build, &scope::top_level)?;
    Ok(Packages::of(&facts, packages.needs, &mut Report::default()))
}

/// npm can succeed without following the lock file, such as with `package-lock=false`.
fn mismatch(installed: &Packages) -> Option<skep_api::Note> {
    let differs = installed.manager.tool == Tool::Npm
        && matches!(installed.state, State::Different | State::Missing);
    installed.lock.filter(|_| differs).map(|_| warnings::overridden_lock())
}
