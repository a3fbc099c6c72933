//! The files of a stage, as references to those of the build context and to scripts' results.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};

use glob::{MatchOptions, Pattern};
use serde_json::Value;
use skep_api::CollectMap;

use crate::diagnostics::{Origin, Report, Result, warnings};
use crate::facts::Facts;
use crate::formats::dockerignore::Rules;
use crate::formats::package::PACKAGE;
use crate::formats::script::Variables;
use crate::formats::{names, normalized};
use crate::plan::{self, Request};

/// Package managers read these. Like env files, they reach a build but no image.
const TOOL_SETTINGS: [&str; 3] = [".npmrc", ".yarnrc", ".yarnrc.yml"];

/// The usual env file of a Go module with Viper.
pub(super) const VIPER_ENV: &str = "app.env";

/// The directories that the usual base images have, with all above them.
const OF_BASE: &str = "/bin /docker-entrypoint.d /etc/nginx/conf.d /home/node /mnt /opt /root /srv \
    /tmp /usr/bin /usr/lib /usr/local/apache2/conf /usr/local/apache2/htdocs /usr/local/bin \
    /usr/local/etc /usr/local/lib /usr/local/sbin /usr/local/src /usr/sbin /usr/share/nginx/html \
    /usr/src /var/lib /var/log /var/tmp";

/// By absolute path. A directory with files need not have an entry.
pub(crate) type Files = BTreeMap<PathBuf, Source>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// A path in the build context, or the absolute path of a file that a script has written.
    File(PathBuf),
    Text(String),
    Directory,
}

impl Source {
    pub(crate) fn path(&self) -> Option<&PathBuf> {
        if let Self::File(path) = self { Some(path) } else { None }
    }
}

pub(crate) struct Context<'a> {
    /// The Dockerfile's, for messages.
    pub(crate) name: &'a str,
    pub(crate) files: Files,
    pub(crate) arguments: Variables,
    /// The text of one of the `files`. Scripts and servers' settings can have any name.
    pub(crate) read: &'a dyn Fn(&Path) -> Option<String>,
    /// Whether Docker would have a path of the context. Skep leaves out more.
    pub(crate) exists: &'a dyn Fn(&Path) -> bool,
}

impl Context<'_> {
    pub(super) fn origin(&self, line: usize) -> Origin {
        Origin::line(self.name, line)
    }

    /// The name for messages, and the text.
    pub(super) fn text(&self, files: &Files, path: &Path) -> Option<(String, String)> {
        match files.get(path)? {
            Source::File(name) => Some((name.display().to_string(), (self.read)(name)?)),
            Source::Text(text) => Some((path.display().to_string(), text.clone())),
            Source::Directory => None,
        }
    }

    /// The package.json in `directory`, or null.
    pub(super) fn package(&self, files: &Files, directory: &Path) -> Value {
        let text = self.text(files, &directory.join(PACKAGE)).unwrap_or_default().1;
        serde_json::from_str(&text).unwrap_or_default()
    }

    pub(super) fn members(&self, all: &Files) -> impl Fn(&Path, &str) -> Option<(PathBuf, Value)> {
        move |at, filter| {
            self.member(all, at, filter).map(|at| (at.clone(), self.package(all, &at)))
        }
    }

    /// The directory of the package that a `filter` names, or else of the one around `directory`.
    pub(super) fn member(&self, files: &Files, directory: &Path, filter: &str) -> Option<PathBuf> {
        let name = filter.trim_matches(['.', '/', '{', '}']);
        let top = directory.ancestors().find(|it| files.contains_key(&it.join(PACKAGE)));
        let has_name = |it: &&Path| {
            self.package(files, it)["name"].as_str().is_some_and(|it| Path::new(it).ends_with(name))
        };
        let by_path = || projects(files).find(|it| it.ends_with(name));
        let found =
            if name.is_empty() { top } else { projects(files).find(has_name).or_else(by_path) };
        found.map(Path::to_owned)
    }
}

/// The directories that have a package.json.
pub(super) fn projects(files: &Files) -> impl Iterator<Item = &Path> {
    files.keys().filter(|it| it.ends_with(PACKAGE)).filter_map(|it| it.parent())
}

