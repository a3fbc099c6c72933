//! A Python project's own steps: its translations, its metadata and Django's static files.
//! `project.py` caches the last two.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::json;
use skep_api::map_of;

use super::python::{self, WARNINGS};
use super::{Job, cache};
use crate::diagnostics::{Result, warnings};
use crate::formats::gettext;
use crate::perform::Note;
use crate::perform::tools::{read, write, write_unsynced};
use crate::plan::PythonApp;

/// As on Heroku.
const DISABLE: &str = "DISABLE_COLLECTSTATIC";
/// The version of a project that takes it from git.
const VERSION: &str = "SETUPTOOLS_SCM_PRETEND_VERSION";

/// Adds the `.mo` files to the image's `sources`. Returns the warnings.
pub(super) fn compile_translations(
    app: &PythonApp,
    sources: &Path,
    note: Note,
) -> Result<Vec<String>> {
    let mut failures = Vec::new();
    for name in &app.translations {
        let path = sources.join(name).with_extension("mo");
        match gettext::compile(&read(&sources.join(name))?) {
            Ok(bytes) => write_unsynced(&path, bytes)?,
            Err(reason) => failures.push(format!("{} is not compiled: {reason}", name.display())),
        }
    }
    failures.iter().for_each(|it| note(&warnings::of_python(it)));
    Ok(failures)
}

/// What the steps depend on, besides the files.
pub(super) struct Steps {
    app: Option<String>,
    collects_static: bool,
    variables: BTreeMap<String, String>,
}

impl Steps {
    /// `None` if there is nothing to run.
    pub(super) fn of(job: &Job<'_>, app: &PythonApp) -> Option<Self> {
        // A build without a compose file has no arguments.
        let inherited = [DISABLE, VERSION].map(|it| Some((it.to_owned(), std::env::var(it).ok()?)));
        let mut variables = map_of(inherited.into_iter().flatten());
        variables.extend(app.variables.clone());
        variables.extend(job.arguments());
        let is_disabled = variables.get(DISABLE).is_some_and(|it| !["", "0"].contains(&&**it));
        let collects_static = app.has_static_root && !is_disabled;
        (collects_static || app.has_metadata).then(|| Self {
            app: app.entry.app.clone(),
            collects_static,
            variables,
        })
    }

    /// Whether the build argument `name` has an effect.
    pub(super) fn reads(app: &PythonApp, name: &str) -> bool {
        app.has_static_root || name == DISABLE || (app.has_metadata && name == VERSION)
    }

    /// Returns `deps` with the results, and the warnings. `sources` are the image's files.
    pub(super) fn run(
        &self,
        component: &Path,
        deps: &Path,
        sources: &Path,
        note: Note,
    ) -> Result<(PathBuf, Vec<String>)> {
        let installed = deps.parent().unwrap_or(deps);
        let directory = installed.parent().unwrap_or(installed);
        let _lock = cache::Lock::acquire(directory, "this app", note)?;
        let work = cache::draft(directory)?;
        let Self { app, collects_static, variables } = self;
        let request = json!({
            "component": component.to_string_lossy(),
            "installed": installed.to_string_lossy(),
            "app": sources.to_string_lossy(),
            "settings": { "app": app, "collects_static": collects_static, "variables": variables },
        });
        // Other users can read a command line, and the variables may be secrets.
        let path = work.path().join("request.json");
        write(&path, request.to_string().as_bytes())?;
        python::build_project(work.path())?;
        let result = PathBuf::from(fs::read_to_string(work.path().join("result.txt"))?);
        let failures = fs::read_to_string(result.join(WARNINGS))?;
        failures.lines().for_each(|it| note(&warnings::of_python(it)));
        Ok((result.join("deps"), failures.lines().map(str::to_owned).collect()))
    }
}
