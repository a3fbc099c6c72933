//! Selects a component's `files` as Spin does.
//!
//! | entry | the component sees |
//! |---|---|
//! | a file, a directory or a pattern | the same paths, relative to the manifest |
//! | `{ source, destination }` | the file at `destination`, or the directory's content below it |
//!
//! `exclude_files` applies to what is found through a pattern or in a directory.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use glob::Pattern;

use crate::diagnostics::{Error, Result};
use crate::facts::secret_in;
use crate::formats::names::is_env_file;
use crate::formats::normalized;
use crate::formats::spin::manifest::{Component, Placement, TextOr};

/// The matches of one pattern. An image holds no more files.
const MATCHES_MAX: usize = 100_000;

/// Maps each path in the component, without a leading slash, to a local file.
pub(super) fn select(root: &Path, component: &Component) -> Result<BTreeMap<String, PathBuf>> {
    let excluded = component.exclude_files.iter().map(|text| pattern(text));
    let excluded = excluded.collect::<Result<_>>()?;
    let mut selection = Selection { root, excluded, files: BTreeMap::new() };
    for entry in &component.files {
        match entry {
            TextOr::Text(text) => selection.add_pattern(text)?,
            TextOr::Table(placement) => selection.add_placement(placement)?,
        }
    }
    Ok(selection.files)
}

/// Unlike Spin, drops each environment file or secret that only a pattern or a directory has `selected`.
/// Returns their paths.
pub(super) fn omit_private(
    root: &Path,
    component: &Component,
    selected: &mut BTreeMap<String, PathBuf>,
) -> BTreeSet<PathBuf> {
    let relative = |file: &Path| normalized(file.strip_prefix(root).unwrap_or(file));
    let private = selected.values().filter(|file| {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        is_env_file(&name) || name.ends_with(".env") || secret_in(file).is_some()
    });
    let mut found = BTreeSet::from_iter(private.map(|file| relative(file)));
    for entry in &component.files {
        let source = match entry {
            TextOr::Text(text) => text,
            TextOr::Table(placement) => &placement.source,
        };
        found.remove(&relative(&root.join(source)));
    }
    selected.retain(|_, file| !found.contains(&relative(file)));
    found
}

/// The files that match `build.watch`.
pub(super) fn watched(directory: &Path, patterns: &[String]) -> Result<Vec<PathBuf>> {
    let matches = patterns.iter().map(|text| find(directory, text));
    Ok(matches.collect::<Result<Vec<_>>>()?.concat())
}

struct Selection<'a> {
    root: &'a Path,
    excluded: Vec<Pattern>,
    files: BTreeMap<String, PathBuf>,
}

impl Selection<'_> {
    fn add_pattern(&mut self, text: &str) -> Result<()> {
        let relative = normalized(Path::new(text));
        if relative.has_root() || relative.starts_with("..") || relative.as_os_str().is_empty() {
            return Err(outside(text));
        }
        let path = self.root.join(text);
        if path.is_dir() {
            // Spin puts the files of `static` into `static/static`, and apps may rely on that.
            self.add_matches(&path, "**/*", &relative.join(&relative))?;
            self.add_matches(&path, "**/*", &relative)
        } else if path.exists() {
            self.add(&relative, path)
        } else if Pattern::escape(text) != text {
            self.add_matches(self.root, text, Path::new(""))
        } else {
            Err(Error::new(format!("`{text}` in `files` does not exist"))
                .hint("paths are relative to the manifest"))
        }
    }

    fn add_placement(&mut self, Placement { source, destination }: &Placement) -> Result<()> {
        let path = self.root.join(source);
        let found = path.metadata().map_err(|error| Error::io("open", &path, &error))?;
        let target = normalized(Path::new(destination.trim_start_matches('/')));
        let names_directory = destination.ends_with('/') || target.as_os_str().is_empty();
        if target.starts_with("..") || (names_directory && !found.is_dir()) {
            return Err(Error::new(format!("`{destination}` is not a destination for `{source}`"))
                .hint("give the whole path that the component opens, such as `/data/a.txt`"));
        }
        match found.is_dir() {
            true => self.add_matches(&path, "**/*", &target),
            false => self.add(&target, path),
        }
    }

    fn add_matches(&mut self, base: &Path, text: &str, target: &Path) -> Result<()> {
        for file in find(base, text)? {
            let below = normalized(file.strip_prefix(base).unwrap_or(&file));
            // `.*` also matches the parent directory, and `**/..` can be it.
            if below.starts_with("..") {
                return Err(outside(text));
            }
            let in_project = normalized(file.strip_prefix(self.root).unwrap_or(&file));
            if !self.excluded.iter().any(|excluded| excluded.matches_path(&in_project)) {
                let guest = normalized(&target.join(below));
                self.add(&guest, file)?;
            }
        }
        Ok(())
    }

    fn add(&mut self, guest: &Path, file: PathBuf) -> Result<()> {
        let invalid = || Error::new(format!("the name of {} is not UTF-8", file.display()));
        let guest = guest.to_str().ok_or_else(invalid)?.to_owned();
        self.files.insert(guest, file);
        Ok(())
    }
}

