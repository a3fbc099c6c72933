//! Decides how a project is built. These functions are pure: they see only [`Facts`] and a
//! [`Request`].
//!
//! Each setting of another tool is either followed, and is then a choice in the [`Report`], or is
//! named in a warning. One that cannot be followed never fails a build that works without it.
//! A manifest or lock file that cannot be read does, because it is unknown what it requires.

pub(crate) mod build_script;
pub(crate) mod component;
pub(crate) mod dockerfile;
pub(crate) mod env_templates;
pub(crate) mod files;
pub(crate) mod follow;
mod framework;
pub(crate) mod go;
mod guesses;
pub(crate) mod hosts;
mod install_scripts;
mod instance;
mod javascript;
mod kind;
mod launch;
pub(crate) mod marker;
pub(crate) mod packages;
mod processes;
mod project;
pub(crate) mod python;
mod python_command;
mod python_program;
pub(crate) mod requirements;
pub(crate) mod rust;
pub(crate) mod scope;
mod settings;
pub(crate) mod site;
pub(crate) mod sqlite;
pub mod stack;
#[cfg(test)]
mod tests;
mod tools;
mod translations;
mod unreadable;
mod worker;
mod wrangler;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use self::build_script::BuildScript;
use self::component::Commands;
use self::dockerfile::start::Start;
use self::files::{Content, Selection, Selector};
use self::javascript::Options;
use self::kind::{App, Kind};
use self::packages::{Needs, Packages};
use self::processes::Processes;
use self::project::Project;
use self::requirements::Requirements;
use self::site::Site;
use crate::diagnostics::{Error, Origin, Report, Result};
use crate::facts::Facts;
use crate::formats::script::Variables;
use crate::formats::spin;

/// What is asked of a build, besides the project's files.
#[derive(Clone, Copy, Default)]
pub(crate) struct Request<'a> {
    /// The service or image, for messages.
    pub(crate) name: &'a str,
    /// Empty for the default.
    pub(crate) target: &'a str,
    /// The file name of a Spin manifest that is the build context itself.
    pub(crate) manifest: Option<&'a str>,
    pub(crate) services: &'a [Service],
    /// The canonical paths of the stack's compose files, env files and secrets.
    pub(crate) private: &'a [PathBuf],
    /// The canonical paths of all services' build contexts.
    pub(crate) contexts: &'a [PathBuf],
    /// What a Dockerfile or the service's command starts.
    pub(crate) start: Option<&'a Start>,
    /// What a site's files must pass, if the settings of its web server have been read.
    pub(crate) path_rules: Option<&'a hosts::PathRules>,
    /// The databases that the developer has set up are copied to the service's volume, if it has one.
    pub(crate) starts_from_local_data: bool,
}

/// A service of the stack. It shows whether a process or a variable that the project declares is there.
pub struct Service {
    pub name: String,
    pub command: Vec<String>,
    /// The names in its environment.
    pub variables: BTreeSet<String>,
}

pub(crate) enum Plan {
    Spin(Box<spin::App>),
    Rust,
    Go,
    /// With the options that select its WIT.
    PythonComponent(Vec<[String; 2]>),
    NpmComponent(Packages),
    /// With the packages that they need.
    Commands(Box<Commands>, Option<Packages>),
    /// With its packages if it has a build script.
    Site(Site, Option<Packages>),
    Python(PythonApp, Selection),
    /// Without its files if a build script runs first.
    JavaScript(Box<JavaScriptApp>, Option<Selection>),
}

pub(crate) struct PythonApp {
    /// The project's directory in a task, if a Dockerfile chooses it.
    pub(crate) home: Option<String>,
    pub(crate) entry: python::Entry,
    pub(crate) requirements: Requirements,
    /// It is a Django project whose static files can be collected.
    pub(crate) has_static_root: bool,
    /// It declares a package.
    pub(crate) has_metadata: bool,
    /// Its command names a server that would not load Flask's env files.
    pub(crate) skips_env_files: bool,
    /// The modules that its code imports and Python no longer has.
    pub(crate) removed_imports: Vec<&'static str>,
    /// The minor version of Python that it declares, if the interpreter's is newer.
    pub(crate) older_python: Option<u8>,
    /// The `.po` files to compile, by their names in the image.
    pub(crate) translations: Vec<PathBuf>,
    /// Those of the steps that the build takes over.
    pub(crate) variables: Variables,
}

pub(crate) struct JavaScriptApp {
    pub(crate) entry: String,
    pub(crate) options: Options,
    pub(crate) build: Option<BuildScript>,
    /// The file and arguments of each script or process that a task can run.
    pub(crate) scripts: BTreeMap<String, Vec<String>>,
    pub(crate) dependencies: Vec<String>,
    /// It is written for a machine that has its `devDependencies`, and may load any of them.
    pub(crate) is_development: bool,
    /// Those of the steps that the build takes over.
    pub(crate) variables: Variables,
    /// The bindings and assets in Wrangler's settings, for the interpreter.
    pub(crate) worker: Option<serde_json::Value>,
    pub(crate) packages: Packages,
}

