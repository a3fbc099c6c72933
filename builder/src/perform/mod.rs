//! Performs a plan with the language's own tools. Their output goes to standard error.

mod build_files;
mod cargo;
mod component;
mod componentize;
mod composition;
mod dockerfile;
mod go;
mod inputs;
mod interpreted;
mod npm;
mod site;
mod sources;
mod spin;
mod tools;
mod transcript;
mod variables;

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use skep_api::Digest;
use skep_images::SourceImage;

pub use self::build_files::{BuildFiles, KnownInterpreter};
pub use self::component::ask;
pub use self::composition::compose;
pub use self::dockerfile::Docker;
use self::interpreted::cache::{Access, Lock};
pub use self::interpreted::{Image as InterpretedImage, export_interpreters, shell};
pub use self::spin::Image as SpinImage;
use self::tools::read;
pub use self::transcript::Transcript;
pub use self::variables::inherited_variables;
use crate::diagnostics::{
    ACCEPT_ARGUMENT, Effect, Error, Origin, Report, Result, Unknowns, warnings,
};
use crate::facts::{Facts, Purpose, is_generated};
use crate::plan::dockerfile::choice::DOCKERFILE_ARGUMENT;
use crate::plan::hosts::PathRules;
use crate::plan::stack::exports::Role;
use crate::plan::{self, Plan, Request, Service, marker, scope};

pub const INSTALL_RUST_TARGET: &str = "rustup target add wasm32-wasip2";

/// One image to build.
#[derive(Clone, Copy)]
pub struct Job<'a> {
    /// The service or image, for messages and to choose among Cargo targets.
    pub name: &'a str,
    /// The absolute path of a project directory, a Spin manifest or a `.wasm` file.
    pub context: &'a Path,
    /// The stage, Cargo target, entry point, site, Go package or Spin profile; empty for the default.
    pub target: &'a str,
    /// Environment variables for the tools. Those without a value are inherited.
    pub variables: &'a BTreeMap<String, Option<String>>,
    pub docker: Docker<'a>,
    /// The contexts of all services. A change in a nested one does not concern this job.
    pub contexts: &'a [PathBuf],
    /// The stack's services that use this context or its images.
    pub services: &'a [Service],
    pub files: &'a BuildFiles,
    /// Receives the lines that are not followed. The caller prints them.
    pub unknowns: &'a Unknowns,
    pub unchanged: Unchanged,
    /// Only other projects were edited. Cargo and Go still check their inputs, which may lie there,
    /// but say nothing unless they fail.
    pub is_quiet: bool,
    /// A user at the terminal can answer a question.
    pub may_ask: bool,
    /// `skep up` runs it. Rust code gets debug information whatever its profile says, and its local databases.
    pub is_development: bool,
    pub note: Note,
}

/// Shows a line to the user. The text may have a project's control characters.
type Note = fn(&str);

/// What to do with the results of earlier builds.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Unchanged {
    Skip,
    Rebuild,
}

/// The result of a build. It is held in memory, because two services may build to the same file.
pub enum Artifact {
    Component(Vec<u8>),
    App(SpinImage),
    /// An OCI archive without a name.
    Archive {
        bytes: Vec<u8>,
        digest: Digest,
        /// That of its component, unless it is a site.
        role: Option<Role>,
    },
    Interpreted(Box<InterpretedImage>),
}

/// The files and paths that a [`Request`] borrows.
struct Surveyed {
    facts: Facts,
    private: Vec<PathBuf>,
    contexts: Vec<PathBuf>,
}

/// Fails if the build context of the service or image `name` is missing.
pub fn context_metadata(name: &str, context: &Path) -> Result<std::fs::Metadata> {
    context.metadata().map_err(|error| {
        let text = context.to_string_lossy();
        if ["https:/", "http:/", "ssh:/", "git:/", "/git@", ".git#"]
            .iter()
            .any(|it| text.contains(it))
        {
            return Error::new(format!(
                "the build context of {name} is a URL, but must be a directory"
            ))
            .hint("clone the repository, and set `build.context` to its path");
        }
        Error::io("open", context, &error).hint(format!("check the build context of {name}"))
    })
}

/// The entry of `directory` that shows it to be a project that can run without a compose file.
pub fn project_marker(directory: &Path) -> Option<String> {
    // An empty path cannot be opened.
    marker::find(&Facts::read(&directory.join("."), Purpose::Survey, &marker::wants).ok()?)
}