/// What `COPY` can read.
pub(crate) fn of_context(
    facts: &Facts,
    request: Request<'_>,
    report: &mut Report,
) -> Result<Files> {
    let leaves = |path: &&Path| {
        let target = facts.entry(path).and_then(|it| it.link.as_ref());
        target
            .is_some_and(|it| !it.starts_with(&facts.root) || facts.root.join(path).starts_with(it))
    };
    let links = Vec::from_iter(facts.paths().filter(leaves).map(|it| facts.root.join(it)));
    for link in links.iter().filter_map(|it| it.strip_prefix(&facts.root).ok()) {
        if facts.dockerignore.as_ref().is_ok_and(|rules| rules.ignoring(link).is_none()) {
            report.note(warnings::outside_link(link.display()));
        }
    }
    let mut entries = plan::sources(facts, request, &links, report)?;
    for path in facts.paths() {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let is_of_viper = name == VIPER_ENV && facts.has_file(path.with_file_name("go.mod"));
        if (names::is_env_file(&name) || is_of_viper || TOOL_SETTINGS.contains(&&*name))
            && facts.has_file(path)
            && facts.entry(path).is_some_and(|entry| entry.link.is_none())
            && facts.dockerignore.as_ref().is_ok_and(|rules| rules.ignoring(path).is_none())
        {
            entries.insert(path.to_owned(), path.to_owned());
        }
    }
    let source = |path: PathBuf| {
        if facts.has_directory(&path) { Source::Directory } else { Source::File(path) }
    };
    Ok(entries
        .into_iter()
        .map(|(name, path)| (Path::new("/").join(name), source(path)))
        .collect_map())
}

/// The result never has `..`, so it stays within any directory that stands for the root.
pub(super) fn absolute(directory: &Path, path: &str) -> PathBuf {
    normalized(&directory.join(path))
        .components()
        .filter(|it| *it != Component::ParentDir)
        .collect()
}

pub(super) fn is_file(files: &Files, path: &Path) -> bool {
    files.get(path).is_some_and(|source| *source != Source::Directory)
}

/// Whether copying `source`, which may be a URL, would replace a file.
pub(super) fn replaces(files: &Files, source: &str, to: &Path) -> bool {
    let name = source.split('?').next().and_then(|it| it.rsplit('/').next());
    is_file(files, to) || is_file(files, &to.join(name.unwrap_or_default()))
}

/// The entries in `directory`, and its own, by their relative paths.
pub(crate) fn below<'a>(
    files: &'a Files,
    directory: &'a Path,
) -> impl Iterator<Item = (&'a Path, &'a Source)> {
    files
        .range(directory.to_owned()..)
        .map_while(move |(path, it)| Some((path.strip_prefix(directory).ok()?, it)))
}

pub(crate) fn moved(files: &Files, from: &Path, to: &Path) -> Files {
    below(files, from)
        .map(|(path, source)| (normalized(&to.join(path)), source.clone()))
        .collect_map()
}

/// The existing paths that a pattern stands for. A shell's wildcards match no leading dot.
pub(super) fn matching(files: &Files, path: &Path, is_shell: bool) -> BTreeSet<PathBuf> {
    let text = path.to_string_lossy().replace("**", "*").replace("[^", "[!");
    let is_plain = |it: &&Path| !it.to_string_lossy().contains(['*', '?', '[']);
    let (Ok(pattern), Some(top), None) =
        (Pattern::new(&text), path.ancestors().find(is_plain), below(files, path).next())
    else {
        return below(files, path).take(1).map(|_| path.to_owned()).collect();
    };
    let options = MatchOptions {
        require_literal_separator: true,
        require_literal_leading_dot: is_shell,
        ..MatchOptions::new()
    };
    let depth = path.iter().count() - top.iter().count();
    let all = below(files, top).filter(|it| it.0.iter().count() >= depth);
    let all = all.map(|it| top.join(PathBuf::from_iter(it.0.iter().take(depth))));
    BTreeSet::from_iter(all)
        .into_iter()
        .filter(|it| pattern.matches_path_with(it, options))
        .collect()
}

/// The entries that `COPY from to` adds to `existing`. Of a directory, only the content is copied.
pub(super) fn copied(files: &Files, from: &Path, to: &Path, existing: &Files) -> Files {
    let matches = matching(files, from, false);
    let is_into = matches.len() > 1 || is_directory(existing, to);
    let copy = |path: &PathBuf| match path.file_name().filter(|_| is_into && is_file(files, path)) {
        Some(name) => moved(files, path, &to.join(name)),
        None => moved(files, path, to),
    };
    matches.iter().flat_map(copy).collect_map()
}

/// The same with `--parents`, which keeps the directories after any `/./` in `source`.
pub(super) fn with_parents(files: &Files, source: &str, to: &Path) -> Option<Files> {
    let (root, top) = (Path::new("/"), source.split_once("/./").unwrap_or_default().0);
    let pattern = absolute(root, source).display().to_string();
    let rules = Rules::of_patterns([if pattern == "/" { "**" } else { &pattern }].into_iter())?;
    let mut chosen = files.clone();
    chosen.retain(|path, _| rules.ignoring(path.strip_prefix(root).unwrap_or(path)).is_some());
    Some(moved(&chosen, &absolute(root, top), to))
}

pub(super) fn is_directory(files: &Files, path: &Path) -> bool {
    !is_file(files, path)
        && (below(files, path).next().is_some()
            || OF_BASE.split_whitespace().any(|it| Path::new(it).starts_with(path)))
}