/// Returns the plan, and the project's description for the user. The report is also filled on failure.
pub(crate) fn decide(
    facts: &Facts,
    request: Request<'_>,
    report: &mut Report,
) -> Result<(Plan, String)> {
    let project = Project::new(facts, request);
    let found = kind::decide(&project, report)?;
    project.check_wrangler(found.as_ref().map(|(kind, _)| kind))?;
    unreadable::check_settings(facts, request, found.as_ref().map(|(kind, _)| kind))?;
    let Some((kind, origin)) = found else {
        project.procfile.warn_of_all(&project.web, report);
        let (name, root) = (request.name, facts.root.display());
        return Err(Error::new(format!("cannot build {name}: no project in {root}"))
            .hint(marker::hint(facts, request.target)));
    };
    guesses::check_substitute(&project, &kind)?;
    let description = kind.to_string();
    report.choose("project", &description, &origin);
    let processes = Processes::of(&project, &kind, report);
    let options = processes::options(&project, &kind, report);
    processes.compare(request, report);
    settings::check(&project, &kind, processes.worker.as_ref(), report);
    guesses::record(&project, (&kind, &origin), report);
    let plan = match kind {
        Kind::Spin(app) => Plan::Spin(app),
        Kind::Rust => Plan::Rust,
        Kind::Go => Plan::Go,
        Kind::PythonComponent => Plan::PythonComponent(component::python::options(facts, report)),
        Kind::NpmComponent => Plan::NpmComponent(Packages::checked(facts, Needs::Build, report)?),
        Kind::Commands(commands) => commands.plan(facts, &origin, report)?,
        Kind::Site(site) => {
            let script = facts.package.script(facts.package.build_name());
            if let Some(script) = script {
                report.choose("build script", script, &facts.package.build_origin());
            }
            let packages = script.map(|_| Packages::checked(facts, Needs::Build, report));
            Plan::Site(site, packages.transpose()?)
        }
        Kind::App(App::Python(entry)) => python_app(&project, entry, &origin, report)?,
        Kind::App(App::JavaScript(entry)) => {
            let app = javascript_app(&project, entry, processes, options, report)?;
            let files =
                app.build.is_none().then(|| sources(facts, request, &[], report)).transpose()?;
            Plan::JavaScript(Box::new(app), files)
        }
    };
    Ok((plan, description))
}

fn python_app(
    project: &Project<'_>,
    mut entry: python::Entry,
    origin: &Origin,
    report: &mut Report,
) -> Result<Plan> {
    let (facts, request) = (project.facts, project.request);
    let must_serve = request.start.is_some_and(|it| it.must_serve);
    if must_serve && entry.app.is_none() && entry.launcher.is_empty() {
        return Err(Error::new(format!("cannot build {}: {entry}", request.name)).hint(
            "set `build.target` or --target to `MODULE:NAME`, or write a Procfile with \
             `web: COMMAND` for a server or `worker: python FILE` for any other program",
        ));
    }
    // Without another command, a Django project's own is `runserver`.
    if project.web.is_none() && request.start.is_some_and(|it| it.is_in_place && !it.has_command) {
        entry.server.static_files = python::has_django(facts, &entry.root).then_some("debug");
    }
    python_program::warn(facts, (&entry, origin), request.target, report);
    let requirements = Requirements::of(facts, &entry.root, report)?;
    let mut files = sources(facts, request, &[], report)?;
    sqlite::omit_local(facts, &entry, request, &mut files, report);
    let app = PythonApp {
        home: None,
        has_static_root: python::has_static_root(facts, &entry.root),
        has_metadata: requirements::has_metadata(facts, &entry.root),
        skips_env_files: matches!(&project.web, Some((Ok(it), _)) if it.is_dedicated),
        removed_imports: python::removed_imports(facts, &entry.root),
        older_python: settings::declared_python(facts, &entry.root),
        translations: translations::find(facts, &files, report),
        variables: request.start.map(|it| it.moved.clone()).unwrap_or_default(),
        entry,
        requirements,
    };
    Ok(Plan::Python(app, files))
}

fn javascript_app(
    project: &Project<'_>,
    entry: String,
    processes: Processes,
    mut options: Options,
    report: &mut Report,
) -> Result<JavaScriptApp> {
    let (facts, start) = (project.facts, project.request.start);
    let mut scripts = javascript::scripts(facts);
    scripts.extend(processes.scripts());
    scripts.extend(start.into_iter().flat_map(|start| start.scripts()));
    let is_development = start.is_some_and(|it| {
        it.is_in_place
            || it.launch.variables.get("NODE_ENV").is_none_or(|it| !it.starts_with("prod"))
    });
    let words = scripts.values().flatten().chain([&entry]);
    let dependencies = tools::dependencies(
        facts,
        words,
        is_development,
        start.is_some_and(|it| it.has_development),
    );
    if start.is_none_or(|it| it.launch.secrets.is_empty()) {
        env_templates::warn(facts, &entry, project.request.private, report);
    }
    options.generators.extend(start.into_iter().flat_map(|start| start.generators.clone()));
    Ok(JavaScriptApp {
        packages: Packages::checked(facts, Needs::App, report)?,
        build: BuildScript::of(project, &entry, report),
        worker: processes.worker.map(|it| it.settings.into()),
        entry,
        options,
        scripts,
        dependencies,
        is_development,
        variables: start.map(|it| it.moved.clone()).unwrap_or_default(),
    })
}

/// The project's files, without the directories in `outputs`.
pub(crate) fn sources(
    facts: &Facts,
    request: Request<'_>,
    outputs: &[PathBuf],
    report: &mut Report,
) -> Result<Selection> {
    let mut selector = Selector::new(facts, facts, Path::new(""), Content::Sources)?;
    selector.keep_private(outputs, &Origin::Default);
    selector.keep_private(request.private, &Origin::file("the compose file"));
    selector.keeps_databases = request.starts_from_local_data && sqlite::has_volume(request);
    let files = selector.select(report)?;
    if selector.keeps_databases {
        sqlite::note_local(facts, &files, report);
    }
    Ok(files)
}