/// The files below `base` that match a pattern.
fn find(base: &Path, text: &str) -> Result<Vec<PathBuf>> {
    let whole = format!("{}/{text}", Pattern::escape(base.to_string_lossy().trim_end_matches('/')));
    let mut files = Vec::new();
    for (count, found) in glob::glob(&whole).map_err(|error| invalid(text, &error))?.enumerate() {
        let path = found.map_err(|error| Error::io("read", error.path(), error.error()))?;
        if count == MATCHES_MAX {
            let base = base.display();
            return Err(Error::new(format!(
                "more than {MATCHES_MAX} files in {base} match `{text}`"
            )));
        }
        if path.is_file() {
            files.push(path);
        }
    }
    Ok(files)
}

fn pattern(text: &str) -> Result<Pattern> {
    Pattern::new(text).map_err(|error| invalid(text, &error))
}

fn outside(text: &str) -> Error {
    Error::new(format!("`{text}` in `files` is not inside the project"))
        .hint("name another directory as `{ source = \"../public\", destination = \"/\" }`")
}

fn invalid(text: &str, error: &glob::PatternError) -> Error {
    Error::new(format!("invalid pattern `{text}`: {}", error.msg))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn an_env_file_is_left_out_unless_it_is_named() {
        let project = tempfile::tempdir().unwrap();
        let root = project.path();
        std::fs::create_dir(root.join("www")).unwrap();
        for name in ["www/.env", "www/env.js"] {
            std::fs::write(root.join(name), "").unwrap();
        }
        for (files, expected) in [
            ("['**/*']", 1),
            ("['www']", 1),
            ("[{ source = 'www', destination = '/' }]", 1),
            ("['www', './www/.env']", 0),
            ("['www']\nexclude_files = ['www/.env']", 0),
        ] {
            let text = format!("source = 'a.wasm'\nfiles = {files}");
            let component: Component = toml::from_str(&text).unwrap();
            let mut selected = select(root, &component).unwrap();
            let omitted = omit_private(root, &component, &mut selected);
            let has = |name: &str| selected.values().any(|file| file.ends_with(name));
            assert!(has("env.js") && has(".env") == files.contains("./www/.env"), "{files}");
            assert_eq!(Vec::from_iter(omitted), vec![Path::new("www/.env"); expected], "{files}");
        }
        std::fs::write(root.join("www/first.backup"), "skep backup 2\n").unwrap();
        let component: Component = toml::from_str("source = 'a.wasm'\nfiles = ['www']").unwrap();
        let mut selected = select(root, &component).unwrap();
        omit_private(root, &component, &mut selected);
        assert!(selected.contains_key("www/env.js") && !selected.contains_key("www/first.backup"));
    }

    #[test]
    fn files_are_placed_and_excluded() {
        let parent = tempfile::tempdir().unwrap();
        let root = parent.path().join("[app]");
        for name in ["web/a.txt", "web/sub/.b", "web/sub/c.key", "one", "../shared/d"] {
            let path = normalized(&root.join(name));
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, name).unwrap();
        }
        let select = |entries: &str| {
            let text = format!("files = [{entries}]\nexclude_files = ['web/**/*.key', 'one']");
            match select(&root, &toml::from_str(&text).unwrap()) {
                Ok(files) => Vec::from_iter(files.into_keys()).join(" "),
                Err(error) => error.message,
            }
        };
        for (entries, selected) in [
            ("'./web/*', 'one'", "one web/a.txt"),
            ("'web/**/*', 'none/*'", "web/a.txt web/sub/.b"),
            ("'web/sub'", "web/sub/.b web/sub/web/sub/.b"),
            ("{source = './web/', destination = '/'}", "a.txt sub/.b"),
            (
                "{source = '../shared', destination = '/x/'}, {source = 'one', destination = 'y'}",
                "x/d y",
            ),
            ("{source = 'one', destination = '/'}", "`/` is not a destination for `one`"),
            ("'../shared/*'", "`../shared/*` in `files` is not inside the project"),
            ("'.*/shared/*'", "`.*/shared/*` in `files` is not inside the project"),
            ("'two'", "`two` in `files` does not exist"),
        ] {
            assert_eq!(select(entries), selected);
        }
    }
}
