//! Builds a Spin project into the image that `spin registry push` would publish.

#[cfg(feature = "composition")]
mod compose;
#[cfg(feature = "composition")]
mod deny;
mod download;
mod files;
mod image;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

pub use self::image::Image;
use self::image::Layers;
use super::inputs::Step;
use super::tools::{execute, read};
use super::{Job, componentize};
use crate::diagnostics::{Error, Result, warnings};
use crate::formats::normalized;
use crate::formats::spin::MANIFEST;
use crate::formats::spin::app::{App, Component, Source};

struct Project<'a> {
    job: &'a Job<'a>,
    /// The manifest.
    path: PathBuf,
    directory: PathBuf,
    app: App,
}

pub(super) async fn build(job: &Job<'_>, app: App) -> Result<Image> {
    let path =
        job.manifest().map_or_else(|| job.context.join(MANIFEST), |_| job.context.to_owned());
    Project { job, directory: normalized(&path.with_file_name("")), path, app }.build().await
}

impl Project<'_> {
    async fn build(&self) -> Result<Image> {
        let job = self.job;
        if self.app.has_targets {
            (self.job.note)(&warnings::spin_targets());
        }
        for component in self.app.build_order() {
            self.run_commands(component).await?;
        }
        let mut layers = Layers::default();
        let mut locked = Vec::new();
        for component in self.app.components.iter().filter(|c| self.app.is_triggered(&c.id)) {
            job.files.add_inputs(self.files_of(component));
            let place = format!("{}: component `{}`", self.path.display(), component.id);
            let added = self.add(component, &mut layers).await;
            locked.push(added.map_err(|error| error.within(&place))?);
        }
        layers.finish(&self.app.locked(locked))
    }

    /// Adds a component and its files to the image, and returns its entry in the locked app.
    async fn add(&self, component: &Component, layers: &mut Layers) -> Result<serde_json::Value> {
        let mut wasm = self.load(&component.source).await?;
        if !component.dependencies.is_empty() || !component.middleware.is_empty() {
            wasm = Box::pin(self.compose(component, wasm)).await?;
        }
        let mut digests = BTreeMap::new();
        let mut selected = files::select(&self.directory, &component.table)?;
        for file in files::omit_private(&self.directory, &component.table, &mut selected) {
            let file = file.to_string_lossy();
            (self.job.note)(&warnings::private_spin_file(&component.id, file.escape_debug()));
        }
        for (guest, host) in selected {
            digests.insert(guest, layers.add_file(&host)?);
        }
        Ok(component.locked(layers.add_component(wasm)?, &digests))
    }

    /// The `files` that a component's command may write: its own, and those of prebuilt components.
    fn shipped_files(&self, built: &Component) -> Vec<PathBuf> {
        let all = self.app.components.iter();
        let related = all.filter(|other| other.id == built.id || other.table.build.is_none());
        related.flat_map(|component| self.files_of(component)).collect()
    }

    /// Empty while one is missing, which [`Self::add`] reports after the build.
    fn files_of(&self, component: &Component) -> Vec<PathBuf> {
        files::select(&self.directory, &component.table).unwrap_or_default().into_values().collect()
    }

    async fn load(&self, source: &Source) -> Result<Vec<u8>> {
        match source {
            Source::Url { url, digest } => Box::pin(download::fetch(self.job, url, *digest)).await,
            Source::File(path) => {
                let path = self.directory.join(path);
                let hint = "name the file that the component's `build.command` writes";
                // A device or a pipe might never end.
                if path.exists() && !path.is_file() {
                    let message = format!("{} is not a regular file", path.display());
                    return Err(Error::new(message).hint(hint));
                }
                read(&path).map_err(|error| error.hint(hint))
            }
        }
    }

    async fn run_commands(&self, component: &Component) -> Result<()> {
        let job = self.job;
        let Some(build) = &component.table.build else { return Ok(()) };
        let name = format!("{} (component {})", job.name, component.id);
        let directory = normalized(&self.directory.join(&build.workdir));
        if !directory.is_dir() {
            let directory = directory.display();
            return Err(Error::new(format!("cannot build {name}: no directory {directory}"))
                .hint("`build.workdir` is relative to the manifest"));
        }
        #[cfg(feature = "composition")]
        Box::pin(self.describe_dependencies(component, &directory)).await;
        let commands = build.command.list();
        let run = run_shell(job, &name, &directory, commands);
        let tracks_inputs = |line: &String| line.starts_with("cargo ") || line.starts_with("go ");
        match &component.source {
            Source::File(output) if !commands.iter().any(tracks_inputs) => {
                let output = self.directory.join(output);
                let shipped = || self.shipped_files(component);
                let mut step = Step::new(job, &commands.join("\n"), &directory, &output);
                step.sources = files::watched(&directory, &build.watch)?;
                step.sources.extend(component.local_dependencies().map(|p| self.directory.join(p)));
                step.packages.extend(componentize::environment(&directory));
                step.shipped = &shipped;
                step.run(&name, job.files, run).await
            }
            _ => {
                (self.job.note)(&format!("Building {name}"));
                run.await
            }
        }
    }

    #[cfg(not(feature = "composition"))]
    async fn compose(&self, _: &Component, _: Vec<u8>) -> Result<Vec<u8>> {
        Err(Error::new("this build of skep cannot compose `dependencies` or `middleware`")
            .hint("use the full binary, or add `--features composition` when you build this one"))
    }
}

async fn run_shell(job: &Job<'_>, name: &str, directory: &Path, commands: &[String]) -> Result<()> {
    for line in commands {
        let mut shell = job.command("/bin/sh");
        super::cargo::keep_lines(job, &mut shell);
        shell.current_dir(directory).arg("-c").arg(line);
        componentize::activate(&mut shell, directory);
        let status = execute(&mut shell, "build commands run in /bin/sh").await?.status;
        if !status.success() {
            let error = Error::new(format!("{name} does not build: `{line}` failed ({status})"));
            return Err(match status.code() {
                Some(127) => error.hint("install the program that the shell did not find"),
                _ => error,
            });
        }
    }
    Ok(())
}