/// The build contexts of the projects below `directory`, relative to it and sorted. The search follows
/// no link, and enters no project and no hidden or generated directory.
pub fn projects_below(directory: &Path) -> Vec<String> {
    /// As in `examples/rust/api`.
    const LEVELS_MAX: usize = 3;
    /// It keeps the error quick in a home directory.
    const DIRECTORIES_MAX: usize = 200;
    let (mut found, mut pending) = (Vec::new(), VecDeque::from([(".".to_owned(), 0)]));
    for _ in 0..DIRECTORIES_MAX {
        let Some((relative, level)) = pending.pop_front() else { break };
        let path = directory.join(&relative);
        if level > 0
            && let Some(marker) = project_marker(&path)
        {
            let is_component = marker.ends_with(".wasm");
            found.push(if is_component { format!("{relative}/{marker}") } else { relative });
        } else if level < LEVELS_MAX {
            let entries = path.read_dir().into_iter().flatten().flatten();
            let entries = entries.filter(|it| it.file_type().is_ok_and(|kind| kind.is_dir()));
            let mut names =
                Vec::from_iter(entries.filter_map(|it| it.file_name().into_string().ok()));
            names.retain(|it| {
                !it.starts_with('.') && it != "target" && !is_generated(&path.join(it))
            });
            names.sort();
            pending.extend(names.iter().map(|name| (format!("{relative}/{name}"), level + 1)));
        }
    }
    found.sort();
    found
}

/// The compose file that runs a `.wasm` file, or the project that has this `marker`.
pub fn compose_file(marker: &Path, tenant: Option<&str>) -> Result<String> {
    let name = marker.file_name().unwrap_or_default().to_string_lossy();
    if name.ends_with(".wasm") {
        return Ok(plan::stack::generated::of_component(&name, tenant));
    }
    let directory = marker.with_file_name("").join(".");
    let read = |target| Facts::read(&directory, Purpose::Build, &scope::of_project(target));
    let facts = read("")?;
    let sources =
        plan::rust::names_tokio(&facts).then(|| read(plan::component::CARGO)).transpose()?;
    plan::stack::generated::compose_file(&facts, sources.as_ref().unwrap_or(&facts), tenant)
}

