//! Copies the files that a plan has selected.

use std::fs;
use std::path::{Path, PathBuf};

use skep_images::SourceImage;
use tempfile::TempDir;

use super::{Artifact, Job, component_archive};
use crate::diagnostics::{Error, Result};
use crate::facts::Facts;
use crate::formats::names::DOCKERIGNORE;
use crate::plan::files::Selection;
use crate::plan::{self, Request};

/// The paths that determine the image's content. `root` is the selected directory.
pub(super) fn inputs(project: &Path, root: &Path, files: &Selection) -> Vec<PathBuf> {
    files.keys().map(|name| root.join(name)).chain([project.join(DOCKERIGNORE)]).collect()
}

pub(super) fn copy(facts: &Facts, files: &Selection) -> Result<TempDir> {
    let copy = TempDir::with_prefix("skep-build-")?;
    copy_to(facts, files, copy.path()).map(|()| copy)
}

pub(super) fn copy_to(facts: &Facts, files: &Selection, directory: &Path) -> Result<()> {
    for (name, path) in files {
        let (from, to) = (facts.root.join(path), directory.join(name));
        let copied = match facts.has_directory(path) {
            true => fs::create_dir_all(&to),
            false => fs::create_dir_all(to.with_file_name(""))
                .and_then(|()| fs::copy(&from, &to).map(drop)),
        };
        copied.map_err(|error| Error::io("copy", &from, &error))?;
    }
    Ok(())
}

/// The image of a compiled program, with those of the project's files that it may read.
pub(super) fn with_data(
    job: &Job<'_>,
    facts: &Facts,
    request: Request<'_>,
    program: Vec<u8>,
    is_data: fn(&Path) -> bool,
) -> Result<Artifact> {
    let mut files = job.checked(|report| plan::sources(facts, request, &[], report))?;
    files.retain(|name, path| is_data(name) && !facts.has_directory(&*path));
    if files.is_empty() {
        return Ok(Artifact::Component(program));
    }
    let (copy, file) = (copy(facts, &files)?, tempfile::NamedTempFile::new()?);
    fs::write(&file, &program)?;
    let image = SourceImage::component(file.path());
    component_archive(&image.with_process(copy.path(), serde_json::json!({})), &program)
}
