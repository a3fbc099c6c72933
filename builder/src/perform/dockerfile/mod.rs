//! Lays out the files that a Dockerfile copies, and builds the project among them.

mod choice;
mod tree;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde_json::Value;
use skep_images::SourceImage;
use tempfile::TempDir;

use self::tree::Trees;
use super::interpreted::cache::{Access, Lock};
use super::tools::write;
use super::{Artifact, BuildFiles, Job, archive, npm};
use crate::diagnostics::{Error, Origin, Report, Result};
use crate::facts::{Facts, Purpose};
use crate::formats::dockerfile::DOCKERFILE;
use crate::formats::names::DOCKERIGNORE;
use crate::plan::dockerfile::files::{Context, Source};
use crate::plan::dockerfile::start::{self, Invocation, Launch, Start};
use crate::plan::dockerfile::{Base, Layout, Output, for_tools};
use crate::plan::packages::{Needs, Packages};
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
    /// Those of the build script.
    pub(super) arguments: &'a [String],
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
    /// `None` without a Dockerfile.
    trees: Option<Trees>,
}

impl Job<'_> {
    /// What the service runs instead of its own command. `None` if that stays as it is.
    pub fn launch(&self) -> Result<Option<Launch>> {
        let mut report = Report::default();
        let prepared = self.prepare(&mut report)?;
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

    fn lay_out(
        &self,
        context: &Context<'_>,
        facts: &Facts,
        mut layout: Layout,
        report: &mut Report,
    ) -> Result<Prepared> {
        let owner = self.tree_owner();
        let trees = Trees::lock(&facts.root, &format!("{}\0{owner}", context.name), self.note)?;
        let scripts = layout.outputs.iter().flat_map(|output| output.script.files.values());
        self.files.add_inputs(layout.files.values().chain(scripts).filter_map(
            |source| match source {
                Source::File(path) => Some(self.context.join(path)),
                _ => None,
            },
        ));
        let (mut variables, mut staged) = (self.variables.clone(), None);
        let mut directory = PathBuf::from_iter(self.context.join(&layout.target.0).components());
        if layout.base != Base::Compiled {
            // The context's rules have chosen these files, including any key that they name.
            let keys = layout
                .files
                .iter()
                .filter(|it| matches!(it.1, Source::File(path) if facts.is_key(path)));
            let keys = keys.filter_map(|it| {
                Some(format!("\n!{}", it.0.strip_prefix(&layout.root).ok()?.display()))
            });
            let rules = format!("!**{}", String::from_iter(keys));
            layout.files.insert(layout.root.join(DOCKERIGNORE), Source::Text(rules));
            trees.update(IMAGE, &layout.files)?;
            directory = trees.path(IMAGE, &layout.root);
            staged = Some(Facts::read(&directory, Purpose::Build, &scope::of_project(DOCKERFILE))?);
            variables.extend(for_tools(&layout.build_variables(self.docker.service)));
        }
        let (facts, service) = (staged.as_ref().unwrap_or(facts), self.docker.service.cloned());
        let start = start::decide(context, &layout, facts, &service.unwrap_or_default(), report)?;
        if self.docker.service.is_none()
            && layout.base != Base::Compiled
            && !start.launch.command.is_empty()
        {
            let text = format!(
                "its command is not a server's, so a service must state it: `{}`",
                start.launch.command.join(" ")
            );
            report.warn(&Origin::file(context.name), text);
        }
        Ok(Prepared { layout, start, directory, variables, trees: Some(trees) })
    }
}