impl Job<'_> {
    /// Fills `report` with the plan, as far as it can be made. None of the project's code runs,
    /// but a Python app's wheels are downloaded.
    pub fn explain(&self, report: &mut Report) -> Result<()> {
        let mut rules = None;
        let planned = self.prepare(&mut rules, report).and_then(|prepared| match prepared {
            Some(prepared) => prepared.explain(self, report),
            None => self.with_rules(rules.as_ref()).explain_project(report),
        });
        planned.and(self.list_accepted(report))
    }

    fn explain_project(&self, report: &mut Report) -> Result<()> {
        if self.context.extension() == Some("wasm".as_ref()) && !self.context.is_dir() {
            let name = self.context.file_name().unwrap_or_default().to_string_lossy();
            report.choose("project", "prebuilt component", &Origin::file(name));
            return Ok(());
        }
        let surveyed = self.survey()?;
        let request = self.request(&surveyed);
        let (plan, _) = plan::decide(&surveyed.facts, request, report)?;
        if let Plan::JavaScript(app, _) = &plan {
            interpreted::explain::javascript_app(app, &surveyed.facts, report);
        }
        match plan {
            Plan::Site(site, None) => site::explain(self, &surveyed.facts, request, &site, report),
            Plan::Python(app, _) => {
                interpreted::explain::python_app(self, &app, &surveyed.facts, report)
            }
            Plan::Site(..) | Plan::JavaScript(_, None) => {
                if let Plan::Site(..) = plan {
                    plan::hosts::check_sources(&surveyed.facts, report);
                }
                report.choose("files", "chosen once the build script has run", &Origin::Default);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Fails if the project has no plan. Nothing runs or is downloaded.
    pub fn check(&self) -> Result<()> {
        let mut report = Report::default();
        match self.prepare(&mut None, &mut report)? {
            Some(prepared) => prepared.check(self)?,
            None => self.check_project()?,
        }
        self.list_accepted(&report)
    }

    fn check_project(&self) -> Result<()> {
        if self.context.extension() == Some("wasm".as_ref()) && !self.context.is_dir() {
            return Ok(());
        }
        let surveyed = self.survey()?;
        plan::decide(&surveyed.facts, self.request(&surveyed), &mut Report::default()).map(drop)
    }

    pub async fn run(&self) -> Result<Artifact> {
        let _lock = self.wait_for_trees().await;
        // Without a Dockerfile, both the command's plan and the project's need it.
        let (surveyed, mut docker) =
            (self.dockerfile().is_none().then(|| self.survey().ok()), self.docker);
        docker.surveyed = surveyed.as_ref().and_then(Option::as_ref);
        Box::pin(Job { docker, ..*self }.prepare_and_run()).await
    }

    async fn prepare_and_run(&self) -> Result<Artifact> {
        let mut rules = None;
        let (prepared, skipped) = self.checked(|report| {
            Ok((self.prepare(&mut rules, report)?, report.guesses.skipped.clone()))
        })?;
        match prepared {
            Some(prepared) => {
                Ok(interpreted::with_skipped(Box::pin(prepared.run(self)).await?, skipped))
            }
            None => {
                let variables = self.own_variables();
                Box::pin(
                    Job { variables: &variables, ..self.with_rules(rules.as_ref()) }.run_project(),
                )
                .await
            }
        }
    }

    /// Its variables without those that choose how it is built, which would count as changed inputs.
    fn own_variables(&self) -> BTreeMap<String, Option<String>> {
        let mut variables = self.variables.clone();
        variables.retain(|name, _| name != DOCKERFILE_ARGUMENT && name != ACCEPT_ARGUMENT);
        variables
    }

    async fn run_project(&self) -> Result<Artifact> {
        if self.context.is_file() && self.context.extension() == Some("wasm".as_ref()) {
            return read(self.context).map(Artifact::Component);
        }
        let surveyed = self.survey()?;
        let (facts, request) = (&surveyed.facts, self.request(&surveyed));
        let ((plan, description), guesses) = self.checked(|report| {
            Ok((plan::decide(facts, request, report)?, report.guesses.clone()))
        })?;
        let mut artifact = Box::pin(self.perform(facts, request, plan, &description)).await?;
        if let Artifact::Interpreted(image) = &mut artifact {
            let failed = std::mem::replace(&mut image.guesses, guesses).skipped;
            image.guesses.skipped.extend(failed);
        }
        Ok(artifact)
    }

    async fn perform(
        &self,
        facts: &Facts,
        request: Request<'_>,
        plan: Plan,
        description: &str,
    ) -> Result<Artifact> {
        let lock = Lock::of(&facts.root, Access::Write, "this project", self.note);
        let _lock = match plan {
            // These write no output into the project.
            Plan::Python(..) | Plan::JavaScript(_, Some(_)) | Plan::Site(_, None) => None,
            Plan::JavaScript(..) | Plan::Site(..) | Plan::NpmComponent(_) => {
                lock.await.map(Lock::inherited)
            }
            // Unlike Node.js, these tools would pass the lock on to a daemon such as sccache.
            _ => lock.await,
        };
        let component = match plan {
            Plan::Spin(app) => return Box::pin(spin::build(self, *app)).await.map(Artifact::App),
            Plan::Site(site, packages) => {
                return site::build(self, facts, request, &site, packages.as_ref()).await;
            }
            Plan::Python(app, files) => {
                self.announce_as(&description);
                return interpreted::python(self, app, facts, &files).await;
            }
            Plan::JavaScript(app, files) => {
                self.announce_as(&description);
                return interpreted::javascript(self, app, facts, request, files).await;
            }
            Plan::PythonComponent(options) => read(&componentize::build(self, &options).await?)?,
            Plan::NpmComponent(packages) => npm::component(self, facts, &packages).await?,
            Plan::Commands(commands, packages) => {
                Box::pin(component::build(self, facts, &commands, packages.as_ref())).await?
            }
            Plan::Rust => {
                self.inform(&format!("Building {}", self.name));
                return Box::pin(cargo::artifact(self, facts, request)).await;
            }
            Plan::Go => {
                self.inform(&format!("Building {}", self.name));
                return Box::pin(go::build(self, facts, request)).await;
            }
        };
        Ok(Artifact::Component(component))
    }

    fn survey(&self) -> Result<Rc<Surveyed>> {
        self.docker.surveyed.cloned().map_or_else(|| self.read_project().map(Rc::new), Ok)
    }

    fn read_project(&self) -> Result<Surveyed> {
        let is_directory = context_metadata(self.name, self.context)?.is_dir();
        let facts = match self.manifest() {
            Some(_) => {
                Facts::read(&self.context.with_file_name(""), Purpose::Build, &scope::top_level)
            }
            None if is_directory => {
                Facts::read(self.context, Purpose::Build, &scope::of_project(self.target))
            }
            None => {
                let (name, context) = (self.name, self.context.display());
                Err(Error::new(format!("cannot build {name}: no project in {context}")).hint(
                    "name a `.wasm` file, a Spin manifest or a directory; \
                     name a Dockerfile with `build.dockerfile` or -f",
                ))
            }
        }?;
        let canonical =
            |all: &[PathBuf]| all.iter().filter_map(|it| it.canonicalize().ok()).collect();
        Ok(Surveyed {
            facts,
            private: canonical(&self.files.private),
            contexts: canonical(self.contexts),
        })
    }

    /// The context's name, if it is a Spin manifest.
    fn manifest(&self) -> Option<&str> {
        let name = self.context.file_name()?.to_str()?;
        (name.ends_with(".toml") && self.context.is_file()).then_some(name)
    }

    fn request<'a>(&'a self, surveyed: &'a Surveyed) -> Request<'a> {
        let Self { name, target, services, .. } = *self;
        let (private, contexts) = (&surveyed.private, &surveyed.contexts);
        Request {
            name,
            target,
            manifest: self.manifest(),
            services,
            private,
            contexts,
            start: self.docker.start,
            path_rules: self.docker.path_rules,
            starts_from_local_data: false,
        }
    }

    /// Makes a decision, and shows its messages even if it fails. Stops at a danger that is not accepted.
    fn checked<T>(&self, decide: impl FnOnce(&mut Report) -> Result<T>) -> Result<T> {
        let mut report = Report::default();
        let decided = decide(&mut report).and_then(|it| self.list_accepted(&report).map(|()| it));
        report.notes().iter().for_each(|message| (self.note)(message));
        self.unknowns.append(&report.unknowns);
        decided
    }

    /// Lists what a step has found, and stops if that is a danger.
    fn list(&self, origin: &Origin, text: impl Display, effect: Effect) -> Result<()> {
        let mut report = Report::default();
        report.list(origin, text, effect);
        self.list_accepted(&report)
    }

    /// The same for the warnings of an interpreter's build scripts.
    fn relay<'a>(
        &self,
        lines: impl Iterator<Item = &'a str>,
        note: fn(&'a str) -> skep_api::Note,
    ) -> Result<()> {
        self.checked(|report| {
            for line in lines {
                match warnings::of_script(line) {
                    Some((file, text, effect)) => report.list(&Origin::file(file), text, effect),
                    None => report.note(note(line)),
                }
            }
            Ok(())
        })
    }

    /// Moves the report's unknown items to the command's list. Fails if one needs to be accepted.
    fn list_accepted(&self, report: &Report) -> Result<()> {
        // `skep up` has no build arguments without a compose file.
        let inherited = std::env::var(ACCEPT_ARGUMENT).unwrap_or_default();
        let accepted = format!("{},{inherited}", self.accepted());
        let checked = report.unknowns.require_accepted(self.name, &accepted);
        self.unknowns.append(&report.unknowns);
        checked
    }

    fn accepted(&self) -> &str {
        let own = self.variables.get(ACCEPT_ARGUMENT).and_then(Option::as_deref);
        own.unwrap_or(self.docker.accepted)
    }

    /// The job of a project that is built without its Dockerfile, of whose settings `rules` remain.
    fn with_rules<'a>(&'a self, path_rules: Option<&'a PathRules>) -> Job<'a> {
        let mut docker = self.docker;
        (docker.path_rules, docker.accepted) = (path_rules, self.accepted());
        Job { docker, ..*self }
    }

    /// Shows a line about the build's progress.
    fn inform(&self, text: &str) {
        if !self.is_quiet {
            (self.note)(text);
        }
    }

    fn announce_as(&self, choice: &dyn Display) {
        self.inform(&format!("Building {}: {choice}", self.name));
    }

    fn target_or<'a>(&'a self, default: &'a str) -> &'a str {
        if self.target.is_empty() { default } else { self.target }
    }
}

fn component_archive(image: &SourceImage, component: &[u8]) -> Result<Artifact> {
    archive(image, Some(Role::of(component)))
}

fn archive(image: &SourceImage, role: Option<Role>) -> Result<Artifact> {
    let mut bytes = Vec::new();
    let digest = image.write(&mut bytes).map_err(skep_api::Error::from)?;
    Ok(Artifact::Archive { bytes, digest, role })
}
