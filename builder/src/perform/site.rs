//! Builds a static site from a directory, or from a bundler's output.
//!
//! A bundler always runs: it may read any variable, and the same output gives the same image.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use skep_images::SourceImage;

use super::inputs::env_files;
use super::{Artifact, BuildFiles, Job, archive, npm, sources};
use crate::diagnostics::{Error, Report, Result, warnings};
use crate::facts::{Facts, Purpose};
use crate::formats::names::INDEX;
use crate::formats::normalized;
use crate::plan::files::{Content, invalid_link};
use crate::plan::packages::Packages;
use crate::plan::site::{self, DIRECTORIES, Fallback, HINT, Location, Site};
use crate::plan::{Request, scope};

/// A site's directory, with its own facts if the project's are outdated or lack it.
struct Found {
    facts: Option<Facts>,
    root: PathBuf,
    content: Content,
}

/// Adds the files of a site that has no build script.
pub(super) fn explain(
    job: &Job<'_>,
    project: &Facts,
    request: Request<'_>,
    site: &Site,
    report: &mut Report,
) -> Result<()> {
    let name = site.directory.as_deref().unwrap_or(".");
    let found = Found::read(job, project, name)?;
    site::select(project, found.location(project, name), request, report).map(drop)
}

pub(super) async fn build(
    job: &Job<'_>,
    project: &Facts,
    request: Request<'_>,
    site: &Site,
    packages: Option<&Packages>,
) -> Result<Artifact> {
    let before = DIRECTORIES.map(|name| BuildFiles::stamp(&job.context.join(name).join(INDEX)));
    let started = Some(SystemTime::now());
    if let Some(packages) = packages {
        let script = project.package.build_name();
        job.announce_as(&format!("`{} run {script}`", packages.manager.program()));
        job.files.add_inputs(env_files(job.context));
        npm::build(job, script, packages).await?;
    }
    let name = site.directory.as_deref().map_or_else(|| newest_output(job.context), Ok)?;
    let root = normalized(&job.context.join(name));
    if site.directory.is_none() && before.contains(&BuildFiles::stamp(&root.join(INDEX))) {
        let text = format!("the build did not write {name}/{INDEX}");
        job.list(&project.package.build_origin(), text, warnings::STALE_SITE)?;
    }
    let found = Found::read(job, project, name)?;
    let location = found.location(project, name);
    let site = site.at(location);
    job.announce_as(&site);
    let files = job.checked(|report| site::select(project, location, request, report))?;
    let inputs = sources::inputs(job.context, &root, &files);
    let mut stamps = files.keys().filter_map(|name| BuildFiles::stamp(&root.join(name)));
    let is_output = DIRECTORIES[2..].iter().any(|name| root.ends_with(name))
        || stamps.all(|(modified, _)| modified >= started);
    if packages.is_some() && is_output {
        job.files.outputs.borrow_mut().insert(root.clone());
    } else {
        job.files.add_inputs(inputs);
    }
    let copy = sources::copy(location.facts, &files)?;
    let fallback = (site.fallback == Fallback::Always).then_some(INDEX);
    archive(&SourceImage::site(copy.path(), fallback), None)
}

impl Found {
    fn read(job: &Job<'_>, project: &Facts, name: &str) -> Result<Self> {
        let named = normalized(&job.context.join(name));
        let real = named.canonicalize().map_err(|error| Error::io("open", &named, &error))?;
        let is_built = project.package.has_build();
        let content =
            if is_built && real != project.root { Content::Output } else { Content::Sources };
        let (facts, root) = match real.strip_prefix(&project.root) {
            Ok(root) if !is_built && !project.names(root).is_empty() => (None, root),
            Ok(root) => {
                (Some(Facts::read(job.context, Purpose::Build, &scope::of_site(root))?), root)
            }
            Err(_) if named.starts_with(normalized(job.context)) => {
                return Err(invalid_link(&named, &real));
            }
            Err(_) => (Some(Facts::read(&real, Purpose::Build, &scope::whole)?), Path::new("")),
        };
        Ok(Self { facts, root: root.to_owned(), content })
    }

    fn location<'a>(&'a self, project: &'a Facts, name: &'a str) -> Location<'a> {
        let facts = self.facts.as_ref().unwrap_or(project);
        Location { name, facts, root: &self.root, content: self.content }
    }
}

fn newest_output(project: &Path) -> Result<&'static str> {
    let stamp = |name: &str| BuildFiles::stamp(&project.join(name).join(INDEX));
    let written = DIRECTORIES.into_iter().skip(2).filter_map(|name| Some((stamp(name)?, name)));
    written.max().map(|(_, name)| name).ok_or_else(|| {
        let names = DIRECTORIES[2..].join(", ");
        Error::new(format!("the build script did not write {INDEX} to any of {names}")).hint(HINT)
    })
}
