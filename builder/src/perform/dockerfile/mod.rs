//! Lays out the files that a Dockerfile copies, and builds the project among them.

mod choice;
mod prebuilt;
mod scripts;
mod tree;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use serde_json::Value;
use skep_images::SourceImage;
use tempfile::TempDir;

pub(super) use self::scripts::LastStage;
use self::scripts::Stages;
use self::tree::Trees;
use super::interpreted::cache::{Access, Lock};
use super::npm::Calls;
use super::tools::write;
use super::{Artifact, BuildFiles, Job, Surveyed, component_archive};
use crate::diagnostics::{Error, Origin, Report, Result, warnings};
use crate::facts::{Facts, Purpose};
use crate::formats::dockerfile::DOCKERFILE;
use crate::plan::dockerfile::files::{Context, Source};
use crate::plan::dockerfile::start::{self, Invocation, Launch, Start};
use crate::plan::dockerfile::{Base, Layout, Output, for_tools};
use crate::plan::hosts::PathRules;
use crate::plan::scope;

/// The tree of the image's own stage.
const IMAGE: &str = "image";

/// The Dockerfile of a build, and the service whose command gives the image's entry point.
#[derive(Clone, Copy, Default)]
pub struct Docker<'a> {
    file: &'a str,
    pub(super) service: Option<&'a Invocation>,
    /// These three are set for the build of the project that the Dockerfile has led to.
    pub(super) start: Option<&'a Start>,
    pub(super) placement: Option<&'a Placement>,
    pub(super) calls: Option<&'a Calls>,
    /// For an app whose own script runs in that build.
    pub(super) last_stage: Option<&'a LastStage<'a>>,
    /// What a site's files must pass, if the settings of its web server have been read.
    pub(super) path_rules: Option<&'a PathRules>,
    /// The accepted keys, for a job whose variables no longer have them.
    pub(super) accepted: &'a str,
    /// The context's files, if they have just been read.
    pub(super) surveyed: Option<&'a Rc<Surveyed>>,
}

impl<'a> Docker<'a> {
    /// `file` is a path from the context, a text with a line break, or empty for the default.
    pub fn new(file: &'a str, service: Option<&'a Invocation>) -> Self {
        Self { file, service, ..Self::default() }
    }
}

/// What an image has besides its project.
#[derive(Clone)]
pub(super) struct Placement {
    pub(super) home: String,
    pub(super) older_python: Option<u8>,
    outside: Arc<TempDir>,
    process: Value,
}

impl Placement {
    pub(super) fn apply(&self, image: SourceImage) -> SourceImage {
        image.with_process(self.outside.path(), self.process.clone())
    }
}

pub(super) struct Prepared {
    layout: Layout,
    start: Start,
    /// The project's directory on this machine.
    directory: PathBuf,
    variables: BTreeMap<String, Option<String>>,
    /// Both are `None` without a Dockerfile.
    stages: Option<Stages>,
    calls: Option<Calls>,
}

impl Job<'_> {
    /// What the service runs instead of its own command. `None` if that stays as it is.
    pub fn launch(&self) -> Result<Option<Launch>> {
        let mut report = Report::default();
        let prepared = self.prepare(&mut None, &mut report)?;
        self.list_accepted(&report)?;
        Ok(prepared.map(|prepared| prepared.start.launch))
    }

    /// A service keeps its packages when its target changes. A single image's name may be new each time.
    fn tree_owner(&self) -> &str {
        if self.services.is_empty() && self.docker.service.is_none() { "" } else { self.name }
    }

    /// Waiting in [`Trees::lock`] would stop this command's other builds, whose locks the holder may need.
    pub(super) async fn wait_for_trees(&self) -> Option<Lock> {
        let file = self.dockerfile()?;
        let path = self.context.join(format!("{file}\0{}", self.tree_owner()));
        Lock::of(&path, Access::Write, "this project", self.note).await
    }

    /// Plans the command, and adds what the build script would see there to the build's `variables`.
    fn start(
        &self,
        context: &Context<'_>,
        layout: &Layout,
        facts: &Facts,
        variables: &mut BTreeMap<String, Option<String>>,
        report: &mut Report,
    ) -> Result<Start> {
        let service = self.docker.service.cloned().unwrap_or_default();
        let start = start::decide(context, layout, facts, &service, report)?;
        let command = start.launch.command.join(" ");
        if service.name.is_empty() && layout.base != Base::Compiled && !command.is_empty() {
            let origin = Origin::file(if start.is_in_place { self.name } else { context.name });
            report.warn(&origin, warnings::unstated_command(command));
        }
        variables.extend(for_tools(&start.moved).into_iter().filter(|_| start.moves_script));
        Ok(start)
    }

    fn lay_out(
        &self,
        context: &Context<'_>,
        facts: &Facts,
        layout: Layout,
        report: &mut Report,
    ) -> Result<Prepared> {
        let owner = self.tree_owner();
        let trees = Trees::lock(&facts.root, &format!("{}\0{owner}", context.name), self.note)?;
        let stages = Stages::new(trees, context, facts, self.instructions(context.name)?);
        let scripts = layout.pending.iter().flat_map(|script| script.files.values());
        let sources = layout.files.values().chain(scripts).filter_map(Source::path);
        self.files.add_inputs(sources.map(|path| self.context.join(path)));
        let (mut variables, mut staged) = (self.variables.clone(), None);
        let mut directory = PathBuf::from_iter(self.context.join(&layout.target.0).components());
        if layout.base != Base::Compiled {
            stages.write_image(&layout, layout.files.clone(), layout.script.as_deref())?;
            directory = stages.trees.path(IMAGE, layout.source.as_ref().unwrap_or(&layout.root));
            staged = Some(Facts::read(&directory, Purpose::Build, &scope::of_project(DOCKERFILE))?);
            variables.extend(for_tools(&layout.build_variables(self.docker.service)));
        }
        let facts = staged.as_ref().unwrap_or(facts);
        let start = self.start(context, &layout, facts, &mut variables, report)?;
        for (name, value) in start.go.iter().flat_map(|it| &it.variables) {
            // Of two flags, Go takes the later one.
            let own = self.variable(name).filter(|_| name == "GOFLAGS").unwrap_or_default();
            variables.insert(name.clone(), Some(format!("{own} {value}").trim().to_owned()));
        }
        let calls = Some(Calls {
            tree: stages.trees.path(IMAGE, Path::new("/")),
            script: layout.script.clone(),
            generators: layout
                .generators
                .iter()
                .filter(|_| layout.base == Base::Node)
                .cloned()
                .collect(),
        });
        Ok(Prepared { layout, start, directory, variables, stages: Some(stages), calls })
    }
}