impl Prepared {
    /// `files` takes the paths in the cache, which nobody edits.
    fn job<'a>(&'a self, outer: &Job<'a>, files: &'a BuildFiles) -> Job<'a> {
        Job {
            context: &self.directory,
            target: &self.layout.target.1,
            variables: &self.variables,
            files: if self.trees.is_some() && self.layout.base != Base::Compiled {
                files
            } else {
                outer.files
            },
            docker: Docker {
                start: Some(&self.start),
                arguments: self
                    .layout
                    .script
                    .as_ref()
                    .map_or(&[][..], |it| it.arguments.as_slice()),
                ..outer.docker
            },
            ..*outer
        }
    }

    /// Names the image's directory instead of its copy in the cache.
    fn located(&self, error: Error) -> Error {
        let Some(trees) = &self.trees else { return error };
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
        let Some(trees) = &self.trees else { return Box::pin(job.run_project()).await };
        let outside = Arc::new(TempDir::with_prefix("skep-build-")?);
        tree::write(outer.context, &layout.outside(), outside.path())?;
        Box::pin(self.add_outputs(&Job { files: &files, ..job }, trees, outside.path())).await?;
        if let Base::Site(_) = layout.base {
            self.check_pages(Path::new(""))?;
        }
        let process = layout.process(&self.start, outer.docker.service);
        let older_python = layout.older_python();
        let placement = Placement { home: layout.home.clone(), older_python, outside, process };
        job.docker.placement = Some(&placement);
        match Box::pin(job.run_project()).await.map_err(|it| self.located(it))? {
            Artifact::Component(bytes) => {
                let path = trees.path("component.wasm", Path::new("/"));
                write(&path, &bytes)?;
                archive(&placement.apply(SourceImage::component(&path)), false)
            }
            artifact => Ok(artifact),
        }
    }

    /// Fails if the server would withhold a file in this directory of the built site.
    fn check_pages(&self, directory: &Path) -> Result<()> {
        for entry in self.directory.join(directory).read_dir()? {
            let entry = entry?;
            let path = directory.join(entry.file_name());
            match entry.file_type()?.is_dir() {
                true => self.check_pages(&path)?,
                false => self.layout.path_rules.check(&path)?,
            }
        }
        Ok(())
    }

    /// Runs the scripts of other projects than the image's own, and copies their results.
    async fn add_outputs(&self, job: &Job<'_>, trees: &Trees, outside: &Path) -> Result<()> {
        let Layout { outputs, root, base, .. } = &self.layout;
        let place = |to: &Path| match to.starts_with(root) && *base != Base::Compiled {
            true => trees.path(IMAGE, to),
            false => tree::within(outside, to),
        };
        for (index, output) in outputs.iter().enumerate() {
            let Output { script, from, to, is_spread, .. } = output;
            // Scripts that follow each other in one project share its tree.
            let first = outputs.iter().position(|it| {
                it.script.directory == script.directory && it.script.files == script.files
            });
            let name = format!("script-{}", first.unwrap_or(index));
            let directory = trees.path(&name, &script.directory);
            if !outputs[..index].iter().any(|it| std::rc::Rc::ptr_eq(&it.script, script)) {
                trees.update(&name, &script.files)?;
                let variables = for_tools(&script.variables);
                let docker = Docker { arguments: &script.arguments, ..job.docker };
                let job = Job { context: &directory, variables: &variables, docker, ..*job };
                let facts = Facts::read(&directory, Purpose::Build, &scope::of_project(""))?;
                let packages =
                    job.reported(|report| Packages::checked(&facts, Needs::Build, report))?;
                job.announce_as(&format!("the script `{}` ({})", script.name, script.origin));
                npm::build(&job, &script.name, &packages).await?;
            }
            if outputs[index + 1..].iter().any(|it| {
                it.is_whole() && it.from == *from && it.to == *to && it.script.files == script.files
            }) {
                continue;
            }
            trees.forget(IMAGE)?;
            let top = trees.path(&name, Path::new("/"));
            let has = |file: &Path| {
                output.has(&Path::new("/").join(file.strip_prefix(&top).unwrap_or(file)))
            };
            let beside = trees.written_beside(&name, &script.files, &script.directory)?;
            if *to == script.directory {
                beside
                    .iter()
                    .try_for_each(|it| tree::copy(&trees.path(&name, it), &place(it), &has))?;
            } else if let Some(first) = beside.first().filter(|_| !from.starts_with("..")) {
                (job.note)(&format!(
                    "Warning: {}: the image lacks what `{}` wrote outside its project, such as {}",
                    script.origin,
                    script.name,
                    first.display()
                ));
            }
            let copy = if *is_spread { tree::spread } else { tree::copy };
            copy(&directory.join(from), &place(to), &has).map_err(|error| {
                Error::io("copy", from, &error)
                    .within(&script.origin)
                    .hint(format!("check that the script `{}` writes it", script.name))
            })?;
        }
        Ok(())
    }
}
