//! Adapts a compose file that was written for containers. The CLI asks the daemon and the user, and
//! prints the results.

pub mod commands;
pub mod containers;
pub mod earlier;
pub mod exports;
pub(crate) mod generated;
pub mod given;
pub mod localhost;
mod mounts;
pub mod obstacles;
pub mod override_file;
#[cfg(test)]
mod override_tests;
pub mod projects;
mod proxies;
mod settings;
pub mod single_node;
mod sources;
#[cfg(test)]
mod tests;
pub mod withheld;

use std::path::{Path, PathBuf};

use skep_api::Error;
use skep_compose::{Build, Project, Service, SourceFile};

use crate::facts::Disk;
use crate::formats::dockerfile::{Instruction, default_name, needed, parse};

/// Loaded compose files, and the files around them.
pub struct Stack<'a> {
    pub project: &'a Project,
    /// The base directory of relative paths.
    pub directory: &'a str,
    pub sources: Vec<SourceFile<'a>>,
    /// Skep wrote the compose file for a project that has none.
    pub is_generated: bool,
    pub disk: &'a dyn Disk,
}

impl Stack<'_> {
    fn context(&self, build: &Build) -> Option<PathBuf> {
        context(self.directory, build)
    }

    /// The text of the build's Dockerfile. It is empty if there is none.
    fn dockerfile(&self, build: &Build) -> String {
        if build.dockerfile.contains('\n') {
            return build.dockerfile.clone();
        }
        let Some(context) = self.context(build) else { return String::new() };
        let name = dockerfile_name(self.disk, &context, build);
        name.and_then(|name| self.disk.text(&context.join(name))).unwrap_or_default()
    }

    /// The instructions that the build's target needs. One file may have several services' stages.
    fn stages(&self, build: &Build) -> Vec<Instruction> {
        needed(&parse("", &self.dockerfile(build)).unwrap_or_default(), &build.target)
    }

    /// The first operand of each of those with this name, with its variables.
    fn instructions(&self, build: &Build, name: &str) -> Vec<String> {
        let all = self.stages(build).into_iter().filter(|it| it.name == name);
        all.filter_map(|it| Some(it.words.first()?.replace('"', ""))).collect()
    }

    /// The image that the service runs or extends. A built one is named after the stack, which tells nothing.
    fn base_image(&self, service: &Service) -> String {
        match self.context(&service.build) {
            Some(_) => self.instructions(&service.build, "FROM").pop().unwrap_or_default(),
            None => service.image.clone(),
        }
    }

    /// Adds the line of the setting at `path` to an error.
    fn locate(&self, error: Error, path: &[&str]) -> Error {
        let path = Vec::from_iter(path.iter().map(|key| (*key).to_owned()));
        skep_compose::locate_at(error, &path, &self.sources)
    }
}

fn dockerfile_name<'a>(disk: &dyn Disk, context: &Path, build: &'a Build) -> Option<&'a str> {
    match build.dockerfile.as_str() {
        "" => default_name(|name| disk.has_file(&context.join(name))),
        name => Some(name),
    }
}

/// The absolute build context, if the service has `build:`.
pub fn context(directory: &str, build: &Build) -> Option<PathBuf> {
    (*build != Build::default())
        .then(|| Path::new(directory).join(&build.context).components().collect())
}