impl Prepared {
    /// `files` takes the paths in the cache, which nobody edits.
    fn job<'a>(&'a self, outer: &'a Job<'a>, files: &'a BuildFiles) -> Job<'a> {
        Job {
            context: &self.directory,
            target: self.start.go.as_ref().map_or(&self.layout.target.1, |it| &it.package),
            variables: &self.variables,
            files: if self.stages.is_some() && self.layout.base != Base::Compiled {
                files
            } else {
                outer.files
            },
            docker: Docker {
                accepted: outer.accepted(),
                surveyed: outer.docker.surveyed.filter(|_| self.stages.is_none()),
                start: Some(&self.start),
                calls: self.calls.as_ref(),
                path_rules: matches!(self.layout.base, Base::Site(_))
                    .then_some(&self.layout.path_rules),
                ..outer.docker
            },
            ..*outer
        }
    }

    /// Names the image's directory instead of its copy in the cache.
    fn located(&self, error: Error) -> Error {
        let Some(Stages { trees, .. }) = &self.stages else { return error };
        let root = trees.path(IMAGE, Path::new("/")).display().to_string();
        Error { message: error.message.replace(&root, "the Dockerfile's "), ..error }
    }

    pub(super) fn check(&self, outer: &Job<'_>) -> Result<()> {
        self.job(outer, &BuildFiles::default()).check_project().map_err(|it| self.located(it))
    }

    pub(super) fn explain(&self, outer: &Job<'_>, report: &mut Report) -> Result<()> {
        let Layout { outputs, base, origin, .. } = &self.layout;
        for Output { script, to, .. } in outputs {
            report.choose(
                "build script",
                format!("`{}`, for {}", script.name, to.display()),
                &script.origin,
            );
        }
        if matches!(base, Base::Site(_)) && !outputs.is_empty() {
            report.choose("project", "static site from the build script", origin);
            return Ok(());
        }
        self.job(outer, &BuildFiles::default())
            .explain_project(report)
            .map_err(|it| self.located(it))
    }

    pub(super) async fn run(&self, outer: &Job<'_>) -> Result<Artifact> {
        let interpreters = outer.files.interpreters.clone();
        let (layout, files) = (&self.layout, BuildFiles { interpreters, ..BuildFiles::default() });
        let mut job = self.job(outer, &files);
        // Without a service, the image has the command's variables.
        let has_process = outer.docker.service.is_none() && !self.start.launch.variables.is_empty();
        if self.stages.is_none() && !has_process {
            return Box::pin(job.run_project()).await;
        }
        let outside = Arc::new(TempDir::with_prefix("skep-build-")?);
        let (own, mut last) = (Job { files: &files, ..job }, None);
        if let Some(stages) = &self.stages {
            last = Some(Box::pin(stages.run_scripts(outer, &own, layout, outside.path())).await?);
        }
        job.docker.last_stage = last.as_ref().filter(|_| layout.script.is_some());
        let process = layout.process(&self.start, outer.docker.service);
        let older_python = layout.older_python();
        let placement = Placement {
            home: layout.home.clone(),
            older_python,
            outside: outside.clone(),
            process,
        };
        job.docker.placement = Some(&placement);
        match (Box::pin(job.run_project()).await.map_err(|it| self.located(it))?, &self.stages) {
            (Artifact::Component(bytes), Some(Stages { trees, .. })) => {
                let path = trees.path("component.wasm", Path::new("/"));
                write(&path, &bytes)?;
                component_archive(&placement.apply(SourceImage::component(&path)), &bytes)
            }
            (artifact, _) => Ok(artifact),
        }
    }
}
